package core

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

func instancesOf(name string) catalog.Query {
	return catalog.Query{Kind: catalog.QueryInstances, Name: name}
}

// TestKeptAnswers: after any change, answer and encoding are those of a fresh read, whatever the caller before did with its copy.
func TestKeptAnswers(t *testing.T) {
	t.Parallel()
	m, r := start(t, nil), rand.New(rand.NewPCG(1, 2))
	one := func(of ...string) string { return of[r.IntN(len(of))] }
	reused := 0
	for step := range 2000 {
		node, service := one("a", "b", "c"), one("web", "db")
		ops := []catalog.Op{
			nodeSet(node, one("10.0.0.1", "10.0.0.2")), nodeSet(node, "10.0.0.1"), serviceSet(node, service, r.IntN(2)), serviceSet(node, service, 1),
			checkSet(node, one("x", "y"), one(service, ""), one("passing", "critical")),
			{Verb: catalog.ServiceDelete, Service: &catalog.Service{Node: node, ID: service}},
			{Verb: catalog.CheckDelete, Check: &catalog.Check{Node: node, ID: one("x", "y")}},
			{Verb: catalog.NodeDelete, Node: &catalog.Node{Name: node}},
		}
		_, err := m.Discover(m.ctx, m.anon, ops[r.IntN(len(ops)):][:1]) // some fail, and change nothing
		must(t, err)
		if step%100 == 99 {
			_, err := m.Janitor.Compact(m.ctx, m.system, &state.Compact{Space: mvcc.SpaceCatalog, Revision: m.Header(mvcc.SpaceCatalog).Revision}, false)
			must(t, err)
		}
		q := instancesOf(one("web", "db", "WEB"))
		got := m.mustLook(q)
		g := m.acquire()
		want, err := readAnswer(g.machine, q)
		g.release()
		must(t, err)
		reused++
		text, err := got.Encoded("text", func() ([]byte, error) { reused--; return fmt.Append(nil, got.Instances), nil })
		if !reflect.DeepEqual(got.Answer, want.Answer) || err != nil || string(text) != fmt.Sprint(want.Instances) {
			t.Fatalf("step %d: %+v\n%s (%v)\nwant %+v", step, got.Answer, text, err, want.Answer)
		}
		clear(got.Instances)
		if _, err := m.Lookups.Lookup(m.ctx, policy.Principal{}, LookupRequest{Query: q}); err == nil {
			t.Fatal("nobody gets a kept answer")
		}
	}
	if reused < 300 {
		t.Errorf("%d encodings were used again", reused)
	}
}

func TestKeptAnswersAreBounded(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.discover(nodeSet("n", "10.0.0.1"))
	large := make([]byte, 1<<20)
	for i := range 20 {
		name := fmt.Sprint("s", i)
		m.discover(serviceSet("n", name, 1))
		found := m.mustLook(instancesOf(name))
		for form := range 2 * maxCachedEncodings {
			if b, err := found.Encoded(fmt.Sprint(form), func() ([]byte, error) { return large, nil }); err != nil || len(b) != len(large) {
				t.Fatal(len(b), err)
			}
		}
	}
	held := 0
	for _, a := range m.Lookups.cache.entries {
		for _, b := range a.encodings {
			held += len(b)
		}
	}
	if held > maxCacheBytes || held < maxCacheBytes/2 {
		t.Errorf("%d bytes are kept", held)
	}
}

func TestCatalogAboveItsMemoryLimitIsReadFromRows(t *testing.T) {
	t.Parallel()
	m := start(t, func(o *Options) { o.Limits.CatalogBytes = 16 << 10 })
	m.discover(nodeSet("n", "10.0.0.1"))
	for i := range 40 {
		m.discover(serviceSet("n", fmt.Sprint("s", i), 1))
		if found := m.mustLook(catalog.Query{Kind: catalog.QueryServiceNames}); len(found.Names) != i+1 {
			t.Fatalf("got %d services, want %d", len(found.Names), i+1)
		}
		for range 2 {
			m.discover(serviceSet("n", "s0", i+2))
			if found := m.mustLook(instancesOf("s0")); len(found.Instances) != 1 || found.Instances[0].Service.Port != i+2 {
				t.Fatalf("got %+v, want port %d", found.Instances, i+2)
			} else {
				clear(found.Instances)
			}
		}
		if held := !reflect.ValueOf(m.Lookups.cache.mirror).IsZero(); i == 0 && !held || i == 39 && held {
			t.Errorf("with %d services, the catalog is in memory: %t", i+1, held)
		}
	}
}
