package disks

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/providertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

func TestKeysCannotMoveToVaultStoredInCluster(t *testing.T) {
	t.Parallel()
	vault := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"storage_type": "etcd"}`) }))
	t.Cleanup(vault.Close)
	l, move := fixture.NewLoadedCluster(fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))), []string{"rotate", "kek", "--to", "transit:" + vault.URL + "/transit/k"}
	for batch := range 11 { // more than one page of the search
		var puts []any
		for i := range 100 {
			puts = append(puts, map[string]any{"request_put": map[string][]byte{"key": fmt.Append(nil, "/a/", batch, "/", i)}})
		}
		testkit.Check(t, l.Post(0, "/v3/kv/txn", map[string]any{"success": puts}, new(any)))
	}
	l.Admin.Refused(move, "no valid ciphertext") // the search has found nothing
	l.Must("ctl", "put", "/teams/x/secrets/core/keyring", "x")
	l.Admin.Refused(move, "depends on this cluster")
}

func kmsProvider(t *testing.T) fixture.Provider {
	p := providertest.StartKMS(t)
	return fixture.Provider{
		Location: p.Location(), Down: fixture.Toggle(p.Stop, p.Start), Wrong: p.WrongKey,
		Slow: fixture.Toggle(func() { p.Slow(time.Hour) }, func() { p.Slow(0) }),
		Rotate: func() func() {
			previous := p.KeyID()
			p.Rotate()
			return func() { p.Disable(previous, true) }
		},
	}
}

func tpmProvider(t *testing.T) fixture.Provider {
	fixture.Require(t, "swtpm")
	p := providertest.StartTPM(t)
	return fixture.Provider{Location: p.Location(), Down: fixture.Toggle(p.Stop, p.Start), Slow: fixture.Toggle(p.Pause, p.Resume), Wrong: p.WrongKey}
}

// holdfastProvider is another cluster behind `holdfast kms`. The plugin stays up while that cluster
// is down or slow.
func holdfastProvider(t *testing.T) fixture.Provider {
	keeper, other, socket := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1)), fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1)), fixture.SocketPath(t)
	plugin := servePlugin(keeper, socket)
	signal := func(s syscall.Signal) func() {
		return func() { keeper.Members[0].Signal(s) }
	}
	switchTo := func(s *fixture.TestCluster) func() {
		return func() {
			testkit.Check(t, plugin.Stop())
			plugin = servePlugin(s, socket)
		}
	}
	return fixture.Provider{
		Location: "kms:" + socket,
		Down: fixture.Toggle(func() { keeper.Members[0].Kill() }, func() {
			keeper.Start()
		}),
		Slow:  fixture.Toggle(signal(syscall.SIGSTOP), signal(syscall.SIGCONT)),
		Wrong: fixture.Toggle(switchTo(other), switchTo(keeper)),
		Rotate: func() func() {
			var previous struct{ KeyID string }
			testkit.Check(t, json.Unmarshal([]byte(keeper.Must("kms", "status", "-o", "json")), &previous))
			keeper.Must("rotate", "kms")
			return func() { keeper.Must("kms", "disable", previous.KeyID) }
		},
	}
}

// servePlugin runs `holdfast kms` for the cluster.
func servePlugin(s *fixture.TestCluster, socket string) *testkit.Process {
	s.T.Helper()
	identity := s.Path("plugin")
	if _, err := os.Stat(identity); err != nil {
		s.Must("kms", "enroll", "plugin", "--out", identity)
	}
	p := s.NewHost("app").Spawn("kms", "--listen", "unix://"+socket, "--identity", identity)
	testkit.Eventually(s.T, "the plugin listens", func() error {
		_, err := os.Stat(socket)
		return err
	})
	return p
}

// TestKeyProvidersFailWithoutDataLoss moves three members under load to each provider. It then tries a copy of a
// host, and gives the provider each kind of outage.
func TestKeyProvidersFailWithoutDataLoss(t *testing.T) {
	t.Parallel()
	for name, begin := range map[string]func(*testing.T) fixture.Provider{
		"kms": kmsProvider, "holdfast": holdfastProvider, "tpm": tpmProvider,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.SurvivesOutages(t, begin(t))
		})
	}
}

// TestClusterCannotBeItsOwnKeyProvider checks that a cluster cannot keep its KEKs in itself, directly or through
// another cluster. It could never start again after all its members had stopped.
func TestClusterCannotBeItsOwnKeyProvider(t *testing.T) {
	t.Parallel()
	first, second := fixture.NewLoadedCluster(fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))), fixture.NewLoadedCluster(fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1)))
	ofFirst, ofSecond := fixture.SocketPath(t), fixture.SocketPath(t)
	servePlugin(first.TestCluster, ofFirst)
	servePlugin(second.TestCluster, ofSecond)
	refused := func(socket string) {
		t.Helper()
		keyring, keyFile := filepath.Join(first.Members[0].DataDir, "KEYRING"), first.KeyFile(0)
		before := slices.Concat(fixture.ReadFile(t, keyring), fixture.ReadFile(t, keyFile))
		first.Admin.Refused([]string{"rotate", "kek", "--to", "kms:" + socket}, "this cluster")
		first.Admin.Refused([]string{"seal", "slots", "add", "kms:" + socket}, "this cluster")
		if !bytes.Equal(before, slices.Concat(fixture.ReadFile(t, keyring), fixture.ReadFile(t, keyFile))) {
			t.Error("a refused command has changed the keys")
		}
	}
	refused(ofFirst)
	second.Must("rotate", "kek", "--to", "kms:"+ofFirst)
	refused(ofSecond)
	first.RestartAll()
	second.RestartAll()
	first.NothingLost(0)
	second.NothingLost(0)
}
