package core

import (
	"fmt"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// wantFound checks that a search of the events since the previous check finds exactly the returned
// keys among all keys. It returns the number of events.
func (m *member) wantFound(request string, all, returned []string) int {
	m.t.Helper()
	events := m.audit.take()
	for _, key := range all {
		found := slices.ContainsFunc(events, audit.Filter{Text: key}.Match)
		if want := slices.Contains(returned, key); found != want {
			m.t.Errorf("%s: a search for %s returns %v, want %v", request, key, found, want)
		}
	}
	return len(events)
}

func TestFilteredListsAreAuditedAsReturned(t *testing.T) {
	t.Parallel()
	m := start(t, auditShop)
	var all, readable []string
	var writes []catalog.Op
	for _, folder := range []string{"a", "b", "c", "d"} {
		for i := range 80 {
			key := fmt.Sprintf("shop/%s/%02d", folder, i)
			all = append(all, key)
			writes = append(writes, kvSet(key, "v"))
			if folder != "c" && key != "shop/d/40" {
				readable = append(readable, key)
			}
		}
	}
	m.discover(writes...)
	stranger := m.tokenWith("stranger", prefixRule(policy.Key, "other/", policy.AllowRead))
	partial := m.tokenWith("partial", prefixRule(policy.Key, "shop/", policy.AllowRead),
		prefixRule(policy.Key, "shop/c/", policy.Deny), prefixRule(policy.Key, "shop/d/40", policy.Deny))
	m.audit.take()

	lookup := func(r LookupRequest) func(policy.Principal) error {
		r.Query.Name = "shop/"
		return func(who policy.Principal) error {
			_, err := m.Lookups.Lookup(m.ctx, who, r)
			return err
		}
	}
	for name, list := range map[string]func(policy.Principal) error{
		"entries":  lookup(LookupRequest{Query: catalog.Query{Kind: catalog.QueryPairs}}),
		"keys":     lookup(LookupRequest{Query: catalog.Query{Kind: catalog.QueryKeys}}),
		"page":     lookup(LookupRequest{Query: catalog.Query{Kind: catalog.QueryPairs, Limit: 1000}}),
		"blocking": lookup(LookupRequest{Query: catalog.Query{Kind: catalog.QueryPairs}, MinIndex: 1, Wait: maxWait}),
		"transaction": func(who policy.Principal) error {
			_, err := m.Discover(m.ctx, who, []catalog.Op{{Verb: catalog.KVGetTree, Pair: &catalog.Pair{Key: "shop/"}}})
			return err
		},
	} {
		must(t, list(stranger))
		m.wantAudited()

		must(t, list(partial))
		if n := m.wantFound(name, all, readable); n > maxImpliedKeys+20 {
			t.Errorf("%s: got %d events, want summaries beyond %d", name, n, maxImpliedKeys)
		}
	}

	m.mustLook(catalog.Query{Kind: catalog.QueryPairs, Name: "shop/", From: all[5], Limit: 3})
	events := m.audit.take()
	if len(events) != 1 || !(audit.Filter{Text: `"shop/a/05" to "shop/a/08"`}).Match(events[0]) {
		t.Errorf("a page has the events %v, want its own range", events)
	}
}

func TestLimitedRangesAreAuditedAsReturned(t *testing.T) {
	t.Parallel()
	m := start(t, auditShop)
	var all []string
	for i := range 2 * firstChunk {
		all = append(all, fmt.Sprintf("shop/%02d", i))
		m.putLease(all[i], 0)
	}
	m.audit.take()
	whole := span("shop/", "shop0")

	_, err := m.Range(m.ctx, m.anon, RangeRequest{Space: mvcc.SpaceEtcd, Query: mvcc.Query{Span: whole, Limit: 2}})
	must(t, err)
	m.wantFound("range", all, all[:2])

	last := &mvcc.Query{Span: whole, Limit: 2, Order: mvcc.SortDescend}
	_, err = m.Txn(m.ctx, m.anon, &state.Txn{Space: mvcc.SpaceEtcd, Success: []state.Op{{Range: last}}}, false)
	must(t, err)
	m.wantFound("transaction", all, all[len(all)-2:])

	discard := func(mvcc.Page, bool) error { return nil }
	must(t, m.RangeStream(m.ctx, m.anon, RangeRequest{Space: mvcc.SpaceEtcd, Query: mvcc.Query{Span: whole}}, 0, discard))
	if n := m.wantFound("stream", all, all); n != 1 {
		t.Errorf("a stream has %d events, want 1", n)
	}
}
