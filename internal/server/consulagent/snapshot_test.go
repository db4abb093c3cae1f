package consulagent_test

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/consul/consulfile"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
)

// snapshot sends a request for a snapshot and returns the answer.
func (r *testAgent) snapshot(t *testing.T, method, query string, body []byte) (*http.Response, []byte) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, r.Config.Consul.HTTP[0]+"/v1/snapshot"+query, bytes.NewReader(body))
	check(t, err)
	resp, err := httpClient.Do(req)
	check(t, err)
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	check(t, err)
	return resp, data
}

// TestSnapshot saves and restores through two servers: pairs, services and locks are as they were, who waits is woken, and what is damaged
// changes nothing. Then the servers take the snapshot of a real Consul.
func TestSnapshot(t *testing.T) {
	t.Parallel()
	runs := make([]*testAgent, 3)
	for i, name := range []string{"server1", "server2", "agent1"} {
		m := inprocess.NewConsul(t, name)
		c := m.Config
		if i > 0 {
			c.Consul.Bootstrap, c.Consul.Retry, c.Consul.Server = false, []string{runs[0].Config.Consul.Gossip}, i == 1
		}
		runs[i] = &testAgent{m}
		runs[i].Start()
	}
	one, two, agent := runs[0], runs[1], runs[2]
	inprocess.Settle(one, two)
	// The service is on an external node. An agent's anti-entropy could remove its own service again after the restore.
	agent.ask(t, "PUT", "catalog/register", `{"Node":"external","Address":"10.0.0.9","Service":{"Service":"web","Port":80}}`)
	var session struct{ ID string }
	check(t, json.Unmarshal([]byte(agent.ask(t, "PUT", "session/create", `{"TTL":"60s"}`)), &session))
	agent.ask(t, "PUT", "kv/lock?acquire="+session.ID, "held")
	large := strings.Repeat("x", 400<<10)
	for _, key := range []string{"a", "b", "c", "d", "e"} { // more than fits into a request of etcd's size
		one.ask(t, "PUT", "kv/large/"+key, large)
	}

	resp, saved := two.snapshot(t, "GET", "", nil)
	if resp.StatusCode != http.StatusOK || resp.Header.Get("Content-Type") != "application/x-gzip" || resp.Header.Get("X-Consul-Index") == "" || resp.Header.Get("X-Consul-Knownleader") != "true" {
		t.Fatalf("no snapshot: %s %v", resp.Status, resp.Header)
	}
	if resp, text := one.snapshot(t, "GET", "?dc=elsewhere", nil); resp.StatusCode != 500 || string(text) != "No path to datacenter" {
		t.Errorf("another datacenter: %s %s", resp.Status, text)
	}
	resp, fromAgent := agent.snapshot(t, "GET", "", nil)
	if resp.StatusCode != http.StatusOK || resp.Header.Get("X-Consul-Index") == "" {
		t.Fatalf("a client agent: %s %s", resp.Status, fromAgent)
	}
	if s, err := consulfile.Read(bytes.NewReader(fromAgent), 1<<26); err != nil || len(s.Ops) < 10 {
		t.Errorf("the snapshot of a client agent: %v %+v", err, s)
	}

	one.ask(t, "PUT", "kv/lock?release="+session.ID, "free")
	one.ask(t, "DELETE", "kv/large/?recurse", "")
	one.ask(t, "PUT", "kv/new", "")
	agent.ask(t, "PUT", "catalog/deregister", `{"Node":"external","ServiceID":"web"}`)
	index := func() string {
		resp, err := http.Get(two.Config.Consul.HTTP[0] + "/v1/kv/lock")
		check(t, err)
		resp.Body.Close()
		return resp.Header.Get("X-Consul-Index")
	}()
	woken := make(chan string, 1)
	go func() { woken <- two.ask(t, "GET", "kv/lock?wait=5m&index="+index, "") }()

	for what, bad := range map[string][]byte{"nothing": nil, "text": []byte("hello"), "a half": saved[:len(saved)/2], "all but the end": saved[:len(saved)-1]} {
		for _, at := range []*testAgent{one, agent} {
			if resp, text := at.snapshot(t, "PUT", "", bad); resp.StatusCode != http.StatusBadRequest || !strings.Contains(string(text), "corrupt") {
				t.Errorf("%s as a snapshot for %s: %s %s", what, at.Config.Name, resp.Status, text)
			}
		}
	}
	if got := one.ask(t, "GET", "kv/?keys", ""); got != `["lock","new"]` {
		t.Errorf("after damaged snapshots there is %s", got)
	}
	if resp, text := agent.snapshot(t, "PUT", "", saved); resp.StatusCode != http.StatusOK || len(text) > 0 {
		t.Fatalf("restore: %s %s", resp.Status, text)
	}
	if got := <-woken; !strings.Contains(got, session.ID) {
		t.Errorf("who waited for the lock got %s", got)
	}
	if got := two.ask(t, "GET", "kv/?keys", ""); got != `["large/a","large/b","large/c","large/d","large/e","lock"]` {
		t.Errorf("restored %s", got)
	}
	if got := agent.ask(t, "GET", "kv/large/c?raw", ""); got != large {
		t.Errorf("a value of %d bytes has %d", len(large), len(got))
	}
	if got := two.ask(t, "GET", "catalog/service/web", ""); !strings.Contains(got, `"ServicePort":80`) {
		t.Errorf("the service is %s", got)
	}
	if got := agent.ask(t, "PUT", "session/renew/"+session.ID, ""); !strings.Contains(got, session.ID) {
		t.Errorf("the session is %s", got)
	}

	real, err := os.ReadFile("../../consul/consulfile/testdata/consul-1.7.3.snap")
	check(t, err)
	if resp, text := two.snapshot(t, "PUT", "", real); resp.StatusCode != http.StatusOK || !strings.Contains(string(text), "prepared queries (1)") {
		t.Fatalf("restore of a real Consul's: %s %s", resp.Status, text)
	}
	if got := agent.ask(t, "GET", "kv/app/a?raw", ""); got != "hello" {
		t.Errorf("the pair is %q", got)
	}
	if got := agent.ask(t, "GET", "health/service/db?passing", ""); !strings.Contains(got, `"Address":"10.1.1.1"`) {
		t.Errorf("the service is %s", got)
	}
}

