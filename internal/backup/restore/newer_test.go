package restore

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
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
	manual := func(name string) {
		s.elapsed.Add(int64(time.Hour))
		var file bytes.Buffer
		_, err := s.service.Write(t.Context(), testSystem(), backup.Request{}, &file)
		check(t, err)
		check(t, os.WriteFile(filepath.Join(s.dir, name), file.Bytes(), 0o600))
	}
	manual("older")
	a := s.write("a")
	manual("equal")
	if got := s.notes(Options{}); got != "" {
		t.Errorf("the schedule has all writes: %s", got)
	}
	_, err := s.core.Put(t.Context(), testSystem(), &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("b")})
	check(t, err)
	manual("ahead")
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
	if hint := fault.From(err).Hint; !strings.Contains(hint, fmt.Sprintf("(continued by %016x)", s.cluster)) {
		t.Errorf("without --cluster: %v: %s", err, hint)
	}
}

func TestLaterFileWithoutHeaderIsNamed(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	s.write("a")
	for name, content := range map[string]string{"empty.backup": "", "truncated": "age-encryption.org/v1\n", "denied": "x", "README": "x"} {
		file, later := filepath.Join(s.dir, name), s.now().Add(time.Hour)
		check(t, os.WriteFile(file, []byte(content), 0o600))
		check(t, os.Chtimes(file, later, later))
	}
	var notes string
	from, err := Find(t.Context(), Options{From: s.dir, Now: s.now, Keys: backupfile.Keys{Code: &s.codes[0]}, Note: func(text string) { notes += text }})
	check(t, err)
	from.store = refusing{from.store, "denied"}
	l, err := from.Load(t.Context(), memoryEngine(t))
	check(t, err)
	if len(l.Unreadable) > 0 {
		t.Errorf("got the unreadable intervals %+v for files that may be unrelated", l.Unreadable)
	}
	for name, want := range map[string]bool{`"empty.backup"`: true, `"truncated"`: true, `"denied"`: true, `"README"`: false} {
		if got := strings.Contains(notes, name); got != want {
			t.Errorf("%s is named: %v, want %v; notes: %s", name, got, want, notes)
		}
	}
}

// No file of the successor has the signing key of the original cluster, as after retention.
func TestRestoreReadsSuccessorThatRotatedItsKeys(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	s.write("a")
	original := s.cluster
	entries, _, _ := s.log.AppliedAfter(0, 0)
	s.cluster++
	s.start(entries)
	code, err := s.service.Rotate(t.Context(), testSystem())
	check(t, err)
	s.codes = append(s.codes, seal.NewSecret([]byte(code)))
	b := s.write("b")

	if l := s.restores(Options{Cluster: original}, "a"); l.Known.Before(b.time) || len(l.Unreadable) > 0 {
		t.Errorf("read until %v with the unreadable intervals %+v, want all files until %v", l.Known, l.Unreadable, b.time)
	}
	l := s.restores(Options{Cluster: original, Keys: backupfile.Keys{Code: &s.codes[0]}}, "a")
	if len(l.Unreadable) != 1 || !backupfile.NeedsOtherKey(l.Unreadable[0].Cause) {
		t.Errorf("got the unreadable intervals %+v, want one that needs the successor's code", l.Unreadable)
	}
}
