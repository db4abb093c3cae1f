//go:build linux

package standby

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/hostadmin"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// A standby renews its certificate, restarts and takes over without its key file. The new member,
// which has no unencrypted key either, makes the previous cluster read-only when it returns.
func TestFailoverWithoutKeyFiles(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b", func(c *config.Config) { c.Auth.AdminKey = config.AdminKeyNone })
	must(t, os.Remove(b.from.KeyFile))
	b.stop()
	stopped, err := datadir.OpenKeys(b.Config, b.Env.DataDir()) // the feature level is read from the copy
	must(t, err)
	_, err = stopped.Keys().Do(t.Context(), admintypes.SealRequest{Op: admintypes.SealAddSlot, To: "file:" + filepath.Join(t.TempDir(), "spare")})
	must(t, errors.Join(err, stopped.Close()))
	for _, step := range []string{"stage", "apply", "finish"} {
		a.rotate(step, false)
	}
	must(t, b.follow(false))
	b.catchUp(a)
	sockets, err := filepath.Glob(filepath.Join(b.Env.UserConfigDir, "holdfast", "run", "*.sock"))
	if err != nil || len(sockets) != 1 {
		t.Fatalf("the standby's admin sockets: %v, %v", sockets, err)
	}
	local := (&failover.RemoteCluster{Endpoints: []string{contexts.SocketScheme + sockets[0]}}).Client(b.Env)
	keys, err := api.Seal.Call(t.Context(), local, admintypes.SealRequest{Op: admintypes.SealRotateData})
	must(t, err)
	if keys.Generation != 2 {
		t.Errorf("got generation %d after a rotation, want 2", keys.Generation)
	}
	_, err = local.Status(t.Context())
	wantText(t, err, "this host runs a standby")

	a.stop()
	b.mustTakeOver(true)

	a.serve()
	b.write()
	testkit.Until(t, "host a is read-only", func() bool { return !a.writable() })
	if _, err := os.Stat(b.from.KeyFile); err == nil || len(contexts.Keys(b.Env.UserConfigDir)) > 0 {
		t.Error("the standby's host has an unencrypted key")
	}
}

// A failback replaces a member that used only the admin socket, and leaves keys on the other host.
func TestFailbackAndAdminKeys(t *testing.T) {
	t.Parallel()
	names := func(advice []admintypes.StatusNeed, file string) bool {
		return slices.ContainsFunc(advice, func(a admintypes.StatusNeed) bool { return strings.Contains(a.What, file) })
	}
	a := newHost(t, "a")
	a.Config.Auth.AdminKey = config.AdminKeyNone
	b := standbyOf(a.serve(), "b")
	b.await("it names its key file", func(s admintypes.StandbyStatus) bool { return names(s.Advice, b.from.KeyFile) })
	taken := b.mustTakeOver(false)
	written := b.admin().KeyFile
	if !names(taken.Advice, b.from.KeyFile) || !names(taken.Advice, written) || taken.Sealing.Key == "" {
		t.Errorf("the result of the failover omits a key: %+v", taken)
	}

	testkit.Until(t, "host a is read-only", func() bool { return !a.writable() })
	a.stop()
	a.Config.Auth.AdminKey, a.from = config.AdminKeyAuto, b.from.At(b.endpoint())
	must(t, a.follow(true))
	a.catchUp(b)
	a.mustTakeOver(false)
	if keys := contexts.Keys(a.Env.UserConfigDir); len(keys) > 0 {
		t.Errorf("the promoted standby wrote %v", keys)
	}

	testkit.Until(t, "host b is read-only", func() bool { return !b.writable() })
	b.stop()
	must(t, b.follow(true))
	b.catchUp(a)
	b.await("it names the key of its previous member", func(s admintypes.StandbyStatus) bool { return names(s.Advice, written) })
	must(t, os.Remove(written))
	b.await("it notices the removal", func(s admintypes.StandbyStatus) bool { return !names(s.Advice, written) })
}

// The member would not start, so the cluster must not become read-only.
func TestFailoverNeedsTheKEK(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	keys := filepath.Join(b.Env.UserConfigDir, "holdfast", "kek")
	must(t, os.Rename(keys, keys+".moved"))
	sockets, err := filepath.Glob(filepath.Join(b.Env.UserConfigDir, "holdfast", "run", "*.sock"))
	must(t, err)
	_, err = api.Seal.Call(t.Context(), (&failover.RemoteCluster{Endpoints: []string{contexts.SocketScheme + sockets[0]}}).Client(b.Env), admintypes.SealRequest{Op: admintypes.SealStatus})
	must(t, err)
	b.await("it reports the missing key", func(s admintypes.StandbyStatus) bool { return hasProblem(s, "does not open the keyring") })
	_, err = b.takeOver(false)
	wantText(t, err, "does not open the keyring")
	if !a.writable() {
		t.Error("the cluster is read-only")
	}
	b.catchUp(a)
}

// The key of the host's first member is deleted during the failback, but a copy of the disk has it.
func TestRemoveKeyAfterFailback(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	first := hostadmin.ReadChain(a.admin().CertFile)[0].SerialNumber.Text(16)
	b := standbyOf(a, "b")
	b.mustTakeOver(false)
	testkit.Until(t, "host a is read-only", func() bool { return !a.writable() })
	a.stop()
	a.from = b.from.At(b.endpoint())
	must(t, a.follow(true))
	a.catchUp(b)
	a.mustTakeOver(false)
	testkit.Until(t, "the first context is replaced", func() bool { return len(contexts.Keys(a.Env.UserConfigDir)) == 1 })

	local := (&failover.RemoteCluster{Endpoints: []string{contexts.SocketScheme + a.cluster().AdminSocket}}).Client(a.Env)
	removal, err := api.RemoveHostKeys.Call(t.Context(), local, api.None{})
	must(t, err)
	if !slices.Contains(removal.Revoked, first) || len(contexts.ReplacedCertificates(a.Env.UserConfigDir)) > 0 {
		t.Errorf("the removal %+v does not end the certificate %s", removal, first)
	}
}

// A removal in the previous cluster ends unrecorded admin certificates that do not name their host.
func TestSuccessorReplacesCertificateOfEarlierRelease(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	a.stop()
	b.mustTakeOver(true)
	own := b.admin()
	pair, err := tls.LoadX509KeyPair(own.CertFile, own.KeyFile)
	must(t, err)
	answer, err := signAdmin(t.Context(), b.Env, own.Client(b.Env), &x509.CertificateRequest{Subject: pkix.Name{CommonName: "admin"}}, pair.PrivateKey.(crypto.Signer))
	must(t, err)
	b.stop()
	must(t, os.WriteFile(own.CertFile, []byte(answer.Certificate), 0o600))
	b.serve()
	testkit.Until(t, "the certificate names its host", func() bool {
		chain := hostadmin.ReadChain(b.admin().CertFile)
		return chain != nil && chain[0].Subject.SerialNumber != ""
	})
}
