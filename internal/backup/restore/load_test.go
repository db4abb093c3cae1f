package restore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

// scheduled is a member that backs itself up to a directory.
type scheduled struct {
	t       testing.TB
	dir     string
	cluster uint64
	core    *core.Core
	log     *onemember.Log
	service *backup.Service
	elapsed *atomic.Int64
	codes   []seal.Secret
}

func newScheduled(t testing.TB) *scheduled {
	s := &scheduled{t: t, dir: t.TempDir(), cluster: onemember.Cluster, elapsed: new(atomic.Int64)}
	s.start(nil)
	s.schedule()
	return s
}

func (s *scheduled) schedule() {
	s.newCode()
	_, err := s.service.SetSchedule(s.t.Context(), testSystem(), backuptypes.ScheduleRequest{To: s.dir, Every: 86400, Log: 1, Keep: 30 * 86400, OverSocket: true})
	check(s.t, err)
	s.cover()
}

func (s *scheduled) now() time.Time { return onemember.Now().Add(time.Duration(s.elapsed.Load())) }

func (s *scheduled) start(entries []replica.Entry) {
	s.core, s.log = onemember.StartAfter(s.t, entries, s.now)
	s.service = backup.New(backup.Options{
		Core: s.core, Replica: s.log, System: testSystem(), Cluster: s.cluster, Mode: "etcd", Now: s.now,
		Getenv: func(string) string { return "" }, Log: slog.New(slog.DiscardHandler),
	})
}

func (s *scheduled) newCode() {
	code, err := s.service.CreateRecovery(s.t.Context(), testSystem())
	check(s.t, err)
	s.codes = append(s.codes, seal.NewSecret([]byte(code)))
}

// cover lets a second pass, and waits until the files contain the whole log.
func (s *scheduled) cover() {
	s.elapsed.Add(int64(time.Second))
	for begun := time.Now(); ; s.elapsed.Add(int64(time.Millisecond)) {
		s.service.RunDue(s.t.Context())
		p := s.service.Progress()
		if p.Index == s.log.Status().Applied && s.now().Sub(p.State) < 24*time.Hour {
			return
		}
		if time.Since(begun) > time.Minute {
			s.t.Fatalf("not covered: %+v", p)
		}
	}
}

// written is a write and the incremental backup that contains it.
type written struct {
	revision int64
	time     time.Time
	file     string
}

func (s *scheduled) put(space mvcc.SpaceID, key string) written {
	s.elapsed.Add(int64(time.Second))
	_, err := s.core.Put(s.t.Context(), testSystem(), &state.Put{Space: space, Key: []byte(key), Value: []byte("{}")})
	check(s.t, err)
	head, err := s.core.Copies.Head(s.t.Context())
	check(s.t, err)
	w := written{revision: head.Revision, time: s.now()}
	s.cover()
	files, err := filepath.Glob(filepath.Join(s.dir, backupfile.NamePrefix(s.cluster, head.Index)+"*.log.age"))
	check(s.t, err)
	if len(files) > 0 {
		w.file = files[len(files)-1]
	}
	return w
}

func (s *scheduled) write(key string) written { return s.put(mvcc.SpaceEtcd, key) }

// nextDay returns the next full backup.
func (s *scheduled) nextDay() string {
	s.elapsed.Add(int64(24 * time.Hour))
	s.cover()
	return filepath.Join(s.dir, s.service.Progress().Base)
}

// restore restores and verifies, requires both to agree, and returns the keys of the etcd space.
func (s *scheduled) restore(o Options) (string, *Loaded, error) {
	s.t.Helper()
	if o.From, o.Now = s.dir, s.now; o.Keys.Code == nil {
		o.Keys = backupfile.Keys{Code: &s.codes[0], MoreCodes: s.codes[1:]}
	}
	from, verifyErr := Find(s.t.Context(), o)
	if verifyErr == nil {
		_, verifyErr = from.Verify(s.t.Context(), mvcc.NewPicker(mvcc.SpaceCA, nil))
	}
	e := memoryEngine(s.t)
	var l *Loaded
	from, err := Find(s.t.Context(), o)
	if err == nil {
		l, err = from.Load(s.t.Context(), e)
	}
	if (err == nil) != (verifyErr == nil) {
		s.t.Errorf("restore: %v; but verify: %v", err, verifyErr)
	}
	if err != nil {
		return "", nil, err
	}
	page, err := openMachine(s.t, e).Space(mvcc.SpaceEtcd).Read(e, mvcc.Query{Span: storage.Span{Start: []byte{0}}, KeysOnly: true})
	check(s.t, err)
	var keys []string
	for _, kv := range page.KVs {
		keys = append(keys, string(kv.Key))
	}
	return strings.Join(keys, " "), l, nil
}

