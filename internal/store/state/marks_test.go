package state

import (
	"math/rand/v2"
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

func (b *bench) revisionAt(time int64) (revision, known int64) {
	b.t.Helper()
	s, err := b.machine.NewSnapshot()
	if err != nil {
		b.t.Fatal(err)
	}
	defer s.Close()
	if revision, known, err = s.RevisionAt(mvcc.SpaceEtcd, time); err != nil {
		b.t.Fatal(err)
	}
	return revision, known
}

func (b *bench) wantRevisionAt(time, revision, known int64) {
	b.t.Helper()
	if got, at := b.revisionAt(time); got != revision || at != known {
		b.t.Errorf("RevisionAt(%d) = revision %d at %d, want revision %d at %d", time, got, at, revision, known)
	}
}

func TestMarksRoundDownAndDoNotDependOnBatching(t *testing.T) {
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
	for range 200 {
		time := times[random.IntN(len(times))] + random.Int64N(2000)
		revision, known := b.revisionAt(time)
		want := int64(1)
		for int(want) <= len(times) && times[want-1] <= known {
			want++
		}
		precision := int64(markHour)
		if age := now - time; age <= markHour {
			precision = markSecond
		} else if age < 47*markHour {
			precision = markMinute
		}
		if revision != want || known > time || time-known > precision {
			t.Fatalf("RevisionAt(%d) = revision %d at %d, want revision %d, at most %d ms earlier", time, revision, known, want, precision)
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
