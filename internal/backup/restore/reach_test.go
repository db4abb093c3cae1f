package restore

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/store/state"
)

// setClock moves the clock, and waits for the full backup that a large step causes.
func (s *scheduled) setClock(step time.Duration) {
	s.elapsed.Add(int64(step))
	for s.cover(); s.now().Sub(s.service.Progress().State).Abs() >= 24*time.Hour; {
		s.cover()
	}
}

// TestGapAfterClockJump checks that files dated in the future do not vouch for the time of a gap.
func TestGapAfterClockJump(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	s.setClock(1000 * time.Hour)
	s.setClock(-1000 * time.Hour)
	s.write("a")
	b, last := s.write("b"), s.write("c")
	s.restores(Options{Time: last.time}, "a b c")
	s.refuses(Options{Time: last.time.Add(time.Hour)}, ErrNothing, "backups end at")
	check(t, os.Remove(b.file))
	s.refuses(Options{Time: last.time}, ErrGap, "--stop-at-gap")
}

func TestTimeThatOccurredTwice(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	first := s.write("a")
	s.setClock(time.Hour)
	s.write("b")
	s.setClock(-time.Hour)
	s.write("c")
	for at, want := range map[time.Time]bool{first.time: false, first.time.Add(30 * time.Minute): true} {
		var notes string
		s.restores(Options{Time: at, Note: func(text string) { notes += text }}, "a")
		if strings.Contains(notes, "clock") != want {
			t.Errorf("at %v: notes %q", at, notes)
		}
	}
}

// TestRenamedFile changes the time in a name, which no signature covers.
func TestRenamedFile(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	a := s.write("a")
	name, _ := backupfile.ParseName(filepath.Base(a.file))
	name.Time = name.Time.Add(time.Hour)
	check(t, os.Rename(a.file, filepath.Join(s.dir, name.String())))
	s.refuses(Options{Time: name.Time}, backupfile.ErrCorrupt, "does not match the file name")
}

// TestFileWithoutDigest covers a leader that copies a backlog from before state.HistoryLevel. Only
// its last file has a digest, but a full backup that was taken meanwhile has one.
func TestFileWithoutDigest(t *testing.T) {
	t.Parallel()
	p := &player{at: state.Position{Index: 5, Term: 2, Digest: 1}}
	in := increment{info: backupfile.Info{From: 4, Index: 6}, entries: []backupfile.Entry{{Index: 5, Term: 2}, {Index: 6, Term: 2}}}
	check(t, p.checkContinuity(in))
}