func (s *scheduled) restores(o Options, want string) *Loaded {
	s.t.Helper()
	got, l, err := s.restore(o)
	if err != nil || got != want {
		s.t.Fatalf("restored %q, %v (%v); want %q", got, err, fault.From(err), want)
	}
	return l
}

func (s *scheduled) refuses(o Options, want error, hint string) {
	s.t.Helper()
	if got, _, err := s.restore(o); !errors.Is(err, want) || !strings.Contains(fault.From(err).Hint, hint) {
		s.t.Errorf("restored %q, %s; want %v with %q", got, backupplan.Reason(fmt.Errorf("%w", err)), want, hint)
	}
}

func flipBit(t testing.TB, file string) {
	data, err := os.ReadFile(file)
	check(t, err)
	data[len(data)-30] ^= 1
	check(t, os.WriteFile(file, data, 0o600))
}

func TestGap(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		damage func(t testing.TB, file string)
		want   error
	}{
		"missing": {func(t testing.TB, file string) { check(t, os.Remove(file)) }, ErrGap},
		"empty":   {func(t testing.TB, file string) { check(t, os.Truncate(file, 0)) }, backupfile.ErrCorrupt},
		"corrupt": {flipBit, backupfile.ErrCorrupt},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScheduled(t)
			a, b, last := s.write("a"), s.write("b"), s.write("c")
			s.restores(Options{}, "a b c")
			c.damage(t, b.file)
			for _, o := range []Options{{}, {Revision: last.revision}, {Time: last.time}} {
				s.refuses(o, c.want, "--stop-at-gap")
				o.StopAtGap = true
				s.restores(o, "a")
			}
			s.refuses(Options{StopAtGap: true, MinRevision: last.revision}, ErrNothing, "--min-revision")
			s.restores(Options{Time: a.time}, "a")
			l := s.restores(Options{Revision: a.revision}, "a")
			if u := l.Unreadable; len(u) != 1 || u[0].Covered || backupfile.NeedsOtherKey(u[0].Cause) || blobstore.Withheld(u[0].Cause) || u[0].From.After(b.time) || u[0].Until.Before(b.time) || l.Known.Before(last.time) {
				t.Errorf("unreadable %+v, known until %v", u, l.Known)
			}
		})
	}
}

// refusing is a destination that denies access to one file.
type refusing struct {
	blobstore.Store
	name string
}

func (r refusing) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	if name == r.name {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrPermission}
	}
	return r.Store.Open(ctx, name)
}

func TestUnreadableFileIsNoGap(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	a, b, _ := s.write("a"), s.write("b"), s.write("c")
	verify := func(o Options) (*Loaded, error) {
		o.From, o.Now, o.Keys = s.dir, s.now, backupfile.Keys{Code: &s.codes[0]}
		from, err := Find(t.Context(), o)
		check(t, err)
		from.store = refusing{from.store, filepath.Base(b.file)}
		return from.Verify(t.Context(), mvcc.NewPicker(mvcc.SpaceCA, nil))
	}
	for _, o := range []Options{{}, {StopAtGap: true}} {
		_, err := verify(o)
		if !errors.Is(err, fs.ErrPermission) {
			t.Fatalf("%+v: got %v, want %v", o, err, fs.ErrPermission)
		}
		if hint := fault.From(err).Hint; !strings.Contains(hint, "try again") || strings.Contains(hint, "--stop-at-gap") {
			t.Errorf("%+v: got the hint %q, want the advice to try again, and no gap", o, hint)
		}
	}
	if l, err := verify(Options{Time: a.time}); err != nil || l.Revision != a.revision {
		t.Errorf("before the file: got %+v and %v, want revision %d", l, err, a.revision)
	}
}

