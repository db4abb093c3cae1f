package mvcc

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/store/storage"
)

// export returns the versions of a model as a store keeps them: in the order of their revisions, and of the compacted ones only those
// that can be read, unless the compaction is still under way.
func (m *model) export(underWay bool) []Version {
	var out []Version
	for key, vs := range m.versions {
		for i, v := range vs {
			replaced := i < len(vs)-1 && vs[i+1].ModRevision <= m.compacted
			if underWay || v.ModRevision > m.compacted || !replaced && !v.deleted {
				e := Version{KV: v.KV, Sub: uint32(v.sub), Deleted: v.deleted}
				e.Key = []byte(key)
				out = append(out, e)
			}
		}
	}
	slices.SortFunc(out, func(a, b Version) int {
		return cmp.Or(cmp.Compare(a.ModRevision, b.ModRevision), cmp.Compare(a.Sub, b.Sub))
	})
	return out
}

func sourceOf(versions []Version) func(func(Version) error) error {
	return func(add func(Version) error) (err error) {
		for i := 0; i < len(versions) && err == nil; i++ {
			err = add(versions[i])
		}
		return err
	}
}

// sharedRows returns the rows that are equal on all members, which excludes the shape of the index.
func (x *instance) sharedRows(t *testing.T) (rows []string) {
	it, err := x.e.NewIter(storage.Span{})
	if err != nil {
		t.Fatal(err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		if it.Key()[1] != tableIndex && !isMetaKey(it.Key()) {
			rows = append(rows, fmt.Sprintf("%q=%q", it.Key(), it.Value()))
		}
	}
	if err := it.Close(); err != nil {
		t.Fatal(err)
	}
	m := x.s.meta
	m.root.children, m.root.height = 0, 0
	return append(rows, fmt.Sprintf("%+v", m))
}

// load fills a fresh space with what the model holds. AddAll receives the given percentage of the versions.
func (m *model) load(t *testing.T, limits indexLimits, underWay, large bool, sorted int) *instance {
	t.Helper()
	x := openInstance(t, vfs.NewMem(), limits)
	if large {
		if err := x.e.SeparateValues(); err != nil {
			t.Fatal(err)
		}
	}
	l, err := NewLoader(x.e, SpaceEtcd, m.compacted)
	if err != nil {
		t.Fatal(err)
	}
	l.s.limits = limits
	for _, lease := range m.leases {
		l.Lease(lease)
	}
	all := m.export(underWay)
	if l.sortBytes = 1 << 10; sorted > 0 {
		n := len(all) * sorted / 100
		var left int64
		for _, v := range all[:n] {
			left += int64(len(v.Key) + len(v.Value))
		}
		reports := 0
		if err := l.AddAll(t.Context(), sourceOf(all[:n]), func(size int64) { left, reports = left-size, reports+1 }); err != nil {
			t.Fatal(err)
		}
		if left != 0 || reports != 3*n {
			t.Errorf("%d progress reports omit %d bytes, want all bytes in three passes over %d versions", reports, left, n)
		}
		all = all[n:]
	}
	for i, v := range all {
		if err := l.Add(v); err != nil {
			t.Fatal(err)
		}
		if i%50 == 49 {
			if err := l.Flush(); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if x.s, err = OpenSpace(x.e, SpaceEtcd); err != nil {
		t.Fatal(err)
	}
	x.s.limits = limits
	return x
}

// TestLoader has a space go on elsewhere: what was filled with its versions is like the space that made them, then and later.
func TestLoader(t *testing.T) {
	t.Parallel()
	for seed := uint64(1); seed <= 12; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			c := &trial{t: t, r: rand.New(rand.NewPCG(seed, 5)), m: newModel(), wide: seed%2 == 0, keyN: 40 << (seed % 6), small: indexLimits{5, 5}}
			for i := range c.x {
				c.x[i] = openInstance(t, vfs.NewMem(), c.small)
				defer func() { c.x[i].close(t) }()
			}
			for range 60 {
				c.batch()
			}
			underWay := seed%3 == 0
			c.x[1].close(t)
			for _, large := range []bool{false, true} {
				single, sorted := c.m.load(t, c.small, underWay, large, 0), c.m.load(t, c.small, underWay, large, 100)
				if got, want := sorted.sharedRows(t), single.sharedRows(t); !slices.Equal(got, want) {
					t.Fatalf("AddAll writes\n%q, but Add writes\n%q", got, want)
				}
				single.close(t)
				sorted.close(t)
			}
			c.x[1], c.unrelated = c.m.load(t, c.small, underWay, false, []int{0, 30, 80, 100}[seed%4]), true
			first := max(c.m.compacted+1, 2)
			events, _, err := c.x[1].s.Events(c.x[1].e, storage.Span{}, first, c.m.rev, 0, 0)
			if got, want := showEvents(events), showEvents(c.m.events(storage.Span{}, first, c.m.rev)); err != nil || got != want {
				t.Fatalf("events since %d:\n%s, want\n%s (%v)", first, got, want, err)
			}
			if !underWay { // the events of the compact revision itself have lost what they replaced
				c.compactNow()
			}
			for range 60 {
				c.compareState()
				c.batch()
				c.background()
				if t.Failed() {
					return
				}
			}
			c.compareRemains()
		})
	}
}

