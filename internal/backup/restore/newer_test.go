package restore

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// notes returns what Find tells the operator.
func (s *scheduled) notes(o Options) string {
	s.t.Helper()
	var notes strings.Builder
	o.From, o.Now, o.Note = s.dir, s.now, func(text string) { notes.WriteString(text) }
	_, err := Find(s.t.Context(), o)
	check(s.t, err)
	return notes.String()
}

func TestNewerManualBackupIsNamed(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	s.manual("older")
	a := s.write("a")
	s.manual("equal")
	if got := s.notes(Options{}); got != "" {
		t.Errorf("the schedule has all writes: %s", got)
	}
	_, err := s.core.Put(t.Context(), testSystem(), &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("b")})
	check(t, err)
	s.manual("ahead")
	if got := s.notes(Options{}); !strings.Contains(got, `"ahead"`) {
		t.Errorf("for the newest state: %q", got)
	}
	if got := s.notes(Options{Time: a.time}); got != "" {
		t.Errorf("for an earlier time: %s", got)
	}
	for _, name := range []string{"older", "ahead"} {
		info, err := os.Stat(filepath.Join(s.dir, name))
		check(t, err)
		check(t, os.Truncate(filepath.Join(s.dir, name), info.Size()-1))
	}
	if got := s.notes(Options{}); !strings.Contains(got, `"ahead" is unusable`) || strings.Contains(got, `"older"`) {
		t.Errorf("for truncated files: %q", got)
	}
	if u := s.restores(Options{}, "a").Unreadable; len(u) != 1 || !strings.Contains(u[0].Reason(), `"ahead"`) {
		t.Errorf("got the unreadable intervals %+v, want only the newer truncated file", u)
	}
}

func TestSuccessorIsNamed(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	s.write("a")
	former := *s
	entries, _, _ := s.log.AppliedAfter(0, 0)
	s.cluster++
	s.start(entries)
	s.write("b")
	former.nextDay() // the former cluster now has the newest file

	if got := s.notes(Options{Cluster: former.cluster}); !strings.Contains(got, fmt.Sprintf("--cluster %016x", s.cluster)) {
		t.Errorf("for the former cluster: %q", got)
	}
	if got := s.notes(Options{Cluster: s.cluster}); !strings.Contains(got, "ran at the same time") || strings.Contains(got, "has continued") {
		t.Errorf("for the successor: %s", got)
	}
	_, err := Find(t.Context(), Options{From: s.dir})
	if hint := fault.From(err).Hint; !strings.Contains(hint, fmt.Sprintf("at the same time as %016x)", s.cluster)) {
		t.Errorf("without --cluster: %v: %s", err, hint)
	}
}
