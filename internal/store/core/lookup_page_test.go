package core

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/state"
)

func namesIn(a *Answer) []string {
	names := slices.Clone(a.Keys)
	for _, p := range a.Pairs {
		names = append(names, p.Key)
	}
	return names
}

// TestPagesEqualTheListing also shows that no cursor is a hidden key, because each cursor is the
// next entry of the caller's own listing.
func TestPagesEqualTheListing(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	ops := []catalog.Op{kvSet("a", ""), kvSet("a/", ""), kvSet("a0", ""), kvSet("hidden", ""), kvSet("\xff/\xff", ""), kvSet("\xff\xff", "")}
	for i := range 30 {
		ops = append(ops, kvSet(fmt.Sprint("a/x/", i), ""), kvSet(fmt.Sprint("b/", i), ""), kvSet(fmt.Sprint("hidden/", i), ""))
	}
	m.discover(ops...)
	limited := m.tokenWith("t", prefixRule(policy.Key, "a", policy.AllowRead), prefixRule(policy.Key, "b/9", policy.AllowRead), prefixRule(policy.Key, "\xff", policy.AllowRead))
	look := func(who policy.Principal, q catalog.Query) Answer {
		found, err := m.Lookups.Lookup(m.ctx, who, LookupRequest{Query: q})
		must(t, err)
		return found
	}
	for _, who := range []policy.Principal{m.presenting(""), limited, m.anon} {
		for _, whole := range []catalog.Query{
			{Kind: catalog.QueryPairs}, {Kind: catalog.QueryKeys}, {Kind: catalog.QueryKeys, Separator: "/"},
			{Kind: catalog.QueryKeys, Separator: "\xff"}, {Kind: catalog.QueryKeys, Name: "a/", Separator: "/"},
		} {
			for _, limit := range []int{1, 7, 200} {
				all, q := look(who, whole), whole
				var got []string
				for q.Limit = limit; ; {
					page, earlier := look(who, q), look(who, whole) // earlier is the answer of an earlier release
					if n := len(namesIn(&page)); n > limit+1 {
						t.Fatalf("%+v: read %d entries", q, n)
					}
					next := page.CutPage(q)
					if earlier.CutPage(q) != next || !slices.Equal(namesIn(&earlier), namesIn(&page)) {
						t.Fatalf("%+v: got %q, and %q from a complete listing", q, namesIn(&page), namesIn(&earlier))
					}
					if got, q.From = append(got, namesIn(&page)...), next; next == "" {
						break
					}
				}
				if !slices.Equal(got, namesIn(&all)) {
					t.Errorf("%+v: got %q, want %q", q, got, namesIn(&all))
				}
			}
		}
	}
	for _, from := range []string{"", "hidden", "i"} {
		if !look(limited, catalog.Query{Kind: catalog.QueryKeys, Limit: 1, From: from}).Filtered {
			t.Errorf("the page from %q reveals that it skipped no hidden key", from)
		}
	}
	_, err := m.Lookups.Lookup(m.ctx, limited, LookupRequest{Query: catalog.Query{Kind: catalog.QueryKeys, Name: "a", Limit: 1}, ListPolicy: true})
	want(t, err, state.ErrPermissionDenied)
}

func TestPageEndsAtItsSizeAndBlocks(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	var index uint64
	for i := range 10 {
		index = m.discover(kvSet(fmt.Sprint("k", i), strings.Repeat("v", 512<<10)))
	}
	q := catalog.Query{Kind: catalog.QueryPairs, Name: "k", Limit: 100}
	result := m.blocked(m.ctx, m.anon, LookupRequest{Query: q, MinIndex: index, Wait: time.Hour})
	m.discover(kvDelete("k0"))
	page, err := result()
	must(t, err)
	if next := page.CutPage(q); len(page.Pairs) != 8 || next != "k9" || page.Index <= index {
		t.Errorf("got %d entries before %q at index %d", len(page.Pairs), next, page.Index)
	}
}
