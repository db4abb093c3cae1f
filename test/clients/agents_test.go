package clients

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

type object = map[string]any

// patience limits every wait.
const patience = 3 * time.Minute

// site is a server and the client agent "app1". Programs connect to the client agent.
type site struct {
	t          *testing.T
	dir        string
	port       int    // of the client agent's HTTP API
	management string // the secret of the bootstrap token
	processes  []*process
}

// process is a running program.
type process struct {
	*exec.Cmd
	log  testkit.Log
	done chan struct{} // closed when the program has exited
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newSite starts both agents, and bootstraps ACLs.
func newSite(t *testing.T) *site {
	// Patroni runs as another user, who cannot enter the parent of t.TempDir.
	dir, err := os.MkdirTemp("", "clients")
	check(t, err)
	t.Cleanup(func() { check(t, os.RemoveAll(dir)) })
	check(t, os.Chmod(dir, 0o755))
	binary, err := filepath.Abs(cmp.Or(os.Getenv("HOLDFAST_BIN"), "../../bin/holdfast"))
	check(t, err)
	s := &site{t: t, dir: dir}
	check(t, os.Symlink(binary, s.path("consul")))
	t.Cleanup(func() {
		for _, p := range s.processes {
			if t.Failed() {
				t.Logf("%s:\n%s", p, tail(p.log.String()))
			}
		}
	})

	gossip := s.startAgent("server1", object{"server": true, "bootstrap": true})
	var first struct{ SecretID string }
	s.await("ACLs are bootstrapped", func() bool { return s.call(http.MethodPut, "acl/bootstrap", nil, &first) == nil })
	s.management = first.SecretID
	s.must(http.MethodPut, "agent/token/agent", object{"Token": s.token("server1", agentRules("server1"))}, nil)

	token := s.token("app1", agentRules("app1"))
	s.startAgent("app1", object{"retry_join": []string{fmt.Sprint("127.0.0.1:", gossip)}, "acl": aclSettings(object{"agent": token})})
	s.await("the client agent is healthy", func() bool {
		var checks []struct{ Status string }
		return s.call(http.MethodGet, "health/node/app1", nil, &checks) == nil && len(checks) == 1 && checks[0].Status == "passing"
	})
	return s
}

func agentRules(node string) []string {
	return []string{fmt.Sprintf(`node %q { policy = "write" }`, node), `service_prefix "" { policy = "read" }`}
}

func aclSettings(tokens object) object {
	return object{"enabled": true, "default_policy": "deny", "tokens": tokens}
}

// startAgent starts an agent, which then receives the site's requests. It returns the gossip port.
func (s *site) startAgent(node string, settings object) (gossip int) {
	s.port, gossip = testkit.FreePort(s.t), testkit.FreePort(s.t)
	common := object{
		"node_name": node, "data_dir": s.path(node), "bind_addr": "127.0.0.1", "retry_interval": "1s",
		"disable_update_check": true, "disable_host_node_id": true, "acl": aclSettings(object{}),
		"ports": object{"http": s.port, "serf_lan": gossip, "server": testkit.FreePort(s.t), "dns": -1, "serf_wan": -1},
	}
	s.start(s.command(s.path("consul"), "agent",
		"-config-file", s.writeJSON(node+"-common.json", common), "-config-file", s.writeJSON(node+".json", settings)))
	return gossip
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) address() string { return fmt.Sprint("127.0.0.1:", s.port) }

// write writes a file, and returns its path.
func (s *site) write(name, text string) string {
	check(s.t, os.WriteFile(s.path(name), []byte(text), 0o644))
	return s.path(name)
}

func (s *site) writeJSON(name string, value any) string {
	text, err := json.Marshal(value)
	check(s.t, err)
	return s.write(name, string(text))
}

// token creates a policy, and returns the secret of a new token with that policy.
func (s *site) token(name string, rules []string) string {
	var token struct{ SecretID string }
	s.must(http.MethodPut, "acl/policy", object{"Name": name, "Rules": strings.Join(rules, "\n")}, nil)
	s.must(http.MethodPut, "acl/token", object{"Policies": []object{{"Name": name}}}, &token)
	return token.SecretID
}

// call sends a request with the management token. A string is sent as is, and other bodies as JSON.
func (s *site) call(method, path string, body, answer any) error {
	var text []byte
	if raw, ok := body.(string); ok {
		text = []byte(raw)
	} else if body != nil {
		var err error
		text, err = json.Marshal(body)
		check(s.t, err)
	}
	request, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+s.address()+"/v1/"+path, bytes.NewReader(text))
	check(s.t, err)
	if s.management != "" {
		request.Header.Set("X-Consul-Token", s.management)
	}
	response, err := (&http.Client{Timeout: patience}).Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	switch text, err = io.ReadAll(response.Body); {
	case err != nil:
		return err
	case response.StatusCode != http.StatusOK:
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
	case answer != nil:
		return json.Unmarshal(text, answer)
	}
	return nil
}

func (s *site) must(method, path string, body, answer any) {
	s.t.Helper()
	check(s.t, s.call(method, path, body, answer))
}

// value returns the value of a key, or "" if the key cannot be read.
func (s *site) value(key string) string {
	var entries []struct{ Value []byte }
	if s.call(http.MethodGet, "kv/"+key, nil, &entries) != nil {
		return ""
	}
	return string(entries[0].Value)
}

// instances returns the ports of the instances of a service that match a query.
func (s *site) instances(query string) (ports []int) {
	var found []struct{ Service struct{ Port int } }
	s.must(http.MethodGet, "health/service/"+query, nil, &found)
	for _, instance := range found {
		ports = append(ports, instance.Service.Port)
	}
	return ports
}

func (s *site) await(what string, condition func() bool) {
	s.t.Helper()
	tick, limit := time.NewTicker(100*time.Millisecond), time.After(patience)
	defer tick.Stop()
	for !condition() {
		select {
		case <-tick.C:
		case <-limit:
			s.t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// command returns a command that sees none of the user's settings.
func (s *site) command(program string, arguments ...string) *exec.Cmd {
	cmd := exec.Command(program, arguments...)
	cmd.Dir, cmd.Env = s.dir, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.dir}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// client is like command, but adds the agent's address and a token to the environment.
func (s *site) client(token, program string, arguments ...string) *exec.Cmd {
	cmd := s.command(program, arguments...)
	cmd.Env = append(cmd.Env, "CONSUL_HTTP_ADDR="+s.address(), "CONSUL_HTTP_TOKEN="+token)
	return cmd
}

// start runs a command until it exits or the test ends.
func (s *site) start(cmd *exec.Cmd) *process {
	p := &process{Cmd: cmd, done: make(chan struct{})}
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &p.log, &p.log, time.Second
	check(s.t, cmd.Start())
	go func() {
		defer close(p.done)
		_ = cmd.Wait() // callers read ProcessState
	}()
	s.t.Cleanup(p.kill)
	s.processes = append(s.processes, p)
	return p
}

// wait waits until a program has exited. If the program failed, the error contains its output.
func (s *site) wait(p *process) error {
	s.await(fmt.Sprint(p, " exits"), p.exited)
	if !p.ProcessState.Success() {
		return fmt.Errorf("%s: %s\n%s", p, p.ProcessState, tail(p.log.String()))
	}
	return nil
}

func (p *process) exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

func (p *process) kill() {
	_ = p.Process.Kill() // it may have exited
	<-p.done
}

func tail(text string) string { return text[max(0, len(text)-4000):] }