// TestSnapshotWithACLsOff checks that a server without ACLs stores the ACLs of a snapshot.
func TestSnapshotWithACLsOff(t *testing.T) {
	t.Parallel()
	r := &testAgent{inprocess.NewConsul(t, "server1")}
	r.Start()
	r.ask(t, "PUT", "kv/a", "")
	restore := func(rules string) (int, string) {
		policy := &access.Policy{ID: "6a3ac0d1-0000-0000-0000-00000000000a", Name: "p", Source: rules}
		result, f := access.Empty().Apply(&access.Change{Ops: []access.Op{{Verb: access.Create, Object: policy}}}, 1)
		if f != nil {
			t.Fatal(f)
		}
		var file bytes.Buffer
		check(t, consulfile.Write(&file, consulfile.Source{Access: result.View, Each: func(func(*catalog.Op) error) error { return nil }}))
		resp, text := r.snapshot(t, "PUT", "", file.Bytes())
		return resp.StatusCode, string(text)
	}
	if code, text := restore(`key "a" {`); code != http.StatusBadRequest || !strings.Contains(text, `policy "p"`) || r.ask(t, "GET", "kv/?keys", "") != `["a"]` {
		t.Errorf("a policy that cannot be parsed: %d %s", code, text)
	}
	if code, text := restore(`acl = "read"`); code != http.StatusOK || !strings.Contains(text, "not enforced") {
		t.Errorf("restore: %d %s", code, text)
	}
	_, file := r.snapshot(t, "GET", "", nil)
	if s, err := consulfile.Read(bytes.NewReader(file), 1<<20); err != nil || len(s.ACLs) != 4 {
		t.Errorf("expected the policy and three built-in objects: %+v, %v", s, err)
	}
}
