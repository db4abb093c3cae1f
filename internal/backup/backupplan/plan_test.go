package backupplan

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

func at(minute int) time.Time { return time.Date(2026, 12, 22, 0, minute, 0, 0, time.UTC) }

// planOf builds a plan from words such as "F10@0", a full backup at index 10 in minute 0, and
// "10-12@1", an incremental backup. "|" starts the next history and "!" marks an empty file. The
// revision after each entry is its index.
func planOf(t *testing.T, files string) *Plan {
	t.Helper()
	var list []blobstore.Object
	history := backuptypes.History(1)
	for _, word := range strings.Fields(files) {
		if word == "|" {
			history++
			continue
		}
		n, size, minute := backupfile.Name{Kind: backupfile.KindState, Cluster: 1, History: history}, int64(1), 0
		word, empty := strings.CutSuffix(word, "!")
		word, cold := strings.CutSuffix(word, "*") // archived
		if empty {
			size = 0
		}
		if _, err := fmt.Sscanf(word, "F%d@%d", &n.Index, &minute); err != nil {
			n.Kind = backupfile.KindLog
			if _, err := fmt.Sscanf(word, "%d-%d@%d", &n.From, &n.Index, &minute); err != nil {
				t.Fatalf("%q: %v", word, err)
			}
		}
		n.Time = at(minute)
		list = append(list, blobstore.Object{Name: n.String(), Bytes: size, Cold: cold})
	}
	p := New(list)
	for _, f := range p.withoutHeader(1) {
		if f.cold {
			f.Problem = blobstore.ErrArchived
			continue
		}
		f.Header = &backupfile.Info{Revision: int64(f.Index)}
	}
	return p
}

func TestSpansAndGaps(t *testing.T) {
	t.Parallel()
	for files, want := range map[string]string{
		"F10@0":                                   "10-10",
		"2-8@0 8-12@2 F10@1 12-20@3":              "10-20",
		"F10@0 10-11@1 10-14@2 12-13@2 13-20@3":   "10-20",
		"F10@0 10-12@1 F12@2 12-20@3":             "10-20",
		"F10@0 10-12@1 14-20@3":                   "10-12 gap 12-20",
		"F10@0 10-12@1 12-14@2! 14-20@3":          "10-12 gap 12-20",
		"F10@0 10-12@1 12-14@2!":                  "10-12 gap 12-14",
		"F10@0 10-12@1 14-20@3 F20@4 20-21@5":     "10-12 20-21 gap 12-20",
		"F10@0 10-12@1 F12@2! 12-20@3":            "10-20",
		"F10@0! 10-12@1":                          "gap 10-12",
		"F10@0 10-12@1 F30@2 28-31@3 F40@4 F40@5": "10-12 30-31 40-40 gap 12-30 gap 31-40",
	} {
		h := planOf(t, files).Clusters[0].Newest()
		var got []string
		for _, s := range h.Spans() {
			got = append(got, fmt.Sprintf("%d-%d", s.Full[0].Index, s.End.Index))
		}
		for _, g := range h.Gaps() {
			got = append(got, fmt.Sprintf("gap %d-%d", g.FromIndex, g.UntilIndex))
		}
		if got := strings.Join(got, " "); got != want {
			t.Errorf("%s: %s, want %s", files, got, want)
		}
	}
}

