package overview

import (
	"slices"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
)

func minute(n uint64) time.Time { return time.Date(2026, 1, 1, 0, int(n), 0, 0, time.UTC) }

// listedRange returns a range of a log that gains one entry per minute.
func listedRange(from, until uint64) backuptypes.Range {
	return backuptypes.Range{From: minute(from), Until: minute(until), FromIndex: from, UntilIndex: until, Code: "a"}
}

func TestAnswer(t *testing.T) {
	t.Parallel()
	plan := &backuptypes.Listing{Destination: "/b c", Current: "new", Clusters: []backuptypes.ListedCluster{
		{ID: "old", Histories: []backuptypes.ListedHistory{{ID: 1, Ranges: []backuptypes.Range{listedRange(2, 4)}}, {ID: 2, Ranges: []backuptypes.Range{listedRange(5, 12)}}}},
		{ID: "new", Histories: []backuptypes.ListedHistory{{
			ID: 1, Ranges: []backuptypes.Range{listedRange(10, 20), listedRange(30, 40)}, Gaps: []backuptypes.Gap{{FromIndex: 20, UntilIndex: 30}},
		}}},
	}}
	progress := func(history backuptypes.History, index uint64) *backuptypes.Progress {
		base := backupfile.Name{Kind: backupfile.KindState, Cluster: 1, Index: 30, Time: minute(30), History: history}
		return &backuptypes.Progress{Base: base.String(), Index: index, Covered: minute(50)}
	}
	command := func(at, source string) string {
		return "holdfast restore '/b c' --at 2026-01-01T00:" + at + ":00Z --cluster " + source + " --data-dir restored.data"
	}
	for _, c := range []struct {
		name          string
		progress      *backuptypes.Progress
		at            uint64
		reason        string
		before, after uint64
		commands      []string
	}{
		{name: "too early", at: 1, reason: "early", after: 2},
		{name: "in a gap", at: 25, reason: "gap", before: 20, after: 30},
		{name: "in the future", at: 70, reason: "future", before: 40},
		{name: "without a leader", at: 45, reason: "late", before: 40},
		{name: "the newest file is missing", progress: progress(1, 41), at: 45, reason: "late", before: 40},
		{name: "the leader writes another history", progress: progress(2, 40), at: 45, reason: "late", before: 40},
		{name: "after the leader's last check", progress: progress(1, 40), at: 51, reason: "pending", before: 50},
		{name: "idle", progress: progress(1, 40), at: 45, commands: []string{command("40", "new")}},
		{name: "two clusters", at: 11, commands: []string{command("11", "new"), command("11", "old --history 00000000000002")}},
	} {
		a := newListing(plan, backuptypes.Status{Schedule: &backuptypes.ScheduleView{}, Progress: c.progress}).answer(minute(c.at), minute(60))
		var commands []string
		for _, w := range a.Ways {
			commands = append(commands, w.Command)
		}
		if a.Reason != c.reason || !slices.Equal(commands, c.commands) {
			t.Errorf("%s: got %q and %q, want %q and %q", c.name, a.Reason, commands, c.reason, c.commands)
		}
		if c.reason != "" && (uint64(a.Before.Minute()) != c.before || uint64(a.After.Minute()) != c.after) {
			t.Errorf("%s: the nearest times are %v and %v, want minutes %d and %d", c.name, a.Before, a.After, c.before, c.after)
		}
	}
}

