package main

import (
	"encoding/json"
	"io"
	"math/rand/v2"
	"net/http"
	"reflect"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// TestACLRules compares the model with examples from Consul's documentation of rules.
func TestACLRules(t *testing.T) {
	t.Parallel()
	j := &judge{acls: newACLs(false, false), on: func(variant) bool { return false }}
	j.rules = []rule{
		{"key", "", true, "read"}, {"key", "team/", true, "write"}, {"key", "team/private/", true, "deny"}, {"key", "team/private/open", false, "read"},
		{"key", "team/pinned", false, "write"}, {"key", "team/pinned", false, "deny"}, {"key", "tmp/", true, "write"}, {"key", "dir/", true, "list"},
	}
	for key, want := range map[string]string{
		"other": "read", "team/a": "read list write", "team/private/b": "", "team/private/open": "read", "team/pinned": "", "dir/a": "read list",
	} {
		var got []string
		for _, access := range []string{"read", "list", "write"} {
			if j.may("key", access, key) {
				got = append(got, access)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, want %q", key, got, want)
		}
	}
	for prefix, want := range map[string]bool{"tmp/": true, "tmp": false, "team/": false, "team/a": true, "team/p": false} {
		if j.mayTree("write", prefix) != want {
			t.Errorf("deleting the tree %s: want %t", prefix, want)
		}
	}
	if j.reads("node", "n1") {
		t.Error("the default policy deny grants node:read")
	}
	if j.fallback = true; !j.writes("operator", "") || j.reads("acl", "") {
		t.Error("the default policy allow must grant everything except acl")
	}
}

// TestACLCases checks that the generator reaches every route, and that a printed case can be read.
func TestACLCases(t *testing.T) {
	t.Parallel()
	g, seen := &gen{Rand: rand.New(rand.NewPCG(1, 1))}, map[string]bool{}
	for range 10_000 {
		c := g.aclNext()
		var back aclCase
		if err := json.Unmarshal([]byte(encode(c)), &back); err != nil || encode(back) != encode(c) {
			t.Fatalf("%s was read as %s: %v", encode(c), encode(back), err)
		}
		seen[c.Do] = true
	}
	if !reflect.DeepEqual(sortedNames(seen), sortedNames(routes)) {
		t.Errorf("generated %v\nthe routes are %v", sortedNames(seen), sortedNames(routes))
	}
}

// faultyAgent makes an agent look as if it had a weakness that no response reveals. After each PUT
// of a caller other than the manager, it writes a key as the manager.
type faultyAgent struct{ key string }

func (f faultyAgent) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Method == "PUT" && req.Header.Get("X-Consul-Token") != managerSecret {
		hidden, err := http.NewRequest("PUT", "http://"+req.URL.Host+"/v1/kv/"+f.key+"?token="+managerSecret, strings.NewReader(req.URL.Path))
		if err != nil {
			return nil, err
		}
		resp, err := http.DefaultTransport.RoundTrip(hidden)
		if err != nil {
			return nil, err
		}
		io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
	}
	return http.DefaultTransport.RoundTrip(req)
}

// TestHiddenWritesAreFound checks that the oracle notices a refused write that has an effect, and an
// allowed write that changes more than its caller may change.
func TestHiddenWritesAreFound(t *testing.T) {
	t.Parallel()
	r := aclWorlds(clustertest.Binary(t), options{against: "holdfast"})[0]
	err := r.session(func() error {
		r.cluster.web.Transport = faultyAgent{key: "b"}
		if _, d := r.replay([]aclCase{
			{As: manager, Do: "policy.write", Name: "p1", holding: holding{Rules: []rule{{"key", "a", true, "write"}}}},
			{As: manager, Do: "token.write", Name: "t1", holding: holding{Policies: []string{"p1"}}},
		}); d != "" {
			t.Error(d)
		}
		for key, want := range map[string]string{"b": "a refused request has changed", "a": "no permission for the change"} {
			if _, d := r.replay([]aclCase{{As: "t1", Do: "kv.put", Name: key}}); !strings.Contains(d, want) {
				t.Errorf("writing %s: got the difference %q, want %q", key, d, want)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