func TestSelect(t *testing.T) {
	t.Parallel()
	const (
		putBack   = "F10@0 10-20@5 | F14@10 14-30@20"
		continued = "F10@0 10-20@5 | F20@10 20-30@20"
		clones    = "F10@0 10-40@30 | F14@10 14-30@20"
	)
	first := backuptypes.History(1)
	for _, c := range []struct {
		files   string
		target  Target
		history backuptypes.History
		err     error
	}{
		{putBack, Target{}, 2, nil},
		{putBack, Target{History: &first}, 1, nil},
		{putBack, Target{Time: at(3)}, 1, nil},
		{putBack, Target{Time: at(15)}, 2, nil},
		{putBack, Target{Revision: 12}, 1, nil},
		{putBack, Target{Revision: 18}, 0, errSeveralHistories},
		{putBack, Target{Revision: 25}, 2, nil},
		{putBack, Target{Cluster: 2}, 0, ErrNothing},
		{continued, Target{Revision: 18}, 1, nil},
		{continued, Target{Revision: 20}, 2, nil},
		{clones, Target{}, 0, errSeveralHistories},
		{clones, Target{Time: at(15)}, 0, errSeveralHistories},
		{"F10@0 10-20@9999 | F20@10", Target{}, 2, nil}, // a clock was ahead
	} {
		_, h, err := Relate(planOf(t, c.files), nil).Select(c.target, at(60))
		if !errors.Is(err, c.err) || err == nil && h.ID != c.history {
			t.Errorf("%s, %+v: %+v, %v; want history %d, %v", c.files, c.target, h, err, c.history, c.err)
		}
	}
}

func TestExpired(t *testing.T) {
	t.Parallel()
	const regular = "F10@0 10-20@5 F20@10 20-30@15 F30@20 F40@30 F50@40"
	for name, c := range map[string]struct {
		files string
		now   int
		want  string
	}{
		"nothing is old enough":        {"F10@0 F20@10 F30@20", 20, ""},
		"before the oldest needed":     {regular, 40, "10 20"},
		"an unusable full backup":      {strings.Replace(regular, "F20@10", "F20@10!", 1) + " F60@50", 50, "10 20 20 30"},
		"a former history":             {"F10@0 10-20@5 | F14@10 F30@20 F40@30 F50@40", 40, "10 20"},
		"archived backups":             {"F10@0* F20@10* F30@20* F40@30* F50@40", 40, "10"},
		"a readable base is needed":    {"F5@-20 F10@-10 10-15@-5 F15@0* 15-20@5 F20@10* F30@20 F40@30 F50@40", 40, "5 15"},
		"a readable base is cut off":   {"F10@0 10-15@5 F20@10* F30@20 F40@30 F50@40", 40, "10 15"},
		"the newest readable backup":   {"F10@0 F20@10* F30@20* F40@30* F50@40*", 40, ""},
		"the clock jumps ahead":        {"F10@0 F20@10 F30@20 F40@500000", 500000, ""},
		"and no backup succeeds":       {"F10@0 F20@10 F30@20", 500000, ""},
		"and stays ahead":              {"F10@0 F20@10 F30@20 F40@500000 F50@500010 F60@500020", 500020, "10"},
		"and is corrected":             {"F10@0 F20@10 F30@20 F40@500000 F50@22", 22, ""},
		"the clock jumps back":         {"F10@0 F20@10 F30@20 F40@-500000", -500000, ""},
		"many backups in a short time": {"F10@0 F20@1 F30@2 F40@3 F50@4 F60@5", 5, ""},
	} {
		var got []string
		cluster := planOf(t, c.files).Clusters[0]
		for _, f := range cluster.Expired(cluster.Newest().ID, at(c.now), 30*time.Minute, 10*time.Minute) {
			got = append(got, fmt.Sprint(f.Index))
		}
		if got := strings.Join(got, " "); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// TestWeeksOfFiles plans two weeks of incremental backups. A quadratic algorithm would not finish.
func TestWeeksOfFiles(t *testing.T) {
	t.Parallel()
	const files = 240_000
	h := &History{}
	for i := range uint64(files) {
		h.Files = append(h.Files, &File{Name: backupfile.Name{Kind: backupfile.KindLog, From: i + 1, Index: i + 2}})
	}
	h.Files = append(h.Files, &File{Name: backupfile.Name{Kind: backupfile.KindState, Index: 1}})
	h.sort()
	if spans := h.Spans(); len(spans) != 1 || len(spans[0].Chain) != files {
		t.Errorf("%d spans", len(spans))
	}
}
