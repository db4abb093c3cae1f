package state

import (
	"math/rand/v2"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const markEpoch = 1_800_000_000_000

func newMarkingBench(t *testing.T) *bench {
	b := newBench(t)
	b.time = markEpoch
	for _, m := range b.machine.Members() {
		b.must(&MemberPublish{ID: m.ID, FeatureLevel: MaxLevel})
	}
	b.must(&RaiseLevel{Level: MarkLevel})
	return b
}

// putAt returns an entry with the given time that creates a revision.
func (b *bench) putAt(time int64) Entry {
	b.time = time - 1
	return b.encode(Call{Who: policy.NewSystem("test"), Request: &Put{Space: mvcc.SpaceEtcd, Key: []byte("k")}})
}

func (b *bench) revisionsAround(time int64) (before, after Moment) {
	b.t.Helper()
	s, err := b.machine.NewSnapshot()
	if err != nil {
		b.t.Fatal(err)
	}
	defer s.Close()

	before, after, err = s.RevisionsAround(mvcc.SpaceEtcd, time)
	if err != nil {
		b.t.Fatal(err)
	}
	return before, after
}

func (b *bench) wantRevisionAt(time, revision, known int64) {
	b.t.Helper()
	if got, _ := b.revisionsAround(time); got != (Moment{revision, known}) {
		b.t.Errorf("before %d: got %+v, want revision %d at %d", time, got, revision, known)
	}
}

func TestMarksEncloseATimeAndDoNotDependOnBatching(t *testing.T) {
	t.Parallel()
	b, other := newMarkingBench(t), newMarkingBench(t)
	random := rand.New(rand.NewPCG(1, 2))
	now := int64(markEpoch + markSecond)
	var times []int64
	var entries []Entry
	for i := range 9000 { // about five days, of which the last hours are busy
		if now += 1 + random.Int64N(1500); i < 1000 && i%4 == 0 {
			now += random.Int64N(markHour)
		}
		times, entries = append(times, now), append(entries, b.putAt(now))
	}
	b.apply(entries...)
	for rest := entries; len(rest) > 0; {
		n := min(len(rest), 1+random.IntN(50))
		other.apply(rest[:n]...)
		if rest = rest[n:]; n == 1 {
			other.reopen()
		}
	}
	if b.hash() != other.hash() {
		t.Error("the states differ, want the same marks however the entries are grouped")
	}
	revisionAt := func(time int64) int64 {
		entries, _ := slices.BinarySearch(times, time+1)
		return int64(1 + entries)
	}
	for range 200 {
		time := times[random.IntN(len(times))] + random.Int64N(2000)
		before, after := b.revisionsAround(time)
		precision := int64(markHour)
		if age := now - time; age <= markHour {
			precision = markSecond
		} else if age < 47*markHour {
			precision = markMinute
		}
		if before.Time > time || after.Time < time || after.Time-before.Time > precision {
			t.Fatalf("around %d: got %+v and %+v, want moments that enclose it within %d ms", time, before, after, precision)
		}
		if before.Revision != revisionAt(before.Time) || after.Revision != revisionAt(after.Time) {
			t.Fatalf("around %d: got %+v and %+v, want the revisions %d and %d", time, before, after, revisionAt(before.Time), revisionAt(after.Time))
		}
	}
	b.wantRevisionAt(markEpoch-1, 0, 0) // before the feature level
	b.wantRevisionAt(now+100*markHour, 9001, now+100*markHour)
}

func TestMarksContinueAfterAClockWasAhead(t *testing.T) {
	t.Parallel()
	b := newMarkingBench(t)
	const start = markEpoch + markMinute
	b.apply(b.putAt(start), b.putAt(start+1000*markHour+5000), b.putAt(start+10_000), b.putAt(start+20_000))
	b.wantRevisionAt(start+5000, 2, start) // the time of revision 3 is unknown
	if _, after := b.revisionsAround(start + 5000); after.Revision < 3 {
		t.Errorf("got %+v as the later moment, want it to include revision 3", after)
	}
	b.wantRevisionAt(start+15_000, 4, start+15_000)
	b.wantRevisionAt(start+25_000, 5, start+25_000)
}

func TestMarksOfARestoredClusterBeginWithItsFirstEntry(t *testing.T) {
	t.Parallel()
	b := newMarkingBench(t)
	const start = markEpoch + markMinute
	b.apply(b.putAt(start))
	if err := NewCluster(b.engine, 78, threeMembers()[0], func(revision int64) int64 { return revision + 100 }); err != nil {
		t.Fatal(err)
	}
	b.reopen()
	b.wantRevisionAt(start+5000, 0, 0)
	b.apply(b.putAt(start+10_000), b.putAt(start+20_000))
	b.wantRevisionAt(start-5000, 0, 0)
	b.wantRevisionAt(start+5000, 0, 0)
	b.wantRevisionAt(start+15_000, 103, start+15_000)
}
