package clients

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

type object = map[string]any

// site is a cluster of Consul agents with ACLs. Its Token is a management token.
type site struct {
	*clustertest.Cluster
	t     *testing.T
	agent *clustertest.Host // receives the requests of the test and of programs
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newSite starts a server and the client agent "app1", and bootstraps ACLs.
func newSite(t *testing.T) *site {
	c := clustertest.New(t, clustertest.Consul, 1)
	check(t, os.Chmod(c.Dir, 0o755)) // Patroni runs as another user
	server, client := c.Members[0], c.NewAgent("app1")
	s := &site{c, t, server}
	server.Binary, server.Config["acl"] = clustertest.Link(t, clustertest.Binary(t), "consul"), aclSettings(object{})
	server.Start()
	s.bootstrapACLs()
	c.Settle()
	s.must("PUT /v1/agent/token/agent", object{"Token": s.token(server.Name, agentRules(server.Name))}, nil)

	client.Binary, client.Config["acl"] = server.Binary, aclSettings(object{"agent": s.token("app1", agentRules("app1"))})
	client.Start()
	s.agent = client
	testkit.Until(t, "the client agent is healthy", func() bool {
		var checks []struct{ Status string }
		return client.Call(clustertest.ConsulHTTP, "GET /v1/health/node/app1", nil, &checks) == nil && len(checks) == 1 && checks[0].Status == "passing"
	})
	return s
}

func (s *site) bootstrapACLs() {
	var token struct{ SecretID string }
	server := s.Members[0]
	server.Eventually("ACLs are bootstrapped", func() error { return server.Call(clustertest.ConsulHTTP, "PUT /v1/acl/bootstrap", nil, &token) })
	s.Token = token.SecretID
}

func agentRules(node string) []string {
	return []string{fmt.Sprintf(`node %q { policy = "write" }`, node), `service_prefix "" { policy = "read" }`}
}

func aclSettings(tokens object) object {
	return object{"enabled": true, "default_policy": "deny", "tokens": tokens}
}

// write writes a file, and returns its path.
func (s *site) write(name, text string) string {
	check(s.t, os.WriteFile(s.Path(name), []byte(text), 0o644))
	return s.Path(name)
}

// token creates a policy, and returns the secret of a new token with that policy.
func (s *site) token(name string, rules []string) string {
	var token struct{ SecretID string }
	s.must("PUT /v1/acl/policy", object{"Name": name, "Rules": strings.Join(rules, "\n")}, nil)
	s.must("PUT /v1/acl/token", object{"Policies": []object{{"Name": name}}}, &token)
	return token.SecretID
}

// must sends a request that must succeed.
func (s *site) must(request string, in, out any) {
	s.t.Helper()
	check(s.t, s.agent.Call(clustertest.ConsulHTTP, request, in, out))
}

// value returns the value of a key, or "" if the key cannot be read.
func (s *site) value(key string) string {
	var entries []struct{ Value []byte }
	if s.agent.Call(clustertest.ConsulHTTP, "GET /v1/kv/"+key, nil, &entries) != nil {
		return ""
	}
	return string(entries[0].Value)
}

// instances returns the ports of the instances of a service that match a query.
func (s *site) instances(query string) (ports []int) {
	var found []struct{ Service struct{ Port int } }
	s.must("GET /v1/health/service/"+query, nil, &found)
	for _, instance := range found {
		ports = append(ports, instance.Service.Port)
	}
	return ports
}

// command returns a command that sees none of the user's settings.
func (s *site) command(program string, arguments ...string) *exec.Cmd {
	cmd := exec.Command(program, arguments...)
	cmd.Dir, cmd.Env = s.Dir, append(clustertest.Environment(), "HOME="+s.Dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// client is like command, but adds the agent's address and a token to the environment.
func (s *site) client(token, program string, arguments ...string) *exec.Cmd {
	cmd := s.command(program, arguments...)
	cmd.Env = append(cmd.Env, "CONSUL_HTTP_ADDR="+s.agent.Address(clustertest.ConsulHTTP), "CONSUL_HTTP_TOKEN="+token)
	return cmd
}

// outcome waits until a program has exited. If the program failed, the error contains its output.
func outcome(p *testkit.Process) error {
	if err := p.Wait(); err != nil {
		return fmt.Errorf("%s: %w\n%s", p.Cmd, err, p.Log)
	}
	return nil
}
