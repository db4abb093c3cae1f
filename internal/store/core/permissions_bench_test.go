package core

import (
	"fmt"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// This file uses neither subjects nor ACLs, so it can be copied to a release without them in order
// to compare the two releases.

// permissionCaller prepares a member, and returns a caller that may send the requests.
type permissionCaller struct {
	name     string
	requests []string
	prepare  func(*member) policy.Principal
}

func certified(name string, role policy.Role) policy.Principal {
	return policy.NewHolder(name, policy.Certificate{Issuer: "0123456789abcdef", Serial: "1234"}, role, false)
}

func adminCaller() permissionCaller {
	return permissionCaller{"admin", []string{"etcd-put", "etcd-get", "consul-put", "consul-get", "health"}, func(*member) policy.Principal {
		return certified("admin", policy.RoleAdmin)
	}}
}

// openCaller is a client of a Consul agent without ACLs.
func openCaller() permissionCaller {
	return permissionCaller{"open", []string{"consul-put", "consul-get", "health"}, func(m *member) policy.Principal { return m.anon }}
}

func userCaller() permissionCaller {
	return permissionCaller{"user", []string{"etcd-put", "etcd-get"}, func(m *member) policy.Principal {
		m.auth(map[string]storage.Span{"alice": span("web/", "web0")})
		who, err := m.Logins.Identify(certified("alice", policy.RoleClient), "")
		must(m.t, err)
		return who
	}}
}

// permissionRequest starts a member, and returns a function that sends one request of the caller.
func permissionRequest(t testing.TB, c permissionCaller, request string) func() {
	const key, instances = "web/config/color", 10
	m := start(t, func(o *Options) { o.Limits.QuotaBytes = -1 })
	m.put(key, "blue")
	m.discover(kvSet(key, "blue"))
	for i := range instances {
		node := fmt.Sprint("n", i)
		m.discover(nodeSet(node, "10.0.0.1"), serviceSet(node, "web", 80), checkSet(node, "c", "web", "passing"))
	}
	who, value := c.prepare(m), make([]byte, 256)
	check := func(ok bool, err error) {
		if err != nil || !ok {
			t.Fatalf("%s by %s: complete: %t, error: %v", request, c.name, ok, err)
		}
	}
	return map[string]func(){
		"etcd-put": func() {
			_, err := m.Put(m.ctx, who, &state.Put{Space: mvcc.SpaceEtcd, Key: []byte(key), Value: value})
			check(true, err)
		},
		"etcd-get": func() {
			page, err := m.Range(m.ctx, who, query(key))
			check(len(page.KVs) == 1, err)
		},
		"consul-put": func() {
			value[0]++ // writing the same value again would change nothing
			out, err := m.Discover(m.ctx, who, []catalog.Op{{Verb: catalog.KVSet, Pair: &catalog.Pair{Key: key, Value: value}}})
			check(len(out.Failures) == 0, err)
		},
		"consul-get": func() {
			found, err := m.Lookups.Lookup(m.ctx, who, LookupRequest{Query: pair1(key)})
			check(len(found.Pairs) == 1, err)
		},
		"health": func() {
			found, err := m.Lookups.Lookup(m.ctx, who, LookupRequest{Query: catalog.Query{Kind: catalog.QueryInstances, Name: "web"}})
			check(len(found.Instances) == instances, err)
		},
	}[request]
}

func benchmarkCallers(b *testing.B, callers ...permissionCaller) {
	for _, c := range callers {
		for _, request := range c.requests {
			b.Run("request="+request+"/caller="+c.name, func(b *testing.B) {
				send := permissionRequest(b, c, request)
				b.ReportAllocs()
				for b.Loop() {
					send()
				}
			})
		}
	}
}

// BenchmarkPermissions measures requests of callers whose permissions do not come from rules.
func BenchmarkPermissions(b *testing.B) {
	benchmarkCallers(b, adminCaller(), openCaller(), userCaller())
}
