package consulagent_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// admin sends a request to Holdfast's administration at the agent's HTTP API, over its unix socket if it is given.
func (r *testAgent) admin(t *testing.T, socket, method, path, body string) (int, []byte) {
	t.Helper()
	transport := &http.Transport{DisableKeepAlives: true}
	if socket != "" {
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		}
	}
	req, err := http.NewRequestWithContext(t.Context(), method, r.Config.Consul.HTTP[0]+"/holdfast/v1/"+path, strings.NewReader(body))
	check(t, err)
	resp, err := (&http.Client{Transport: transport}).Do(req)
	check(t, err)
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	check(t, err)
	return resp.StatusCode, data
}

// TestBackupAndRestore: a cluster loses all its servers. A new server on its backup takes their place, and the client agent goes on: it keeps
// its services and its lock, and a further server joins.
func TestBackupAndRestore(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(testkit.SocketDir(t), "http.sock")
	runs := make([]*testAgent, 3)
	for i, name := range []string{"server1", "server2", "agent1"} {
		m := inprocess.NewConsul(t, name)
		c := m.Config
		if i == 0 {
			c.Consul.HTTP = append(c.Consul.HTTP, "unix://"+socket)
		} else {
			c.Consul.Bootstrap, c.Consul.Retry = false, []string{runs[0].Config.Consul.Gossip}
		}
		if i == 2 {
			c.Consul.Server = false
			c.Consul.Services = []json.RawMessage{json.RawMessage(`{"id":"web","name":"web","port":80}`)}
		}
		runs[i] = &testAgent{m}
		runs[i].Start()
	}
	one, two, agent := runs[0], runs[1], runs[2]
	inprocess.Settle(one, two)
	var session struct{ ID string }
	check(t, json.Unmarshal([]byte(agent.ask(t, "PUT", "session/create", `{"TTL":"60s"}`)), &session))
	if got := agent.ask(t, "PUT", "kv/lock?acquire="+session.ID, "held"); got != "true" {
		t.Fatalf("the lock was not given: %s", got)
	}

	if status, text := agent.admin(t, "", "GET", "backup", ""); status != http.StatusServiceUnavailable || !bytes.Contains(text, []byte("send the request to a server")) {
		t.Errorf("a backup from a client agent: %d %s", status, text)
	}
	status, text := one.admin(t, "", "POST", "backup/recovery", "{}")
	var answer struct{ Code string }
	if status != http.StatusOK || json.Unmarshal(text, &answer) != nil {
		t.Fatalf("no recovery code: %d %s", status, text)
	}
	code := seal.NewSecret([]byte(answer.Code))
	place := filepath.Join(t.TempDir(), "backups")
	schedule := fmt.Sprintf(`{"to":%q,"every":86400,"log":1,"keep":86400}`, place)
	if status, text := one.admin(t, "", "POST", "backup/schedule", schedule); status != http.StatusForbidden || !bytes.Contains(text, []byte("unix socket")) {
		t.Errorf("somebody whom nothing identifies sets a schedule: %d %s", status, text)
	}
	if status, text := one.admin(t, socket, "POST", "backup/schedule", schedule); status != http.StatusOK {
		t.Fatalf("a schedule over the unix socket: %d %s", status, text)
	}
	agent.ask(t, "PUT", "kv/after", "the schedule")
	written := time.Now()
	for _, server := range []*testAgent{one, two} { // one of them does not lead
		testkit.Until(t, server.Config.Name+" tells of a copy", func() bool {
			var s backuptypes.Status
			_, text := server.admin(t, "", "GET", "backup/schedule", "")
			return json.Unmarshal(text, &s) == nil && s.Progress != nil && s.Progress.Covered.After(written)
		})

	}
	one.Stop()
	two.Stop()

	former := one.Config.DataDir
	one.Config.DataDir += "-restored"
	from, err := restore.Find(t.Context(), restore.Options{From: place, Keys: backupfile.Keys{Code: &code}, Getenv: os.Getenv})
	check(t, err)
	own := *one.Config
	r, err := rebuild.Restore(t.Context(), &own, one.Env, from, nil)
	check(t, err)
	if r.BackedUpTo != place {
		t.Errorf("backed up to %q", r.BackedUpTo)
	}
	one.Start()
	// Until gossip has reconnected, the agent may still declare the server failed.
	testkit.Until(t, "the server sees the agent", func() bool { return strings.Contains(one.ask(t, "GET", "agent/members", ""), `"agent1"`) })
	testkit.Until(t, "the agent goes on", func() bool {
		req, err := http.NewRequestWithContext(t.Context(), "GET", agent.Config.Consul.HTTP[0]+"/v1/health/service/web?passing", nil)
		check(t, err)
		resp, err := httpClient.Do(req)
		check(t, err)
		defer resp.Body.Close()
		data, err := io.ReadAll(resp.Body)
		check(t, err)
		return bytes.Contains(data, []byte(`"Service":"web"`))
	})

	if got := agent.ask(t, "GET", "kv/lock", ""); !strings.Contains(got, session.ID) {
		t.Errorf("the lock is %s", got)
	}
	if got := agent.ask(t, "PUT", "session/renew/"+session.ID, ""); !strings.Contains(got, session.ID) {
		t.Errorf("the session is %s", got)
	}
	if got := agent.ask(t, "GET", "kv/after?raw", ""); got != "the schedule" {
		t.Errorf("the newest pair is %q", got)
	}
	if got := agent.ask(t, "PUT", "kv/more", "x"); got != "true" {
		t.Errorf("a write: %s", got)
	}
	// The other server of the former cluster is refused with its data, and taken in without.
	two.Config.DataDir += "-new"
	two.Start()
	inprocess.Settle(one, two)
	if got := two.ask(t, "GET", "kv/more?raw&stale", ""); got != "x" {
		t.Errorf("the new server has %q", got)
	}
	testkit.Until(t, "the catalog has the three nodes", func() bool {
		return strings.Count(one.ask(t, "GET", "health/state/passing", ""), `"serfHealth"`) == 3
	})

	if _, err := os.Stat(former); err != nil {
		t.Error(err)
	}
}
