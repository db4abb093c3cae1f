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
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// successor returns a cluster that continues s, and has written no backup yet.
func (s *scheduled) successor() *scheduled {
	entries, _, _ := s.log.AppliedAfter(0, 0)
	next := *s
	next.cluster++
	next.start(entries)
	return &next
}

// raiseRevision stands for the increase that a restore or an unplanned failover makes.
func (s *scheduled) raiseRevision() {
	for range 10 {
		_, err := s.core.Put(s.t.Context(), testSystem(), &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("x")})
		check(s.t, err)
	}
}

// manual lets an hour pass, and writes a manual backup to the destination.
func (s *scheduled) manual(name string) written {
	s.elapsed.Add(int64(time.Hour))
	var file bytes.Buffer
	info, err := s.service.Write(s.t.Context(), testSystem(), backup.Request{}, &file)
	check(s.t, err)
	w := written{time: info.Time, file: filepath.Join(s.dir, name)}
	check(s.t, os.WriteFile(w.file, file.Bytes(), 0o600))
	return w
}

// After a rotation, no file of the successor has the signing key of the restored cluster. A restore
// reads the successor if the headers link the two clusters, and names the successor otherwise.
func TestSuccessorIsReadOrNamed(t *testing.T) {
	t.Parallel()
	for kind, backUp := range map[string]func(*scheduled, string) written{"scheduled": (*scheduled).write, "manual": (*scheduled).manual} {
		for rotations, linked := range map[int]bool{0: true, 1: true, 8: true, 9: false} {
			t.Run(fmt.Sprint(kind, " after ", rotations, " rotations"), func(t *testing.T) {
				t.Parallel()
				s := newScheduled(t)
				s.write("a")
				next := s.successor()
				for range rotations {
					code, err := next.service.Rotate(t.Context(), testSystem())
					check(t, err)
					s.codes = append(s.codes[:1], seal.NewSecret([]byte(code)))
				}
				b, notes := backUp(next, "b"), ""
				l := s.restores(Options{Cluster: s.cluster, Note: func(text string) { notes += text }}, "a")
				if read := !l.Known.Before(b.time); read != linked || len(l.Unreadable) > 0 {
					t.Errorf("read until %v with the unreadable intervals %+v; the successor's backup is from %v", l.Known, l.Unreadable, b.time)
				}
				if !strings.Contains(notes, fmt.Sprintf("%016x", next.cluster)) || strings.Contains(notes, "were not read") == linked {
					t.Errorf("got the notes %q", notes)
				}
				if got := s.notes(Options{Cluster: s.cluster}); strings.Contains(got, "later recovery code") != (linked && rotations > 0) {
					t.Errorf("before any file is opened: got the notes %q", got)
				}
				l = s.restores(Options{Cluster: s.cluster, Keys: backupfile.Keys{Code: &s.codes[0]}}, "a")
				if needsCode := len(l.Unreadable) == 1 && l.Unreadable[0].From.IsZero() && backupfile.NeedsOtherKey(l.Unreadable[0].Cause); needsCode != (linked && rotations > 0) {
					t.Errorf("with the first code: got the unreadable intervals %+v", l.Unreadable)
				}
				if len(l.Unreadable) > 0 && !l.RevocationsUntil.IsZero() {
					t.Errorf("with the first code: revocations are known until %v, want no time", l.RevocationsUntil)
				}
			})
		}
	}
}

func TestSuccessorWithoutFullBackupIsNamed(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	s.write("a")
	next := s.successor()
	full := next.nextDay()
	next.write("b")
	check(t, os.Remove(full))
	for range 2 { // the second time, the restored cluster has the later files
		var notes string
		s.restores(Options{Cluster: s.cluster, Note: func(text string) { notes += text }}, "a")
		if !strings.Contains(notes, fmt.Sprintf("%016x", next.cluster)) {
			t.Errorf("got the notes %q, want the successor's ID", notes)
		}
		s.write("a")
	}
}

func TestLaterSuccessorDoesNotHideManualBackup(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	s.write("a")
	next := s.successor()
	flipBit(t, s.manual("last").file) // only a restore that reads the file can notice this
	next.write("b")
	if u := s.restores(Options{Cluster: s.cluster}, "a").Unreadable; len(u) != 1 || !strings.Contains(u[0].Reason(), `"last"`) {
		t.Errorf("got the unreadable intervals %+v, want the manual backup", u)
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
	if !strings.Contains(notes, `"truncated"`) {
		t.Errorf("a verification would print the notes %q, want the truncated file", notes)
	}
	notes = ""
	from.o.Store = refusing{from.store, "denied"}
	from, err = Find(t.Context(), from.o)
	check(t, err)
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

func TestSingleFileWarnsOfLaterBackups(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	var notes string
	from, err := Find(t.Context(), Options{From: s.manual("file").file, Keys: backupfile.Keys{Code: &s.codes[0]}, Note: func(text string) { notes += text }})
	check(t, err)
	_, err = from.Load(t.Context(), memoryEngine(t))
	check(t, err)
	if !strings.Contains(notes, "NOT carried over") {
		t.Errorf("got the notes %q, want a warning", notes)
	}
}

func TestOutlivedRelativeDoesNotNeedPreviousCode(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	s.write("a")
	next := s.successor()
	next.raiseRevision()
	next.manual("test")
	s.newCode()
	s.write("b")
	var notes string
	l := s.restores(Options{Keys: backupfile.Keys{Code: &s.codes[1]}, Note: func(text string) { notes += text }}, "a b")
	if len(l.Unreadable) > 0 || !strings.Contains(notes, `"test"`) {
		t.Errorf("got the unreadable intervals %+v and the notes %q, want only a note", l.Unreadable, notes)
	}
	if len(l.Unread) != 1 {
		t.Errorf("got the unread clusters %x, want the test cluster", l.Unread)
	}
}

// After `standby promote --lost`, the previous cluster can return and stay writable until retention
// has removed all of its files from before the failover.
func TestSuccessorIsReadOrNamedAfterRetention(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ manual, running, rotated, read bool }{
		"running":                      {running: true, read: true},
		"exited":                       {},
		"recent manual backup":         {manual: true, running: true, read: true},
		"old manual backup":            {manual: true},
		"previous cluster has rotated": {running: true, rotated: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScheduled(t)
			s.write("a")
			next := s.successor()
			next.raiseRevision()
			backUp := next.write
			if c.manual {
				backUp = next.manual
			}
			backUp("first")
			if c.rotated {
				code, err := s.service.Rotate(t.Context(), testSystem())
				check(t, err)
				s.codes = []seal.Secret{seal.NewSecret([]byte(code))}
			}
			s.cover()
			expired, err := filepath.Glob(filepath.Join(s.dir, fmt.Sprintf("*%016x*.age", s.cluster)))
			check(t, err)
			s.nextDay()
			for _, file := range expired {
				check(t, os.RemoveAll(file))
			}
			if c.running {
				backUp("second")
			}
			last, notes := s.write("b"), ""
			note := func(text string) { notes += text }
			l := s.restores(Options{Cluster: s.cluster, Note: note}, "a b")
			if until := l.RevocationsUntil; until.IsZero() == c.read || !until.Before(last.time) || len(l.Unreadable) > 0 {
				t.Errorf("revocations are known until %v; unreadable intervals: %+v", until, l.Unreadable)
			}
			if named := strings.Contains(notes, fmt.Sprintf("%016x] were not read", next.cluster)); named == c.read || named != (len(l.Unread) == 1) {
				t.Errorf("got the notes %q and the unread clusters %x", notes, l.Unread)
			}
		})
	}
}
