package audit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"
)

// searchable returns a log of many files, some of them empty, and its events, newest first.
func searchable(t *testing.T) (*fixture, *Record, []Event) {
	f := newFixture(t)
	small := func(o *Options) { o.SegmentBytes = 2 << 10 }
	r := f.open(t, small)
	for i := range 200 {
		e := Event{Time: f.now.Add(time.Duration(i) * time.Second), Action: "user add", Who: fmt.Sprint("u", i%7), Subject: fmt.Sprint("Role ", i), Outcome: Asked}
		if i%5 != 4 {
			r.Note(e) // shares a frame with its neighbors
		} else if err := r.Commit(e); err != nil {
			t.Fatal(err)
		}
		if i == 99 || i == 199 {
			for range 2 {
				if err := r.Close(); err != nil {
					t.Fatal(err)
				}
				r = f.open(t, small)
			}
		}
	}
	t.Cleanup(func() { r.Close() })
	all, _ := f.read(t)
	slices.Reverse(all)
	return f, r, all
}

func TestSearchAgreesWithRead(t *testing.T) {
	t.Parallel()
	f, r, all := searchable(t)
	for _, q := range []Query{
		{}, {After: 150}, {After: 200}, {Before: 1}, {After: 41, Before: 43}, {Before: 1000},
		{Actor: "u3"}, {Text: "role 1", After: 12}, {Outcome: Refused},
		{Since: f.now.Add(30 * time.Second), Until: f.now.Add(120 * time.Second)},
	} {
		want := slices.DeleteFunc(slices.Clone(all), func(e Event) bool {
			return !q.Match(e) || e.Seq <= q.After || q.Before != 0 && e.Seq >= q.Before
		})
		for _, budget := range []int{1, 17, 1000} {
			var got []Event
			page := q
			for page.Limit = 9; ; {
				found, err := r.Search(t.Context(), page, budget)
				if err != nil || len(found.Events) > min(page.Limit, budget) {
					t.Fatalf("%+v: %d events, %v", page, len(found.Events), err)
				}
				if got, page.Before = append(got, found.Events...), found.Next; found.Next == 0 {
					break
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("%+v with a budget of %d: got %d events, want %d", q, budget, len(got), len(want))
			}
		}
	}
}

func TestSearchAndMissingFiles(t *testing.T) {
	t.Parallel()
	f, r, _ := searchable(t)
	if err := f.fs.Remove(r.path(1)); err != nil {
		t.Fatal(err)
	}
	if found, err := r.Search(t.Context(), Query{Limit: 1000}, 1000); err != nil || found.Next != 0 || len(found.Events) >= 200 {
		t.Errorf("after rotation: %d events, next %d, %v", len(found.Events), found.Next, err)
	}
	if err := f.fs.Remove(r.path(3)); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Search(t.Context(), Query{Limit: 1000}, 1000); err == nil {
		t.Error("a file is missing from the middle, but the search succeeded")
	}
	if found, err := r.Search(t.Context(), Query{Limit: 5}, 1000); err != nil || len(found.Events) != 5 {
		t.Errorf("the newest page depends on old files: %d events, %v", len(found.Events), err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := r.Search(ctx, Query{Limit: 5}, 1000); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled search: %v", err)
	}
}

func TestSearchFindsRangesThatContainAKey(t *testing.T) {
	t.Parallel()
	for subject, want := range map[string]bool{
		`"/" to "0" at revision 7`: true, `"" to ""`: true, `"/a\"" to "/t"`: true, `2 more keys from "/a" through "/z"`: true,
		`"/a" to "/b"`: false, `"/t" to ""`: false, `"/" at revision 7`: false,
	} {
		if got := (Filter{Text: "/shop/"}).Match(Event{Subject: subject}); got != want {
			t.Errorf("a search for /shop/ in %s returns %v, want %v", subject, got, want)
		}
	}
}

func TestFilter(t *testing.T) {
	t.Parallel()
	at := time.Unix(100, 0)
	e := Event{Time: at, Action: "user add", Who: "ann", User: "root", Token: "t1", Subject: "user Bob", Outcome: "permission denied"}
	for f, want := range map[Filter]bool{
		{}: true, {Actor: "ann"}: true, {Actor: "root"}: true, {Actor: "t1"}: true, {Actor: "an"}: false,
		{Action: "user"}: true, {Action: "add"}: true, {Action: "dd"}: false, {Outcome: Refused}: true, {Outcome: Asked}: false,
		{Text: "bOB"}: true, {Text: "denied"}: true, {Text: "eve"}: false, {Actor: "ann", Text: "eve"}: false,
		{Actor: "ann "}: true, {Action: " user  add "}: true, {Text: "bob "}: true, {Actor: " "}: true,
		{Since: at}: true, {Since: at.Add(1)}: false, {Until: at}: false, {Until: at.Add(1)}: true,
	} {
		if f.Match(e) != want {
			t.Errorf("%+v: want %v", f, want)
		}
	}
}