// The revocations in a withheld file are not lost yet, so no other problem may hide such a file.
func TestWithheldLaterFileIsReported(t *testing.T) {
	t.Parallel()
	for name, withhold := range map[string]func(*scheduled) (file string){
		"after a gap": func(s *scheduled) string {
			b, c := s.write("b"), s.write("c")
			check(s.t, os.Remove(b.file))
			return c.file
		},
		"after a missing code": func(s *scheduled) string {
			s.newCode()
			s.write("b")
			return s.write("c").file
		},
		"full backup that would cover a gap": func(s *scheduled) string {
			b, _, full, _ := s.write("b"), s.write("c"), s.nextDay(), s.write("d")
			check(s.t, os.Remove(b.file))
			return full
		},
		"after a full backup that covers a gap": func(s *scheduled) string {
			b, _, c, _ := s.write("b"), s.nextDay(), s.write("c"), s.write("d")
			check(s.t, os.Remove(b.file))
			return c.file
		},
		"manual backup": func(s *scheduled) string {
			file, later := filepath.Join(s.dir, "manual.backup"), s.now().Add(time.Hour)
			check(s.t, os.WriteFile(file, []byte("unread"), 0o600))
			check(s.t, os.Chtimes(file, later, later))
			return file
		},
		"possible successor": func(s *scheduled) string {
			name := backupfile.Name{Kind: backupfile.KindState, Cluster: s.cluster + 1, Index: 1, Time: s.now().Add(time.Hour)}
			check(s.t, os.WriteFile(filepath.Join(s.dir, name.String()), make([]byte, 4096), 0o600))
			return name.String()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScheduled(t)
			a := s.write("a")
			file := filepath.Base(withhold(s))
			from, err := Find(t.Context(), Options{From: s.dir, Now: s.now, Cluster: s.cluster, Revision: a.revision, Keys: backupfile.Keys{Code: &s.codes[0]}})
			check(t, err)
			from.o.Store = refusing{from.store, file}
			from, err = Find(t.Context(), from.o)
			check(t, err)
			l, err := from.Load(t.Context(), memoryEngine(t))
			check(t, err)
			if !slices.ContainsFunc(l.Unreadable, func(i Interval) bool {
				return !i.Covered && !i.From.After(i.Until) && blobstore.Withheld(i.Cause) && strings.Contains(i.Reason(), file)
			}) {
				t.Errorf("got %+v, want an interval in which %s is withheld", l.Unreadable, file)
			}
		})
	}
}

func TestCorruptFullBackup(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	s.write("a")
	full := s.nextDay()
	s.write("b")
	flipBit(t, full)
	if l := s.restores(Options{}, "a b"); len(l.Skipped) != 1 || !errors.Is(l.Skipped[0], backupfile.ErrCorrupt) {
		t.Errorf("skipped %v", l.Skipped)
	}
	check(t, os.Truncate(full, 100)) // the plan already rejects such a file
	var notes string
	if s.restores(Options{Note: func(text string) { notes += text }}, "a b"); !strings.Contains(notes, filepath.Base(full)) {
		t.Errorf("got the notes %q, want the name of the truncated file", notes)
	}
}

// TestLaterFullBackupCoversGap checks that a full backup makes up for later entries that are missing.
func TestLaterFullBackupCoversGap(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	a, b := s.write("a"), s.write("b")
	s.write("c")
	s.nextDay()
	last := s.write("d")
	check(t, os.Remove(b.file))
	s.restores(Options{}, "a b c d")
	s.refuses(Options{Time: b.time}, ErrGap, "--at 2030-01-03")
	l := s.restores(Options{Revision: a.revision}, "a")
	if u := l.Unreadable; len(u) != 1 || !u[0].Covered || l.Known.Before(last.time) {
		t.Errorf("unreadable %+v, known until %v", u, l.Known)
	}
}

func TestSeveralCodes(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	a := s.write("a")
	s.newCode()
	s.cover()
	s.write("b")
	first, second := backupfile.Keys{Code: &s.codes[0]}, backupfile.Keys{Code: &s.codes[1]}
	s.restores(Options{Keys: second}, "a b")
	s.refuses(Options{Keys: first}, backupfile.ErrWrongCode, "--stop-at-gap")
	if l := s.restores(Options{Keys: first, Time: a.time}, "a"); len(l.Unreadable) != 1 || !backupfile.NeedsOtherKey(l.Unreadable[0].Cause) || !strings.Contains(l.Unreadable[0].Reason(), "recovery code") {
		t.Errorf("with the first code: %+v", l.Unreadable)
	}
	identity, err := age.GenerateHybridIdentity()
	check(t, err)
	first.Identities = []age.Identity{identity}
	if l := s.restores(Options{Keys: first, Time: a.time}, "a"); len(l.Unreadable) != 1 || !backupfile.NeedsOtherKey(l.Unreadable[0].Cause) {
		t.Errorf("with the first code and an identity: %+v", l.Unreadable)
	}
	if l := s.restores(Options{Time: a.time}, "a"); len(l.Unreadable) != 0 {
		t.Errorf("with both codes: %+v", l.Unreadable)
	}
}