func TestCommandNamesTheStoredEndpoint(t *testing.T) {
	t.Parallel()
	plan := &backuptypes.Listing{Destination: "s3://b/p", Current: "c", Clusters: []backuptypes.ListedCluster{
		{ID: "c", Histories: []backuptypes.ListedHistory{{ID: 1, Ranges: []backuptypes.Range{listedRange(2, 4)}}}},
	}}
	status := backuptypes.Status{Schedule: &backuptypes.ScheduleView{To: "s3://b/p", Resolved: "s3://b/p?endpoint=https://s3.example"}}
	const want = "holdfast restore 's3://b/p?endpoint=https://s3.example' --at 2026-01-01T00:03:00Z --data-dir restored.data"
	if got := newListing(plan, status).answer(minute(3), minute(60)).Ways[0].Command; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestCommandChoosesACompetingHistory(t *testing.T) {
	t.Parallel()
	plan := &backuptypes.Listing{Destination: "/b", Current: "c", Clusters: []backuptypes.ListedCluster{
		{ID: "c", Histories: []backuptypes.ListedHistory{{ID: 1, Competing: true, Ranges: []backuptypes.Range{listedRange(2, 4)}}}},
	}}
	got := newListing(plan, backuptypes.Status{}).answer(minute(3), minute(60)).Ways[0].Command
	if !strings.Contains(got, "--history 00000000000001") {
		t.Errorf("got %s, want the history, without which the command refuses", got)
	}
}

func TestAnswerAdmitsUnopenedFiles(t *testing.T) {
	t.Parallel()
	r := listedRange(0, 30)
	r.Full = []backuptypes.ListedFile{{Time: minute(0)}, {Time: minute(20)}}
	plan := &backuptypes.Listing{Current: "c", Unopened: minute(10), Clusters: []backuptypes.ListedCluster{
		{ID: "c", Histories: []backuptypes.ListedHistory{{ID: 1, Ranges: []backuptypes.Range{r}}}},
	}}
	for at, want := range map[uint64]bool{5: true, 15: true, 25: false} {
		if got := newListing(plan, backuptypes.Status{}).answer(minute(at), minute(60)).Ways[0].Unopened; got != want {
			t.Errorf("minute %d: the restore reads unopened files: got %t, want %t", at, got, want)
		}
	}
}

func TestCommandNamesEveryRecoveryCode(t *testing.T) {
	t.Parallel()
	history := func(id backuptypes.History, from uint64, codes ...string) backuptypes.ListedHistory {
		h := backuptypes.ListedHistory{ID: id}
		for i, code := range codes {
			r := listedRange(from+uint64(3*i), from+uint64(3*i)+2)
			r.Code = code
			h.Ranges = append(h.Ranges, r)
		}
		return h
	}
	plan := &backuptypes.Listing{Destination: "/b", Current: "new", Clusters: []backuptypes.ListedCluster{
		{ID: "old", Later: []string{"new"}, Histories: []backuptypes.ListedHistory{history(1, 0, "a", "b"), history(2, 10, "c")}},
		{ID: "new", Histories: []backuptypes.ListedHistory{history(3, 20, "d")}},
		{ID: "unrelated", Histories: []backuptypes.ListedHistory{history(1, 30, "x")}},
		{ID: "recipients", Histories: []backuptypes.ListedHistory{history(1, 40, "", "y")}},
	}}
	plan.Manual = []backuptypes.ListedFile{{Cluster: "old", Time: minute(15), Code: "manual"}, {Cluster: "new", Time: minute(21), Code: "covered"}}
	l := newListing(plan, backuptypes.Status{Recovery: backuptypes.RecoveryStatus{Code: "active"}})

	for at, want := range map[uint64]string{
		1:  "a b c manual d active",
		4:  "b c manual d active",
		11: "c manual d active",
		21: "d active",
		31: "", // The command asks for a single code.
		41: "identity.txt y",
	} {
		w := l.answer(minute(at), minute(60)).Ways[0]
		for _, command := range []string{w.Command, w.Drill} {
			var files []string
			words := strings.Fields(command)
			for i, word := range words {
				if word == "--code-file" || word == "--identity" {
					files = append(files, strings.TrimSuffix(words[i+1], ".code"))
				}
			}
			if got := strings.Join(files, " "); got != want {
				t.Errorf("minute %d: %s has the keys %q, want %q", at, command, got, want)
			}
		}
	}
}

func TestTicksAcrossDaylightSavingTime(t *testing.T) {
	t.Parallel()
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	from := time.Date(2026, 10, 24, 15, 10, 0, 0, berlin)
	for span, want := range map[time.Duration][]string{
		30 * time.Hour:      {"18:00", "Oct 25", "06:00", "12:00"},
		14 * 24 * time.Hour: {"Oct 27", "Oct 30", "Nov 2", "Nov 5"},
	} {
		line := timeline{from: from, until: from.Add(span)}
		line.addTicks(berlin)
		var got []string
		for _, tick := range line.Ticks {
			got = append(got, tick.Label)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%v: got %q, want %q", span, got, want)
		}
	}
}
