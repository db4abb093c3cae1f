package undo

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// store is the model of a keyspace.
type store map[string]admintypes.UndoKey

func randomStore(random *rand.Rand) store {
	s := store{}
	for range random.IntN(40) {
		key := fmt.Sprintf("%b", random.IntN(48))
		s[key] = admintypes.UndoKey{
			Key: []byte(key), Value: fmt.Append(nil, random.IntN(2)), Flags: random.Uint64N(2), Modified: 1 + random.Int64N(10), Leased: random.IntN(6) == 0,
		}
	}
	return s
}

// source returns a copy of s in pages of three keys.
func (s store) source() Source {
	s = maps.Clone(s)
	return func(_ context.Context, scope admintypes.UndoScope, after []byte) (page admintypes.UndoPage, _ error) {
		for _, key := range slices.Sorted(maps.Keys(s)) {
			inScope := key == string(scope.Prefix) || !scope.Exact && strings.HasPrefix(key, string(scope.Prefix))
			if inScope && key > string(after) {
				page.Keys = append(page.Keys, s[key])
			}
		}
		return admintypes.UndoPage{Keys: page.Keys[:min(3, len(page.Keys))], More: len(page.Keys) > 3}, nil
	}
}

func (s store) write(_ context.Context, w admintypes.UndoWrite) (r admintypes.UndoResult, _ error) {
	for _, c := range w.Changes {
		if s[string(c.Key)].Modified != c.Modified {
			return r, errors.New("a change has the wrong revision")
		}
		if delete(s, string(c.Key)); !c.Delete {
			s[string(c.Key)] = admintypes.UndoKey{Key: c.Key, Value: c.Value, Flags: c.Flags, Modified: 1}
		}
	}
	return admintypes.UndoResult{Restored: int64(len(w.Changes))}, nil
}

// expected returns the store after j, and the number of keys that differ from now.
func expected(j *Job, then, now store) (want store, writes int64) {
	want = maps.Clone(now)
	for n := range 48 {
		key := fmt.Sprintf("%b", n)
		old, existed := then[key]
		current, exists := now[key]
		selected := slices.ContainsFunc(j.Selectors, func(s Selector) bool { return key == s.Key || !s.Exact && strings.HasPrefix(key, s.Key) })
		protected := old.Leased || current.Leased || current.Modified > j.Since
		differs := string(old.Value) != string(current.Value) || old.Flags != current.Flags
		switch {
		case !selected || protected || !differs:
		case existed && (!exists || j.RevertChanged):
			old.Modified = 1
			want[key] = old
			writes++
		case !existed && j.DeleteCreated:
			delete(want, key)
			writes++
		}
	}
	return want, writes
}

func TestUndoAgreesWithAModel(t *testing.T) {
	t.Parallel()
	for seed := range uint64(500) {
		random := rand.New(rand.NewPCG(seed, 0))
		then, now := randomStore(random), randomStore(random)
		j := &Job{
			Then: then.source(), Now: now.source(), Write: now.write, Progress: func(int64) {},
			Since: 8, PartialNames: true, RevertChanged: random.IntN(2) == 0, DeleteCreated: random.IntN(2) == 0,
		}
		for range 1 + random.IntN(3) {
			key := []string{"", "0", "1", "10", "101", "11", "110"}[random.IntN(7)]
			j.Selectors = append(j.Selectors, Selector{Key: key, Exact: key != "" && random.IntN(3) == 0})
		}
		want, writes := expected(j, then, now)
		if plan, err := j.Preview(t.Context()); err != nil || plan.Writes != writes {
			t.Fatalf("seed %d: the preview has %d writes (%v), want %d", seed, plan.Writes, err, writes)
		}
		if done, err := j.Apply(t.Context()); err != nil || done.Restored != writes || !reflect.DeepEqual(now, want) {
			t.Fatalf("seed %d: got %v after %d writes (%v), want %v after %d", seed, now, done.Restored, err, want, writes)
		}
		j.Now = now.source()
		if plan, err := j.Preview(t.Context()); err != nil || plan.Writes != 0 {
			t.Fatalf("seed %d: a second undo has %d writes (%v), want none", seed, plan.Writes, err)
		}
	}
}

func TestRequestsStayWithinTheLimits(t *testing.T) {
	t.Parallel()
	var page admintypes.UndoPage
	for i := range 1200 {
		size := map[int]int{600: 1536 << 10, 601: 1536 << 10, 602: admintypes.MaxUndoBytes}[i]
		page.Keys = append(page.Keys, admintypes.UndoKey{Key: fmt.Appendf(nil, "%04d", i), Value: make([]byte, size)})
	}
	var sizes []int
	j := &Job{
		Selectors: []Selector{{}}, Now: store{}.source(), Progress: func(int64) {},
		Then: func(context.Context, admintypes.UndoScope, []byte) (admintypes.UndoPage, error) { return page, nil },
		Write: func(_ context.Context, w admintypes.UndoWrite) (admintypes.UndoResult, error) {
			sizes = append(sizes, len(w.Changes))
			return admintypes.UndoResult{}, nil
		},
	}
	done, err := j.Apply(t.Context())
	if want := []int{512, 88, 1, 1, 512, 85}; err != nil || done.TooLarge != 1 || !slices.Equal(sizes, want) {
		t.Errorf("got requests with %v changes and %+v (%v), want %v and one value that is too large", sizes, done, err, want)
	}
}