func TestBothHistoriesRestore(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	s.write("before")
	copied, _, _ := s.log.AppliedAfter(0, 0)
	s.log.Elect()
	lost := s.write("lost")
	old, _ := backupfile.ParseName(filepath.Base(lost.file))
	s.start(copied)
	s.cover()
	s.write("kept1")
	s.write("kept2")
	s.restores(Options{}, "before kept1 kept2")
	s.restores(Options{History: &old.History}, "before lost")
	s.restores(Options{Time: lost.time}, "before lost")
	if _, _, err := s.restore(Options{Revision: lost.revision}); err == nil || !strings.Contains(fault.From(err).Hint, "--history") {
		t.Errorf("a revision of both histories: %v", err)
	}
}

// TestLaterFilesOfOthers checks which files beside the restored history count as later: those of a
// successor and manual backups do, and those of an unrelated cluster do not.
func TestLaterFilesOfOthers(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	s.write("a")
	entries, _, _ := s.log.AppliedAfter(0, 0)
	s.cluster++
	s.start(entries)
	s.cover()
	successor := s.write("b")
	only := Options{Cluster: onemember.Cluster}
	if l := s.restores(only, "a"); l.Known.Before(successor.time) || len(l.Unreadable) != 0 {
		t.Errorf("with a successor: known until %v, unreadable %+v", l.Known, l.Unreadable)
	}

	s.elapsed.Add(int64(time.Hour))
	var file bytes.Buffer
	manual, err := s.service.Write(t.Context(), testSystem(), backup.Request{}, &file)
	check(t, err)
	check(t, os.WriteFile(filepath.Join(s.dir, "manual"), file.Bytes(), 0o600))

	s.elapsed.Add(int64(time.Hour))
	s.cluster++
	s.start(nil)
	s.schedule()
	s.write("c")
	if l := s.restores(only, "a"); !l.Known.Equal(manual.Time) || len(l.Unreadable) != 0 {
		t.Errorf("known until %v, want %v; unreadable %+v", l.Known, manual.Time, l.Unreadable)
	}
}

// TestFileOfAnotherHistory covers a member that resumes from a memory snapshot. It keeps its history
// ID, so only the digest tells its files apart.
func TestFileOfAnotherHistory(t *testing.T) {
	t.Parallel()
	p := &player{at: state.Position{Index: 5, Term: 2, Digest: 1}}
	entry := backupfile.Entry{Index: 6, Term: 2, Data: []byte("x")}
	for from, ok := range map[uint64]bool{1: true, 2: false} {
		end := state.Position{Index: 5, Term: 2, Digest: from}.Next(state.Entry(entry))
		in := increment{info: backupfile.Info{From: 5, Index: 6, Digest: end.Digest}, entries: []backupfile.Entry{entry}}
		if err := p.checkContinuity(in); (err == nil) != ok {
			t.Errorf("a file that follows digest %d: %v", from, err)
		}
	}
}

func TestManyFilesInOrder(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	var keys []string
	for i := range 2*readAhead + 3 {
		keys = append(keys, fmt.Sprintf("%03d", i))
		s.write(keys[i])
	}
	var done, total int
	s.restores(Options{Files: func(d, n int) { done, total = d, n }}, strings.Join(keys, " "))
	if done != total || total < len(keys) {
		t.Errorf("progress ended at %d of %d", done, total)
	}
}

// BenchmarkDayOfFiles restores the incremental backups of one day at the default interval.
func BenchmarkDayOfFiles(b *testing.B) {
	s := newScheduled(b)
	for i := range 17_280 {
		_, err := s.core.Put(b.Context(), testSystem(), &state.Put{Space: mvcc.SpaceEtcd, Key: fmt.Append(nil, i)})
		check(b, err)
		s.cover()
	}
	for b.Loop() {
		from, err := Find(b.Context(), Options{From: s.dir, Keys: backupfile.Keys{Code: &s.codes[0]}})
		check(b, err)
		_, err = from.Load(b.Context(), memoryEngine(b))
		check(b, err)
	}
}
