package state

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// largeValue returns a value that is stored in a large row from LargeValueLevel on.
func largeValue(name string) []byte {
	return bytes.Repeat([]byte(name), storage.MaxInlineValue/len(name)+1)
}

func putLarge(key, name string) *Put {
	return &Put{Space: mvcc.SpaceEtcd, Key: []byte(key), Value: largeValue(name)}
}

// largeValueLog returns two parts of a log. The first part ends at the level before
// LargeValueLevel. The second part raises the level in the middle of an entry.
func largeValueLog(b *bench) (below, across []Entry) {
	entry := func(requests ...Request) Entry {
		var calls []Call
		for _, r := range requests {
			calls = append(calls, Call{Who: policy.NewSystem("test"), Request: r})
		}
		return b.encode(calls...)
	}
	for _, m := range threeMembers() {
		below = append(below, entry(&MemberPublish{ID: m.ID, FeatureLevel: LargeValueLevel}))
	}
	below = append(below,
		entry(&RaiseLevel{Level: LargeValueLevel - 1}),
		entry(putLarge("kept", "old 1"), putLarge("replaced", "old 2"), putLarge("touched", "old 3")),
	)
	return below, []Entry{
		entry(putLarge("a", "old 4")),
		entry(putLarge("b", "old 5"), &RaiseLevel{Level: LargeValueLevel}, putLarge("b", "new 1")),
		entry(putLarge("replaced", "new 2"), &Put{Space: mvcc.SpaceEtcd, Key: []byte("touched"), IgnoreValue: true}),
		entry(putLarge("b", "new 3"), putLarge("c", "new 4")),
		entry(&Delete{Space: mvcc.SpaceEtcd, Span: storage.KeySpan([]byte("c"))}, &Put{Space: mvcc.SpaceEtcd, Key: []byte("replaced")}),
	}
}

// mustApply applies entries as one batch. Every request must succeed.
func (b *bench) mustApply(entries ...Entry) {
	b.t.Helper()
	for _, batch := range b.apply(entries...).Batches {
		for _, result := range batch.Results {
			if result.Err != nil {
				b.t.Fatal(result.Err)
			}
		}
	}
}

// etcdRows returns the version rows and the log rows of SpaceEtcd, and the names of the values that
// are in large rows. A large row contains nothing but the value.
func (b *bench) etcdRows() (rows map[string]string, large []string) {
	b.t.Helper()
	it, err := b.engine.NewIter(storage.Span{Start: []byte{byte(mvcc.SpaceEtcd)}, End: []byte{byte(mvcc.SpaceEtcd) + 1}})
	if err != nil {
		b.t.Fatal(err)
	}
	rows = map[string]string{}
	for ok := it.First(); ok; ok = it.Next() {
		value := string(it.Value())
		if table := it.Key()[1]; table == 'd' || table == 'l' {
			rows[string(it.Key())] = value
		}
		if name := value[:min(5, len(value))]; len(name) == 5 && value == string(largeValue(name)) {
			large = append(large, name)
		}
	}
	if err := it.Close(); err != nil {
		b.t.Fatal(err)
	}
	slices.Sort(large)
	return rows, large
}

// engineFiles flushes the engine and returns the names of its files that contain part.
func (b *bench) engineFiles(part string) []string {
	b.t.Helper()
	if err := b.engine.Flush(); err != nil {
		b.t.Fatal(err)
	}
	names, err := b.fs.List("state")
	if err != nil {
		b.t.Fatal(err)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !strings.Contains(name, part) })
}

// TestLargeRowsIgnoreGrouping applies the entries around the raise in every possible grouping. In
// some groupings, the member also restarts after each group, which empties its caches.
func TestLargeRowsIgnoreGrouping(t *testing.T) {
	t.Parallel()
	first := newBench(t)
	below, across := largeValueLog(first)
	first.mustApply(append(slices.Clone(below), across...)...)
	want, large := first.etcdRows()
	if got := strings.Join(large, ", "); got != "new 1, new 2, new 3, new 4, old 3" {
		t.Fatalf("the large rows contain %s", got)
	}
	for cuts := range 1 << (len(across) - 1) {
		b := newBench(t)
		b.mustApply(below...)
		start := 0
		for i := range across {
			if cuts>>i&1 == 0 && i < len(across)-1 {
				continue
			}
			b.mustApply(across[start : i+1]...)
			if start = i + 1; cuts%3 == 0 {
				b.reopen()
			}
		}
		if got, _ := b.etcdRows(); !maps.Equal(got, want) || b.hash() != first.hash() {
			t.Errorf("the grouping %04b writes different rows", cuts)
		}
		b.close()
	}
}

// TestSnapshotWithLargeRows loads a snapshot into a fresh engine, which must use blob files although
// it never applies the raise.
func TestSnapshotWithLargeRows(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	below, across := largeValueLog(b)
	b.mustApply(append(below, across...)...)
	if len(b.engineFiles(".blob")) == 0 {
		t.Fatal("the source has no blob file")
	}
	c := b.copy()
	c.reopen()
	if len(c.engineFiles(".blob")) == 0 {
		t.Error("the copy has no blob file")
	}
	next := b.encode(Call{Who: policy.NewSystem("test"), Request: putLarge("b", "new 5")})
	b.mustApply(next)
	c.mustApply(next)
	want, _ := b.etcdRows()
	if got, large := c.etcdRows(); !maps.Equal(got, want) || len(large) != 6 || c.hash() != b.hash() {
		t.Errorf("the copy has different rows, of which %q are large", large)
	}
}

// TestNoLargeRowsBelowTheLevel checks that a downgrade remains possible until the level is raised,
// for a member that applies the log and for a member that loads a snapshot.
func TestNoLargeRowsBelowTheLevel(t *testing.T) {
	t.Parallel()
	const marker = "marker.format-version"
	b := newBench(t)
	format := fmt.Sprint(b.engineFiles(marker))
	if !strings.HasSuffix(format, ".021]") {
		t.Fatalf("a new engine has the format %s, but released versions write format 21", format)
	}
	below, across := largeValueLog(b)
	b.mustApply(below...)
	b.reopen()
	for name, member := range map[string]*bench{"log": b, "snapshot": b.copy()} {
		if err := member.engine.Compact(t.Context(), storage.Span{Start: []byte{0}}); err != nil {
			t.Fatal(err)
		}
		_, large := member.etcdRows()
		if blobs, now := member.engineFiles(".blob"), fmt.Sprint(member.engineFiles(marker)); len(large)+len(blobs) > 0 || now != format {
			t.Errorf("%s: found the large rows %q, the blob files %s and the format %s", name, large, blobs, now)
		}
		member.mustApply(across...)
		if fmt.Sprint(member.engineFiles(marker)) == format {
			t.Errorf("%s: the raise has not changed the format", name)
		}
	}
}
