package consulagent_test

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
)

func (r *testAgent) writeConsulFile(t *testing.T, name, text string) string {
	name = filepath.Join(r.Config.DataDir, name)
	check(t, os.MkdirAll(filepath.Dir(name), 0o700))
	check(t, os.WriteFile(name, []byte(text), 0o600))
	return name
}

func TestImportFromConsulHappensOnce(t *testing.T) {
	t.Parallel()
	r, hash := &testAgent{inprocess.NewConsul(t, "server1")}, strings.Repeat("a", 32)
	expect := func(path, want string) {
		t.Helper()
		if got := r.ask(t, "GET", path, ""); !strings.Contains(got, want) || strings.Contains(got, "outdated") {
			t.Errorf("%s: %s, want %s", path, got, want)
		}
	}
	r.Config.Consul.Services = append(r.Config.Consul.Services, []byte(`{"name":"file","check":{"ttl":"1h"}}`))
	r.writeConsulFile(t, "serf/local.snapshot", "clock: 1\n")
	r.writeConsulFile(t, "serf/local.keyring", `["AAECAwQFBgcICQoLDA0ODw=="]`)
	r.writeConsulFile(t, "checks/"+hash, `{"Check":{"CheckID":"_service_maintenance:file","ServiceID":"file","Notes":"a reason"},"ChkType":null}`)
	r.writeConsulFile(t, "checks/state/"+hash, `{"CheckID":"service:file","Status":"warning","Expires":9999999999}`)
	r.writeConsulFile(t, "services/"+hash, `{"Service":{"Service":"outdated"}}`)

	consul, err := net.Listen("tcp", r.Config.Consul.Gossip) // Consul is still running
	check(t, err)
	r.StartFails("in use")
	r.writeConsulFile(t, "services/"+hash, `{"Service":{"Service":"web"}}`)
	check(t, consul.Close())
	r.Start()
	expect("agent/services", `"web"`)
	expect("agent/checks", `"warning"`)
	expect("agent/checks", "a reason")
	expect("agent/self", `"EncryptedGossip":true`)
	r.Stop()

	r.writeConsulFile(t, "services/"+hash, `{"Service":{"Service":"outdated"}}`)
	members := r.writeConsulFile(t, "serf/local.snapshot", "clock: 2\n")
	r.StartFails("Consul has run")
	// Without the record, the directory looks as if an earlier release had migrated it.
	for _, name := range []string{members, filepath.Join(r.Config.DataDir, "pki", "consul-import")} {
		check(t, os.Remove(name))
		r.Start()
		expect("agent/services", `"web"`)
		r.Stop()
	}
}
