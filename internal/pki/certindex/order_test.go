package certindex

import (
	"crypto/rand"
	"maps"
	mathrand "math/rand/v2"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// TestExpiryOrder compares orders of several blocks with a sorted slice.
func TestExpiryOrder(t *testing.T) {
	t.Parallel()
	random, issuer := mathrand.New(mathrand.NewPCG(1, 2)), &issuerIndex{}
	orders, in := []*expiryOrder{{}, {}, {}}, map[*indexEntry]*expiryOrder{}
	for range 8 * maxBlock {
		e := &indexEntry{issuer: issuer, serial: rand.Text(), notAfter: random.Int64N(1000)}
		in[e] = orders[random.IntN(2)]
		in[e].insert(e)
	}
	for e, o := range in {
		if e.notAfter > 200 && e.notAfter < 600 {
			o.remove(e)
			delete(in, e)
		}
	}
	for range 50 {
		from := position{notAfter: random.Int64N(1100) - 50}
		to := position{notAfter: from.notAfter + random.Int64N(1100)}
		want := slices.SortedFunc(maps.Keys(in), func(a, b *indexEntry) int { return a.position().compare(b.position()) })
		want = slices.DeleteFunc(want, func(e *indexEntry) bool { return e.notAfter < from.notAfter || e.notAfter >= to.notAfter })
		up, down := slices.Collect(mergeOrders(orders, from, to, 1)), slices.Collect(mergeOrders(orders, from, to, -1))
		slices.Reverse(down)
		if n := orders[0].count(from, to) + orders[1].count(from, to) + orders[2].count(from, to); n != len(want) || !slices.Equal(up, want) || !slices.Equal(down, want) {
			t.Fatalf("%v to %v: counted %d, ascending %d, descending %d, want %d", from, to, n, len(up), len(down), len(want))
		}
	}
}

// FuzzCursor checks that no cursor widens a window.
func FuzzCursor(f *testing.F) {
	for _, seed := range []string{"", "1.2.3", "-9223372036854775808..", "9223372036854775807.ff.aa", "x.y"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, cursor string) {
		fuzztest.Limit(t, len(cursor))
		for _, name := range pkitypes.Windows() {
			whole := windowOf(name, time.Unix(1e9, 0))
			if w := whole; w.resume(cursor) == nil && (w.from.compare(whole.from) < 0 || w.to.compare(whole.to) > 0) {
				t.Errorf("%q widens %s", cursor, name)
			}
		}
	})
}
