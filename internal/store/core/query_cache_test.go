package core

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func instancesOf(name string) catalog.Query {
	return catalog.Query{Kind: catalog.QueryInstances, Name: name}
}

// TestKeptAnswers: after any change, answer and encoding are those of a fresh read, whatever the caller before did with its copy.
func TestKeptAnswers(t *testing.T) {
	t.Parallel()
	m, r := start(t, nil), rand.New(rand.NewPCG(1, 2))
	one := func(of ...string) string { return of[r.IntN(len(of))] }
	if index := m.mustLook(instancesOf("web")).Index; index != 1 {
		t.Errorf("an empty catalog has index %d, want 1", index)
	}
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
		want, err := readAnswer(g.machine, nil, q)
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
	const limit = 16 << 20
	m := start(t, func(o *Options) { o.Limits.CatalogBytes = limit })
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
		for _, b := range a.answer.encodings {
			held += len(b)
		}
	}
	if held > limit || held < limit/2 {
		t.Errorf("%d bytes are kept", held)
	}
}

func TestFullCacheEvictsOnlyTheExcess(t *testing.T) {
	t.Parallel()
	const limit = 16 << 10
	m := start(t, func(o *Options) { o.Limits.CatalogBytes = limit })
	m.discover(nodeSet("n", "10.0.0.1"))
	for i := range 80 {
		name := fmt.Sprint("s", i)
		m.discover(serviceSet("n", name, i))
		if found := m.mustLook(instancesOf(name)); len(found.Instances) != 1 || found.Instances[0].Service.Port != i {
			t.Fatalf("got %+v, want port %d", found.Instances, i)
		}
		m.mustLook(instancesOf("no-" + name))
	}
	if found := m.mustLook(catalog.Query{Kind: catalog.QueryServiceNames}); len(found.Names) != 80 { // exceeds the limit alone
		t.Errorf("got %d services, want 80", len(found.Names))
	}
	var held int64
	for _, e := range m.Lookups.cache.entries {
		if held += e.bytes; len(e.answer.view.Instances) != 1 {
			t.Errorf("the cache holds %q", e.topic)
		}
	}
	if held != m.Lookups.cache.bytes || held > limit || held < limit*7/8 {
		t.Errorf("the cache holds %d bytes and counts %d, want nearly %d", held, m.Lookups.cache.bytes, limit)
	}
}

func TestConcurrentLookupsSeeTheirOwnWrites(t *testing.T) {
	t.Parallel()
	for _, limit := range []int64{1, 5 << 10, 1 << 20} {
		m := start(t, func(o *Options) { o.Limits.CatalogBytes = limit })
		var writers sync.WaitGroup
		for n := range 6 {
			node, service := fmt.Sprint("n", n), fmt.Sprint("s", n%2)
			m.discover(nodeSet(node, "10.0.0.1"), serviceSet(node, service, 0))
			writers.Go(func() {
				for port := range 100 {
					_, werr := m.Discover(m.ctx, m.anon, []catalog.Op{serviceSet(node, service, port)})
					found, err := m.Lookups.Lookup(m.ctx, m.anon, LookupRequest{Query: instancesOf(service)})
					if werr != nil || err != nil || len(found.Instances) <= n/2 || found.Instances[n/2].Service.Port != port {
						t.Errorf("limit %d: got %+v (%v, %v), want port %d on %s", limit, found.Instances, werr, err, port, node)
						return
					}
				}
			})
		}
		writers.Wait()
	}
}

func TestSlowAnswerDelaysNoOtherQuery(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	index := m.discover(nodeSet("n", "10.0.0.1"), serviceSet("n", "web", 1), serviceSet("n", "db", 1))
	reading := m.mustLook(instancesOf("web")).cached.entry.reading
	reading <- struct{}{}
	m.discover(serviceSet("n", "web", 2), serviceSet("n", "db", 2))
	slow := m.waitFor(instancesOf("web"), index)
	db := m.mustLook(instancesOf("db"))
	<-reading
	if web, err := slow(); err != nil || web.Instances[0].Service.Port != 2 || db.Instances[0].Service.Port != 2 {
		t.Errorf("got %+v (%v) and %+v, want port 2", web.Instances, err, db.Instances)
	}
}

