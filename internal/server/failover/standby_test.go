package failover_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestStandbyCutOff cuts the power at every step to the disk: while a standby copies the whole state for the second time, and while it takes
// over. Afterwards the directory is that of a standby that goes on, or that of the new member, and never something in between.
func TestStandbyCutOff(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	inprocess.Put(t, m.Client(), "k", "v")
	next := inprocess.NewServer(t, "two")
	disk := vfs.NewCrashableMem()
	var log *slog.Logger
	open := func(fs vfs.FS) (*failover.Standby, error) {
		env := next.Env
		env.FS = fs
		if log != nil {
			env.Log = log
		}
		return failover.OpenStandby(next.Config, env, m.AsFollowed())
	}
	s, err := open(disk)
	testkit.Check(t, err)
	recipient, err := s.Recipient()
	testkit.Check(t, err)
	status, file := m.AdminAnswer(http.MethodGet, "backup?"+url.Values{"recipient": {recipient}}.Encode(), "")
	if status != http.StatusOK {
		t.Fatalf("%d %s", status, file)
	}
	begin := func(s *failover.Standby) error { return s.Begin(t.Context(), bytes.NewReader(file), func(int64) {}) }
	testkit.Check(t, begin(s))
	revision := s.Revision()
	if age := next.Env.Now().Sub(s.LastEntryTime()); age > time.Hour {
		t.Errorf("the copy is %s old, want less than an hour", age)
	}
	testkit.Check(t, s.Close())

	var lastLogged bytes.Buffer
	log = slog.New(slog.NewTextHandler(&lastLogged, &slog.HandlerOptions{Level: slog.LevelError}))
	s, err = open(disk)
	testkit.Check(t, err)
	testkit.Check(t, s.Close())
	if log = nil; lastLogged.Len() > 0 {
		t.Errorf("a restarted standby logged %q, want no errors", &lastLogged)
	}

	lost := errors.New("the power is gone")
	for name, step := range map[string]func(*failover.Standby) error{
		"copy": begin,
		"take over": func(s *failover.Standby) error {
			_, err := s.TakeOver(nil, nil)
			return err
		},
		"take over from a lost cluster": func(s *failover.Standby) error {
			_, err := s.TakeOver(&failover.RemoteCluster{Cluster: 1}, nil)
			return err
		},
	} {
		cuts, whole := 0, false
		phases := map[failover.Phase]bool{} // not in order, because the engine also writes in the background
		for ; !whole; cuts++ {
			fs := disk.CrashClone(vfs.CrashCloneCfg{})
			var writes, at atomic.Int64
			at.Store(1 << 60)
			s, err := open(errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if inprocess.ChangesDisk(op.Kind) && writes.Add(1) > at.Load() {
					return lost
				}
				return nil
			})))
			testkit.Check(t, err)
			writes.Store(0)
			at.Store(int64(cuts))
			done := make(chan error, 1)
			go func() { done <- step(s) }()
			select {
			case err := <-done:
				whole = err == nil
			case <-s.Broken(): // the storage engine hangs
			}
			after := fs.CrashClone(vfs.CrashCloneCfg{})
			at.Store(1 << 60) // an engine that was cut off would try again and again
			if whole {
				testkit.Check(t, s.Close())
			}

			s, err = open(after)
			if errors.Is(err, rebuild.ErrIsMember) {
				env := next.Env
				env.FS = after
				stored, err := failover.InspectMember(next.Config, env)
				testkit.Check(t, err)
				phases[stored.Phase()] = true
				continue
			}
			if err != nil {
				t.Fatalf("%s, cut at step %d: %v", name, cuts, err)
			}
			phases[s.Phase()] = true
			if former, err := s.PreviousCluster(); s.Phase() == failover.Converting && (err != nil || (former == nil) != (name == "take over")) {
				t.Errorf("%s, cut at step %d: got the previous cluster %v and error %v, want a cluster only if it was lost", name, cuts, former, err)
			}
			raised := name == "take over from a lost cluster" && s.Phase() == failover.Converting && s.Revision() >= revision+1e9
			if s.Revision() != revision && !raised {
				t.Errorf("%s, cut at step %d: revision %d, want %d", name, cuts, s.Revision(), revision)
			}
			if _, err := s.TakeOver(nil, nil); err != nil {
				t.Errorf("%s, cut at step %d: the next failover returned %v, want success", name, cuts, err)
			}
			testkit.Check(t, s.Close())
			if _, err := open(after); !errors.Is(err, rebuild.ErrIsMember) {
				t.Errorf("%s, cut at step %d: after the failover, got %v, want a member", name, cuts, err)
			}
			if cuts == 0 {
				startsOn(t, next, after)
			}
		}
		t.Logf("%s: cut at each of %d steps", name, cuts)
		if cuts < 10 {
			t.Errorf("%s has %d steps, want at least 10", name, cuts)
		}
		want := []failover.Phase{failover.Following, failover.Converting, failover.Promoted}
		if name == "copy" {
			want = want[:1]
		}
		if len(phases) != len(want) || slices.ContainsFunc(want, func(p failover.Phase) bool { return !phases[p] }) {
			t.Errorf("%s: the cuts left the phases %v, want %v", name, phases, want)
		}
	}
}

