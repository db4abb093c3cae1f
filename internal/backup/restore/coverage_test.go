package restore

import (
	"os"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
)

// replace makes the cluster read-only, as a failover does.
func (s *scheduled) replace() {
	_, err := s.core.MakeReadOnly(s.t.Context(), testSystem(), 0, "https://successor:2379")
	check(s.t, err)
	s.cover()
}

func TestRevocationsAreKnownUntilTheBackupsOfTheClusterInUseEnd(t *testing.T) {
	t.Parallel()
	// Each case returns the expected time. The first backup of the successor follows the write "a".
	for name, run := range map[string]func(s, next *scheduled) time.Time{
		"no failover":                 func(s, _ *scheduled) time.Time { s.nextDay(); return s.now() },
		"previous cluster has exited": func(s, next *scheduled) time.Time { defer next.nextDay(); return s.now() },
		"replaced cluster exits first": func(s, next *scheduled) time.Time {
			next.write("b")
			s.replace()
			next.nextDay()
			return next.now()
		},
		"replaced cluster outlives its successor": func(s, next *scheduled) time.Time {
			s.replace()
			next.nextDay()
			defer s.nextDay()
			return next.now()
		},
		"writable cluster outlives its successor": func(s, next *scheduled) time.Time {
			next.nextDay()
			defer s.nextDay()
			return next.now()
		},
		"successor has only a manual backup": func(s, next *scheduled) time.Time {
			s.replace()
			defer s.nextDay()
			return next.manual("b").time
		},
		"successor has no backups": func(s, _ *scheduled) time.Time { s.replace(); return time.Time{} },
		"second successor has no backups": func(s, next *scheduled) time.Time {
			s.replace()
			next.write("b")
			next.replace()
			return time.Time{}
		},
		"failover is abandoned": func(s, _ *scheduled) time.Time {
			s.replace()
			_, err := s.core.MakeWritable(s.t.Context(), testSystem(), 0, *s.core.AppliedReadOnly())
			check(s.t, err)
			s.nextDay()
			return s.now()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScheduled(t)
			a := s.write("a")
			want := run(s, s.successor())
			for _, at := range []time.Time{{}, a.time} {
				// The clock advances while a file is written. The wrong answers are a day away.
				if got := s.restores(Options{Cluster: s.cluster, Time: at}, "a").RevocationsUntil; got.After(want) || want.Sub(got) > 12*time.Hour {
					t.Errorf("restored at %v: revocations are known until %v, want %v", at, got, want)
				}
			}
		})
	}
}

func TestFileOfReplacedClusterLacksRevocationsSinceFailover(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	s.replace()
	from, err := Find(t.Context(), Options{From: s.manual("file").file, Keys: backupfile.Keys{Code: &s.codes[0]}})
	check(t, err)
	l, err := from.Load(t.Context(), memoryEngine(t))
	check(t, err)
	if !l.RevocationsUntil.IsZero() {
		t.Errorf("revocations are known until %v, want no time", l.RevocationsUntil)
	}
}

func TestPreviousClusterDoesNotShortenGapOfSuccessor(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	s.write("a")
	next := s.successor()
	next.write("b")
	lost := next.write("c")
	s.replace()
	next.write("d")
	check(t, os.Remove(lost.file))
	if u := s.restores(Options{Cluster: s.cluster}, "a").Unreadable; len(u) != 1 || u[0].From.After(lost.time) {
		t.Errorf("got the unreadable intervals %+v, want one that contains %v", u, lost.time)
	}
}

func TestPreviousClusterDoesNotShortenGapBeforeManualBackup(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	s.write("a")
	next := s.successor()
	next.write("b")
	end := next.now()
	s.replace()
	flipBit(t, next.manual("c").file)
	if u := s.restores(Options{Cluster: s.cluster}, "a").Unreadable; len(u) != 1 || u[0].From.After(end) {
		t.Errorf("got the unreadable intervals %+v, want one from %v", u, end)
	}
}