func TestWokenLookupsShareOneReadAndEncoding(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	index := m.discover(nodeSet("n", "10.0.0.1"), serviceSet("n", "web", 1))
	var waiters sync.WaitGroup
	var encodings atomic.Int64
	for range 2000 {
		waiters.Go(func() {
			found, err := m.Lookups.Lookup(m.ctx, m.anon, LookupRequest{Query: instancesOf("web"), Serializable: true, MinIndex: index, Wait: time.Minute, Shared: true})
			text, _ := found.Encoded("status", func() ([]byte, error) { encodings.Add(1); return []byte(found.Instances[0].Checks[0].Status), nil })
			if err != nil || string(text) != "critical" {
				t.Errorf("got %q (%v), want critical", text, err)
			}
		})
	}
	testkit.Until(t, "the lookups wait", func() bool { return m.Counters().Waiters == 2000 })
	m.discover(checkSet("n", "c", "web", "critical"))
	if waiters.Wait(); encodings.Load() != 1 {
		t.Errorf("the answer was encoded %d times, want once", encodings.Load())
	}
}

func TestOnlyServicesEndTheWaitForNames(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.discover(nodeSet("n", "10.0.0.1"), serviceSet("n", "web", 1))
	r := LookupRequest{Query: catalog.Query{Kind: catalog.QueryServiceNames}, Part: catalog.Part{Names: true}, Wait: time.Minute}
	r.MinIndex = m.mustLook(r.Query).Index
	m.discover(nodeSet("n", "10.0.0.2"))
	wait := m.blocked(m.ctx, m.anon, r)
	index := m.discover(serviceSet("n", "db", 1))
	if found, err := wait(); err != nil || !reflect.DeepEqual(found.Answer, catalog.Answer{Index: index, Names: map[string][]string{"db": nil, "web": nil}}) {
		t.Errorf("got %+v (%v), want two names at index %d", found.Answer, err, index)
	}
	// The caller has seen a service on another server that this server's cache never held.
	r.MinIndex = m.discover(serviceSet("n", "brief", 1))
	index = m.discover(catalog.Op{Verb: catalog.ServiceDelete, Service: &catalog.Service{Node: "n", ID: "brief"}})
	if found, err := m.Lookups.Lookup(m.ctx, m.anon, r); err != nil || found.Index != index {
		t.Errorf("got index %d (%v), want %d", found.Index, err, index)
	}
}

func TestPartsAreFiltered(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	at := func(node, name string) catalog.Op {
		op := serviceSet(node, name, 1)
		op.Service.Address = "[::ffff:10.0.0.1]"
		return op
	}
	m.discover(nodeSet("n1", "10.0.0.1"), nodeSet("n2", "10.0.0.1"), nodeSet("n3", "10.0.0.3"), at("n1", "web"), at("n1", "db"), at("n2", "web2"), serviceSet("n1", "web3", 1))
	who := m.tokenWith("t", prefixRule(policy.Node, "n1", policy.AllowRead), prefixRule(policy.Service, "web", policy.AllowRead))
	address, names := catalog.Part{Address: netip.MustParseAddr("10.0.0.1")}, catalog.Part{Names: true}
	for i, c := range []struct {
		who  policy.Principal
		kind catalog.Kind
		part catalog.Part
		want string // the numbers of nodes, services and names, and Filtered
	}{
		{who, catalog.QueryNodes, address, "1 0 0 false"}, {m.anon, catalog.QueryNodes, address, "2 0 0 false"},
		{who, catalog.QueryServiceNames, address, "0 1 0 false"}, {m.anon, catalog.QueryServiceNames, address, "0 3 0 false"},
		{who, catalog.QueryServiceNames, names, "0 0 3 true"}, {m.anon, catalog.QueryServiceNames, names, "0 0 4 false"},
	} {
		f, err := m.Lookups.Lookup(m.ctx, c.who, LookupRequest{Query: catalog.Query{Kind: c.kind}, Part: c.part, Shared: true})
		if got := fmt.Sprint(len(f.Nodes), len(f.Services), len(f.Names), f.Filtered); err != nil || got != c.want || !f.Filtered && f.Hidden != policy.NoSpace {
			t.Errorf("case %d: got %s and hidden space %v (%v), want %s", i, got, f.Hidden, err, c.want)
		}
	}
}

func TestColdCacheLoadsAllServicesIfTheyFit(t *testing.T) {
	t.Parallel()
	for limit, want := range map[int64]int{1 << 20: 10, 12 << 10: 1} {
		m := start(t, func(o *Options) { o.Limits.CatalogBytes = limit })
		for i := range 10 {
			m.discover(nodeSet("n", "10.0.0.1"), serviceSet("n", fmt.Sprint("s", i), 1))
		}
		if m.mustLook(instancesOf("s0")); len(m.Lookups.cache.entries) != want {
			t.Errorf("limit %d: %d answers are cached, want %d", limit, len(m.Lookups.cache.entries), want)
		}
		index := m.discover(serviceSet("n", "s1", 2))
		if found := m.mustLook(instancesOf("s1")); found.Index != index || found.Instances[0].Service.Port != 2 {
			t.Errorf("limit %d: got %+v, want port 2 at index %d", limit, found.Answer, index)
		}
	}
}
