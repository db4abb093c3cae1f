package rebuild_test

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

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
	post := func(m *inprocess.Member, path, body string, into any) {
		m.T.Helper()
		if status := m.Admin(http.MethodPost, path, body, into); status != http.StatusOK {
			m.T.Fatalf("%s: %d", path, status)
		}
	}
	m := inprocess.NewServer(t, "one")
	m.Start()
	c := m.CAs()
	for _, name := range []string{"web", "old"} {
		c.Must(http.MethodPost, "", admintypes.CreateBody{Name: name, Mode: pkitypes.ModeSelfSigned}, nil)
	}
	grant := c.Grant("web", admintypes.GrantBody{To: "ci", Limits: certs.Limits{Hosts: []string{"ci.example"}, Profiles: []string{"server"}}})
	code, place := m.RecoveryCode(), filepath.Join(t.TempDir(), "backups")
	post(m, "backup/schedule", fmt.Sprintf(`{"to":%q,"every":86400,"log":1,"keep":7776000}`, place), nil)
	covered := func() time.Time {
		now := time.Now()
		testkit.Until(t, "an incremental backup", func() bool {
			var s backuptypes.Status
			m.Admin(http.MethodGet, "backup/schedule", "", &s)
			return s.Progress != nil && s.Progress.Covered.After(now)
		})

		return now
	}
	covered()
	post(m, "read-only", `{"on":true}`, nil)
	moment := covered()

	post(m, "read-only", `{"on":false}`, nil)
	previousSecrets := m.Secrets()
	m.ReplaceSecret()
	post(m, "kms/rotate", "{}", nil)
	var sealed pkitypes.Sealed
	post(m, "kms/encrypt", `{"plaintext":"c2VlZA=="}`, &sealed)
	c.Certified("web", "server", "revoked", "revoked.example")
	c.Certified("web", "server", "valid", "valid.example")
	c.Must(http.MethodPost, "/web/revoke", admintypes.RevokeBody{CommonName: "revoked"}, nil)
	c.Must(http.MethodPost, "/old/end", struct{}{}, nil)
	post(m, "ca/grants/"+grant.ID+"/revoke", "{}", nil)
	post(m, "ca/authorities/web/rotation", `{"step":"stage"}`, nil)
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
				var s admintypes.SecretRotation
				x.Admin(http.MethodGet, "cluster-secret", "", &s)
				return s.Done
			})

			if _, opened, err := x.CountSealed(t.Context(), previousSecrets); err != nil || opened > 0 {
				t.Errorf("the previous cluster secret opens %d rows: %v", opened, err)
			}
			var plain admintypes.Plain
			post(x, "kms/decrypt", inprocess.JSON(t, sealed), &plain)
			var again pkitypes.Sealed
			if post(x, "kms/encrypt", `{"plaintext":"c2VlZA=="}`, &again); string(plain.Plaintext) != "seed" || again.KeyID != sealed.KeyID {
				t.Errorf("decrypted %q; the current key is %s, want %s", plain.Plaintext, again.KeyID, sealed.KeyID)
			}

			var grants pkitypes.GrantPage
			x.Admin(http.MethodGet, "ca/grants", "", &grants)
			csr, _ := inprocess.SigningRequest(t, "a", "a.example")
			status, text := x.CAs().Do(http.MethodPost, "/old/sign", admintypes.SignBody{Profile: "server", CSR: csr}, nil)
			if len(grants.Grants) != 1 || (grants.Grants[0].Revoked == nil) != skip || (status == http.StatusOK) != skip {
				t.Errorf("grants: %+v; the ended CA: %d %s", grants.Grants, status, text)
			}
			// A later certificate is found by its name, and the CRL has the later revocation too.
			x.CAs().Must(http.MethodPost, "/web/revoke", admintypes.RevokeBody{CommonName: "valid"}, nil)
			if list, _ := x.CRL("web"); (len(list.RevokedCertificateEntries) == 1) != skip || len(list.RevokedCertificateEntries) == 0 {
				t.Errorf("the CRL has %d certificates", len(list.RevokedCertificateEntries))
			}
		})
	}
}
