package consulagent_test

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/server/consulagent"
)

func (r *consulRun) writeConsulFile(t *testing.T, name, text string) string {
	name = filepath.Join(r.c.DataDir, name)
	check(t, os.MkdirAll(filepath.Dir(name), 0o700))
	check(t, os.WriteFile(name, []byte(text), 0o600))
	return name
}

func TestImportFromConsulHappensOnce(t *testing.T) {
	t.Parallel()
	r, hash := &consulRun{c: consulServer(t, "server1")}, strings.Repeat("a", 32)
	refused := func(want string) {
		t.Helper()
		if _, err := consulagent.Start(t.Context(), r.c, (&member{t: t}).env(), consulagent.Hooks{}); !strings.Contains(fmt.Sprint(err), want) {
			t.Fatalf("%v, want %q", err, want)
		}
	}
	expect := func(path, want string) {
		t.Helper()
		if got := r.ask(t, "GET", path, ""); !strings.Contains(got, want) || strings.Contains(got, "outdated") {
			t.Errorf("%s: %s, want %s", path, got, want)
		}
	}
	r.c.Consul.Services = append(r.c.Consul.Services, []byte(`{"name":"file","check":{"ttl":"1h"}}`))
	r.writeConsulFile(t, "serf/local.snapshot", "clock: 1\n")
	r.writeConsulFile(t, "serf/local.keyring", `["AAECAwQFBgcICQoLDA0ODw=="]`)
	r.writeConsulFile(t, "checks/"+hash, `{"Check":{"CheckID":"_service_maintenance:file","ServiceID":"file","Notes":"a reason"},"ChkType":null}`)
	r.writeConsulFile(t, "checks/state/"+hash, `{"CheckID":"service:file","Status":"warning","Expires":9999999999}`)
	r.writeConsulFile(t, "services/"+hash, `{"Service":{"Service":"outdated"}}`)

	consul, err := net.Listen("tcp", r.c.Consul.Gossip) // Consul is still running
	check(t, err)
	refused("in use")
	r.writeConsulFile(t, "services/"+hash, `{"Service":{"Service":"web"}}`)
	check(t, consul.Close())
	r.start(t)
	expect("agent/services", `"web"`)
	expect("agent/checks", `"warning"`)
	expect("agent/checks", "a reason")
	expect("agent/self", `"EncryptedGossip":true`)
	r.end(false)

	r.writeConsulFile(t, "services/"+hash, `{"Service":{"Service":"outdated"}}`)
	members := r.writeConsulFile(t, "serf/local.snapshot", "clock: 2\n")
	refused("Consul has run")
	// Without the record, the directory looks as if an earlier release had migrated it.
	for _, name := range []string{members, filepath.Join(r.c.DataDir, "pki", "consul-import")} {
		check(t, os.Remove(name))
		r.start(t)
		expect("agent/services", `"web"`)
		r.end(false)
	}
}