// compactNow writes a key and compacts there, everywhere.
func (c *trial) compactNow() {
	if _, err := c.m.put([]byte("now"), nil, PutOptions{}); err != nil {
		c.t.Fatal(err)
	}
	if err := c.m.compact(c.m.end()); err != nil {
		c.t.Fatal(err)
	}
	for _, x := range c.x {
		x.b.Reset()
		w := x.s.NewWriter(x.e, x.b)
		w.Begin()
		_, err := w.Put([]byte("now"), nil, PutOptions{})
		err = errors.Join(err, w.Compact(w.End()))
		_, ferr := w.Finish()
		if err := errors.Join(err, ferr, x.e.Apply(x.b)); err != nil {
			c.t.Fatal(err)
		}
		x.s.Publish(w)
	}
}

// TestLoaderRefuses names what a store has lost.
func TestLoaderRefuses(t *testing.T) {
	t.Parallel()
	put := func(key string, create, mod, version int64, sub uint32) Version {
		return Version{Key: []byte(key), CreateRevision: create, ModRevision: mod, Version: version, Sub: sub}
	}
	gone := func(key string, mod int64, sub uint32) Version {
		return Version{Key: []byte(key), ModRevision: mod, Sub: sub, Deleted: true}
	}
	for name, c := range map[string]struct {
		compacted int64
		good      []Version
		bad       Version
	}{
		"the first revision is missing":    {-1, nil, put("a", 3, 3, 1, 0)},
		"a revision is missing":            {-1, []Version{put("a", 2, 2, 1, 0)}, put("a", 2, 4, 2, 0)},
		"one after the compaction is":      {9, []Version{put("a", 2, 5, 2, 0), put("b", 9, 9, 1, 1)}, put("c", 11, 11, 1, 0)},
		"a change within a revision is":    {-1, []Version{put("a", 2, 2, 1, 0)}, put("b", 2, 2, 1, 2)},
		"a revision begins in the middle":  {-1, []Version{put("a", 2, 2, 1, 0)}, put("b", 3, 3, 1, 1)},
		"it goes back":                     {9, []Version{put("a", 2, 5, 2, 0)}, put("b", 4, 4, 1, 0)},
		"the same twice":                   {9, []Version{put("a", 2, 5, 2, 0)}, put("a", 2, 5, 2, 0)},
		"a version is missing":             {-1, []Version{put("a", 2, 2, 1, 0)}, put("a", 2, 3, 3, 0)},
		"the creation is missing":          {9, nil, put("a", 3, 10, 2, 0)},
		"another creation":                 {-1, []Version{put("a", 2, 2, 1, 0)}, put("a", 3, 3, 1, 0)},
		"a deletion of nothing":            {-1, nil, gone("a", 2, 0)},
		"deleted twice":                    {-1, []Version{put("a", 2, 2, 1, 0), gone("a", 3, 0)}, gone("a", 4, 0)},
		"created after it was written":     {9, nil, put("a", 6, 5, 1, 0)},
		"a version without a number":       {9, nil, put("a", 5, 5, 0, 0)},
		"none of the compaction's is left": {9, nil, put("a", 12, 12, 1, 0)},
	} {
		x := openInstance(t, vfs.NewMem(), indexLimits{4, 4})
		l, err := NewLoader(x.e, SpaceEtcd, c.compacted)
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range c.good {
			if err := l.Add(v); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		if err := l.Add(c.bad); !errors.Is(err, ErrHistory) {
			t.Errorf("%s: %v", name, err)
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
		if _, err := NewLoader(x.e, SpaceEtcd, -1); len(c.good) > 0 && err == nil {
			t.Error("a space with keys is filled again")
		}
		x.close(t)

		x = openInstance(t, vfs.NewMem(), indexLimits{4, 4})
		if l, err = NewLoader(x.e, SpaceEtcd, c.compacted); err != nil {
			t.Fatal(err)
		}
		if err := l.AddAll(t.Context(), sourceOf(append(c.good, c.bad)), func(int64) {}); !errors.Is(err, ErrHistory) {
			t.Errorf("%s: AddAll returns %v", name, err)
		}
		if err := l.Abandon(); err != nil {
			t.Error(err)
		}
		x.close(t)
	}
}
