package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestEnrollingAnAgentUnblocksRotation follows the advice of a rotation that an agent with certificate files
// delays. The rotation must then continue without an admin, and the agent must survive it.
func TestEnrollingAnAgentUnblocksRotation(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1, clustertest.Listen(clustertest.Gossip)))
	gossip, host := s.Admin.Address(clustertest.Gossip), s.NewHost("web1")
	prints := func(want string, args ...string) {
		t.Helper()
		testkit.Eventually(t, want, func() error {
			if out, err := s.Run(args...); !strings.Contains(out, want) {
				return fmt.Errorf("%v: %v\n%s", args, err, out)
			}
			return nil
		})
	}
	s.Must("cert", "issue", "agent", "--name", "web1", "--out", "web1")
	s.Must("cert", "issue", "client", "--name", "web1", "--out", "client")
	prints("already enrolled", "consul", "enroll", "web1", "-out", "web1")
	s.Admin.Refused([]string{"consul", "enroll", "M0", "-out", "new"}, "name of a member")
	s.Admin.Refused([]string{"consul", "enroll", "web2", "-out", "web1"}, `is for "web1"`)
	s.Admin.Refused([]string{"consul", "enroll", "web1", "-out", "client"}, "no record")

	testkit.Check(t, os.WriteFile(s.Path("members.pem"), []byte(s.Must("ca", "show", "member", "--output", "pem")), 0o600))
	file := s.Path("web1.json")
	testkit.Check(t, os.WriteFile(file, fmt.Appendf(nil, `{"node_name": "web1", "bind_addr": "127.0.0.1", "data_dir": %q, "encrypt": %q, "retry_join": [%q], "retry_interval": "1s",
		"ports": {"http": %d, "dns": -1, "serf_lan": %d}, "tls": {"internal_rpc": {"ca_file": %q, "cert_file": %q, "key_file": %q}}}`,
		s.Path("web1.data"), strings.TrimSpace(s.Must("consul", "keygen", "-cluster")), gossip, host.Port(clustertest.ConsulHTTP), host.Port(clustertest.Gossip),
		s.Path("members.pem"), s.Path("web1", "cert.pem"), s.Path("web1", "key.pem")), 0o600))
	s.Admin.Refused([]string{"consul", "validate", "-identity", "client", file}, "does not issue to agents")
	s.Must("consul", "validate", "-identity", "web1", file)

	agent := host.Spawn("consul", "agent", "-config-file", file)
	prints(`"web1" at 127.0.0.1`, "rotate", "--all", "--dry-run")
	if out := s.Must("rotate", "ca", "--issuers"); !strings.Contains(out, "staged since") || !strings.Contains(out, "-identity DIR") {
		t.Fatalf("the rotation does not wait for the agent:\n%s", out)
	}
	s.Admin.Refused([]string{"status", "--check"}, "delay the rotation", "web1")

	agent.Kill()
	host.Spawn("consul", "agent", "-config-file", file, "-identity", s.Path("web1"))
	prints("applied since", "rotate", "status")
	s.Admin.Retry("rotate", "ca", "--finish")
	prints("web1", "consul", "catalog", "nodes", fmt.Sprint("-http-addr=127.0.0.1:", host.Port(clustertest.ConsulHTTP)))
	s.Admin.Retry("status", "--check")
}
