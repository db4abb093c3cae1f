package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// TestEnrollExistingAgent follows the advice of a rotation that an agent with certificate files
// delays. The rotation must then continue without an admin, and the agent must survive it.
func TestEnrollExistingAgent(t *testing.T) {
	t.Parallel()
	ports := freePorts(t, 3)
	gossip := fmt.Sprint("127.0.0.1:", ports[0])
	s := newSecured(t, 1, func(int) []string { return []string{"--listen-gossip", gossip} })
	prints := func(want string, args ...string) {
		t.Helper()
		until(t, want, func() error {
			if out, err := s.run(args...); !strings.Contains(out, want) {
				return fmt.Errorf("%v: %v\n%s", args, err, out)
			}
			return nil
		})
	}
	s.must("ca", "issue", "agent", "--name", "web1", "--out", "web1")
	s.must("ca", "issue", "client", "--name", "web1", "--out", "client")
	prints("already enrolled", "consul", "enroll", "web1", "-out", "web1")
	s.refused([]string{"consul", "enroll", "M0", "-out", "new"}, "name of a member")
	s.refused([]string{"consul", "enroll", "web2", "-out", "web1"}, `is for "web1"`)
	s.refused([]string{"consul", "enroll", "web1", "-out", "client"}, "no record")

	check(t, os.WriteFile(s.path("members.pem"), []byte(s.must("ca", "show", "member", "--output", "pem")), 0o600))
	file := s.path("web1.json")
	check(t, os.WriteFile(file, fmt.Appendf(nil, `{"node_name": "web1", "bind_addr": "127.0.0.1", "data_dir": %q, "encrypt": %q, "retry_join": [%q], "retry_interval": "1s",
		"ports": {"http": %d, "dns": -1, "serf_lan": %d}, "tls": {"internal_rpc": {"ca_file": %q, "cert_file": %q, "key_file": %q}}}`,
		s.path("web1.data"), strings.TrimSpace(s.must("consul", "keygen", "-cluster")), gossip, ports[1], ports[2],
		s.path("members.pem"), s.path("web1", "cert.pem"), s.path("web1", "key.pem")), 0o600))
	s.refused([]string{"consul", "validate", "-identity", "client", file}, "does not issue to agents")
	s.must("consul", "validate", "-identity", "web1", file)

	agent := spawn(t, nil, "consul", "agent", "-config-file", file)
	prints(`"web1" at 127.0.0.1`, "rotate", "--all", "--dry-run")
	if out := s.must("rotate", "ca", "--issuers"); !strings.Contains(out, "staged since") || !strings.Contains(out, "-identity DIR") {
		t.Fatalf("the rotation does not wait for the agent:\n%s", out)
	}
	s.refused([]string{"status", "--check"}, "delay the rotation", "web1")

	agent.kill()
	spawn(t, nil, "consul", "agent", "-config-file", file, "-identity", s.path("web1"))
	prints("applied since", "rotate", "status")
	s.eventually("rotate", "ca", "--finish")
	prints("web1", "consul", "catalog", "nodes", fmt.Sprint("-http-addr=127.0.0.1:", ports[1]))
	s.eventually("status", "--check")
}
