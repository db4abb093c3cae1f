package node_test

import (
	"bytes"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestStandbyCutOff cuts the power at every step to the disk: while a standby copies the whole state for the second time, and while it takes
// over. Afterwards the directory is that of a standby that goes on, or that of the new member, and never something in between.
func TestStandbyCutOff(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	m := server(t, "one")
	m.Start()
	put(t, m.client(), "k", "v")
	next := server(t, "two")
	disk := vfs.NewCrashableMem()
	var log *slog.Logger
	open := func(fs vfs.FS) (*failover.Standby, error) {
		env := next.Env
		env.FS = fs
		if log != nil {
			env.Log = log
		}
		return failover.OpenStandby(next.Config, env, m.asFollowed())
	}
	s, err := open(disk)
	check(t, err)
	recipient, err := s.Recipient()
	check(t, err)
	status, file := m.download("backup?" + url.Values{"recipient": {recipient}}.Encode())
	if status != http.StatusOK {
		t.Fatalf("%d %s", status, file)
	}
	begin := func(s *failover.Standby) error { return s.Begin(t.Context(), bytes.NewReader(file), func(int64) {}) }
	check(t, begin(s))
	revision := s.Revision()
	if age := next.Env.Now().Sub(s.LastEntryTime()); age > time.Hour {
		t.Errorf("the copy says that it is %s old", age)
	}
	check(t, s.Close())

	var lastLogged bytes.Buffer
	log = slog.New(slog.NewTextHandler(&lastLogged, &slog.HandlerOptions{Level: slog.LevelError}))
	s, err = open(disk)
	check(t, err)
	check(t, s.Close())
	if log = nil; lastLogged.Len() > 0 {
		t.Errorf("a standby that is started again complains: %s", &lastLogged)
	}

	lost := errors.New("the power is gone")
	for name, step := range map[string]func(*failover.Standby) error{
		"copy": begin,
		"take over": func(s *failover.Standby) error {
			_, err := s.TakeOver(nil, nil)
			return err
		},
	} {
		cuts, whole := 0, false
		for ; !whole; cuts++ {
			fs := disk.CrashClone(vfs.CrashCloneCfg{})
			var writes, at atomic.Int64
			at.Store(1 << 60)
			s, err := open(errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if changesDisk(op.Kind) && writes.Add(1) > at.Load() {
					return lost
				}
				return nil
			})))
			check(t, err)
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
				check(t, s.Close())
			}

			s, err = open(after)
			if errors.Is(err, failover.ErrIsMember) {
				if name == "copy" {
					t.Fatalf("%s, cut at step %d: it is a member", name, cuts)
				}
				continue
			}
			if err != nil {
				t.Fatalf("%s, cut at step %d: %v", name, cuts, err)
			}
			if name == "take over" && whole {
				t.Errorf("%s, cut at step %d: it is a standby again", name, cuts)
			}
			if s.Revision() != revision {
				t.Errorf("%s, cut at step %d: revision %d, want %d", name, cuts, s.Revision(), revision)
			}
			if _, err := s.TakeOver(nil, nil); err != nil {
				t.Errorf("%s, cut at step %d: the next take-over: %v", name, cuts, err)
			}
			check(t, s.Close())
			if _, err := open(after); !errors.Is(err, failover.ErrIsMember) {
				t.Errorf("%s, cut at step %d: after the take-over: %v", name, cuts, err)
			}
			if cuts == 0 {
				startsOn(t, next, after)
			}
		}
		t.Logf("%s: cut at each of %d steps", name, cuts)
		if cuts < 10 {
			t.Errorf("%s has only %d steps", name, cuts)
		}
	}
}

// changesDisk reports whether an operation can change what is there after a power cut.
func changesDisk(k errorfs.OpKind) bool {
	switch k {
	case errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo, errorfs.OpRename, errorfs.OpRemove, errorfs.OpRemoveAll, errorfs.OpCreate:
		return true
	}
	return false
}

// startsOn starts the member on a disk and reads a key.
func startsOn(t *testing.T, m *testMember, fs vfs.FS) {
	t.Helper()
	m.Env.FS = fs
	m.Start()
	wantKey(t, m.client(), "k", "v")
	m.Stop()
}

// asFollowed returns the endpoints and the certificate with which a standby follows m.
func (m *testMember) asFollowed() *failover.RemoteCluster {
	files := m.outbound()
	return &failover.RemoteCluster{Endpoints: m.Config.Listen.Client.Strings(), CAFile: files.CAFile, CertFile: files.CertFile, KeyFile: files.KeyFile}
}
