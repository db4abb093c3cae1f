package rebuild_test

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestForwardOnlyState restores a moment at which the cluster was read-only, before rotations and
// revocations, and uses what was carried over.
func TestForwardOnlyState(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	c := m.CAs()
	for _, name := range []string{"web", "old"} {
		inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: name, Mode: pkitypes.ModeSelfSigned})
	}
	grant := c.Grant("web", admintypes.GrantBody{To: "ci", Limits: certs.Limits{Hosts: []string{"ci.example"}, Profiles: []string{"server"}}})
	code, place := m.RecoveryCode(), filepath.Join(t.TempDir(), "backups")
	inprocess.Call(t, m, api.SetSchedule, backuptypes.ScheduleRequest{To: place, Every: 86400, Log: 1, Keep: 7776000})
	covered := func() time.Time {
		now := time.Now()
		testkit.Until(t, "an incremental backup", func() bool {
			s, _ := api.BackupStatus.Call(t.Context(), m, api.None{})
			return s.Progress != nil && s.Progress.Covered.After(now)
		})

		return now
	}
	covered()
	inprocess.Call(t, m, api.SetReadOnly, admintypes.ReadOnlyChange{On: true})
	moment := covered()

	inprocess.Call(t, m, api.SetReadOnly, admintypes.ReadOnlyChange{})
	previousSecrets := m.Secrets()
	m.ReplaceSecret()
	inprocess.Call(t, m, api.RotateKMSKey, api.Empty{})
	sealed := inprocess.Call(t, m, api.KMSEncrypt, admintypes.Plain{Plaintext: []byte("seed")})
	c.Certified("web", "server", "revoked", "revoked.example")
	c.Certified("web", "server", "valid", "valid.example")
	inprocess.Call(t, c, api.Revoke.At("web"), admintypes.RevokeBody{CommonName: "revoked"})
	inprocess.Call(t, c, api.DisableCA.At("old"), admintypes.EndBody{})
	inprocess.Call(t, m, api.RevokeGrant.At(grant.ID), api.Empty{})
	inprocess.Call(t, m, api.RotateCA.At("web"), admintypes.RotationBody{Step: "stage"})
	covered()
	m.Stop()

	for _, skip := range []bool{false, true} {
		t.Run(fmt.Sprint("skip=", skip), func(t *testing.T) {
			t.Parallel()
			x := inprocess.NewServer(t, "x")
			o := restore.Options{From: place, Time: moment, Getenv: func(string) string { return "" }}
			o.Keys.Code = code
			from, err := restore.Find(t.Context(), o)
			testkit.Check(t, err)
			r, err := rebuild.Restore(t.Context(), x.Config, x.Env, from, &rebuild.RestoreOptions{SkipLaterRevocations: skip})
			testkit.Check(t, err)
			if undone := r.Carried.Undone; len(undone) != 1 || !slices.Equal(undone[0].Commands, []string{"holdfast rotate ca web"}) {
				t.Errorf("undone: %+v", undone)
			}
			if !r.WasReadOnly || !strings.Contains(r.ScheduleCommand, "--keep 90d") {
				t.Errorf("read-only: %t, schedule: %s", r.WasReadOnly, r.ScheduleCommand)
			}
			x.Start()
			inprocess.Put(t, x.Client(), "k", "v")

			testkit.Until(t, "everything is encrypted with the later secret", func() bool {
				s, _ := api.SecretRotation.Call(t.Context(), x, api.None{})
				return s.Done
			})

			if _, opened, err := x.CountSealed(t.Context(), previousSecrets); err != nil || opened > 0 {
				t.Errorf("the previous cluster secret opens %d rows: %v", opened, err)
			}
			plain := inprocess.Call(t, x, api.KMSDecrypt, sealed)
			if again := inprocess.Call(t, x, api.KMSEncrypt, admintypes.Plain{Plaintext: []byte("seed")}); string(plain.Plaintext) != "seed" || again.KeyID != sealed.KeyID {
				t.Errorf("decrypted %q; the current key is %s, want %s", plain.Plaintext, again.KeyID, sealed.KeyID)
			}

			grants, _ := api.ListGrants.Call(t.Context(), x, api.GrantQuery{})
			csr, _ := inprocess.SigningRequest(t, "a", "a.example")
			status, text := x.CAs().Do(http.MethodPost, "/old/sign", admintypes.SignBody{Profile: "server", CSR: csr})
			if len(grants.Grants) != 1 || (grants.Grants[0].Revoked == nil) != skip || (status == http.StatusOK) != skip {
				t.Errorf("grants: %+v; the ended CA: %d %s", grants.Grants, status, text)
			}
			// A later certificate is found by its name, and the CRL has the later revocation too.
			inprocess.Call(t, x.CAs(), api.Revoke.At("web"), admintypes.RevokeBody{CommonName: "valid"})
			if list, _ := x.CRL("web"); (len(list.RevokedCertificateEntries) == 1) != skip || len(list.RevokedCertificateEntries) == 0 {
				t.Errorf("the CRL has %d certificates", len(list.RevokedCertificateEntries))
			}
		})
	}
}