// startsOn starts the member on a disk and reads a key.
func startsOn(t *testing.T, m *inprocess.Member, fs vfs.FS) {
	t.Helper()
	m.Env.FS = fs
	m.Start()
	inprocess.WantKey(t, m.Client(), "k", "v")
	m.Stop()
}

// TestStandbySweeps: a standby deletes what the cluster has compacted, or its disk would fill.
func TestStandbySweeps(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	next := inprocess.NewServer(t, "two")
	s, err := failover.OpenStandby(next.Config, next.Env, m.AsFollowed())
	testkit.Check(t, err)
	defer func() { testkit.Check(t, s.Close()) }()
	recipient, err := s.Recipient()
	testkit.Check(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	out, in := io.Pipe()
	from := adminclient.New(adminclient.Options{Endpoints: m.Config.Listen.Client.Strings(), TLS: m.Outbound(), Env: authn.Env{Now: time.Now, Rand: rand.Reader}})
	go func() {
		in.CloseWithError(backup.FollowCluster(ctx, from, backup.FollowRequest{Standby: "two", Recipient: recipient}, in))
	}()
	defer out.Close()
	files := wire.NewPartReader(out)
	testkit.Check(t, files.Next())
	testkit.Check(t, s.Begin(ctx, files, func(int64) {}))
	before, err := s.RowsForTest()
	testkit.Check(t, err)

	const writes = 300
	cl, revision := m.Client(), int64(0)
	for range writes {
		r, err := cl.Put(ctx, "k", "v")
		testkit.Check(t, err)
		revision = r.Header.Revision
	}
	_, err = cl.Compact(ctx, revision)
	testkit.Check(t, err)
	for rows := before + writes; rows >= before+writes; {
		testkit.Check(t, files.Next())
		_, err := s.Apply(files)
		testkit.Check(t, err)
		if s.Revision() < revision {
			continue
		}
		rows, err = s.RowsForTest()
		testkit.Check(t, err)
	}
}

func TestScrubOfStandby(t *testing.T) {
	t.Parallel()
	m, next := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two")
	m.Start()
	s, err := failover.OpenStandby(next.Config, next.Env, m.AsFollowed())
	testkit.Check(t, err)
	recipient, err := s.Recipient()
	testkit.Check(t, err)
	_, file := m.AdminAnswer(http.MethodGet, "backup?"+url.Values{"recipient": {recipient}}.Encode(), "")
	testkit.Check(t, errors.Join(s.Begin(t.Context(), bytes.NewReader(file), func(int64) {}), s.ServeSeal(t.Context())))
	check := func(d *datadir.Dir) {
		t.Helper()
		from, to := d.Path("log"), filepath.Join(t.TempDir(), "log")
		for _, missing := range []bool{true, false} {
			testkit.Check(t, os.Rename(from, to))
			from, to = to, from
			var found []seal.Finding
			testkit.Check(t, d.Scrub(t.Context(), datadir.Unlimited, func(f seal.Finding) { found = append(found, f) }))
			if (len(found) > 0) != missing {
				t.Errorf("the log is missing: %v; findings: %v", missing, found)
			}
		}
	}
	check(s.Data)
	testkit.Check(t, s.Close())
	d, err := datadir.OpenExisting(next.Config, next.Env.DataDir())
	testkit.Check(t, err)
	check(d)
	testkit.Check(t, d.Close())
}
