package undo

import (
	"context"
	"errors"
	"reflect"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

func TestPlanSeparatesTheKeysByTheirQuotas(t *testing.T) {
	t.Parallel()
	j, _ := deletedKeys("a/1 a/q/1 a/q/2 a/q/r/1 a/z b/1", Selector{Key: "a/"}, Selector{Key: "b/"})
	j.DeleteCreated = true
	j.Oldest = 7
	now := store{"b/new": {Key: []byte("b/new")}}.source()
	j.Now = func(ctx context.Context, scope admintypes.UndoScope, after []byte) (admintypes.UndoPage, error) {
		page, err := now(ctx, scope, after)
		if string(scope.Prefix) == "a/" {
			page.Quotas = [][]byte{[]byte("a/q/"), []byte("a/q/r/"), []byte("a/unused/")}
		}
		return page, err
	}
	var requests []admintypes.UndoWrite
	j.Write = func(_ context.Context, w admintypes.UndoWrite) (admintypes.UndoResult, error) {
		requests = append(requests, w)
		return admintypes.UndoResult{}, nil
	}

	if _, err := j.Preview(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := j.Apply(t.Context()); err != nil {
		t.Fatal(err)
	}

	part := func(key string, keys int64, deletes bool) admintypes.UndoPart {
		return admintypes.UndoPart{Key: []byte(key), Delete: deletes, Keys: keys, Bytes: keys * mvcc.VersionBytes([]byte(key), 0)}
	}
	want := []admintypes.UndoPart{part("a/1", 2, false), part("a/q/1", 2, false), part("a/q/r/1", 1, false), part("b/1", 1, false), part("b/new", 1, true)}
	if first := requests[0]; len(first.Changes) > 0 || !reflect.DeepEqual(first.Plan, want) {
		t.Errorf("the first request is %+v, want only the plan %+v", first, want)
	}
	for i, w := range requests {
		if w.Revision != j.Oldest {
			t.Errorf("request %d keeps revision %d, want %d", i, w.Revision, j.Oldest)
		}
	}
}

func TestRefusedPlanWritesNothing(t *testing.T) {
	t.Parallel()
	errFull := errors.New("full")
	j, written := deletedKeys("a/1", Selector{Key: "a/"})
	write := j.Write
	j.Write = func(ctx context.Context, w admintypes.UndoWrite) (admintypes.UndoResult, error) {
		if len(w.Plan) > 0 {
			return admintypes.UndoResult{}, errFull
		}
		return write(ctx, w)
	}

	if _, err := j.Preview(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := j.Apply(t.Context()); !errors.Is(err, errFull) || len(*written) > 0 {
		t.Errorf("got the writes %q (%v), want only the refusal", *written, err)
	}
}
