package node_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestFailedSync makes syncing one kind of file fail under a running member. The member stops with that error, acknowledges nothing more, and
// after a restart has everything that it had acknowledged.
func TestFailedSync(t *testing.T) {
	t.Parallel()
	injected := errors.New("input/output error")
	for name, match := range map[string]func(base string) bool{
		"log":      func(base string) bool { return strings.HasSuffix(base, ".seg") },
		"table":    func(base string) bool { return strings.HasSuffix(base, ".sst") },
		"manifest": func(base string) bool { return strings.HasPrefix(base, "MANIFEST-") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := inprocess.NewEtcd(t, 1)[0]
			var broken, gone atomic.Bool
			disk := m.Env.FS
			m.Env.FS = errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if gone.Load() { // what stands still must not disturb the end of the test
					return injected
				}
				switch op.Kind {
				case errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo:
					if broken.Load() && match(filepath.Base(op.Path)) {
						return injected
					}
				}
				return nil
			}))
			m.Start()
			cl := inprocess.Dial(t, m)
			inprocess.Put(t, cl, "before", "v")
			broken.Store(true)
			acked := true
			var err error
			if name == "log" {
				_, err = cl.Put(inprocess.Context(t), "after", "v")
				acked = err == nil
			} else {
				inprocess.Put(t, cl, "after", "v")
				_, err = cl.Defragment(inprocess.Context(t), cl.Endpoints()[0])
			}
			if err == nil {
				t.Error("the call that needed the sync was answered as if it had been done")
			}
			if err := m.WaitWithin(10 * time.Second); !errors.Is(err, injected) {
				t.Errorf("the member exited with %v, want %v", err, injected)
			}
			m.Env.FS = disk
			gone.Store(true)
			dir := m.Config.DataDir // the former one may still be locked: what stands still does not close
			m.Config.DataDir += ".again"
			testkit.Check(t, os.CopyFS(m.Config.DataDir, os.DirFS(dir)))
			key, err := os.ReadFile(dir + ".kek")
			testkit.Check(t, err)
			testkit.Check(t, os.WriteFile(m.Config.DataDir+".kek", key, 0o400))
			// If the applier hangs in the storage engine, the previous listeners stay open until the process exits.
			m.Config.Listen.Client = config.MustURLs("http://" + inprocess.Address(t))
			m.Config.Listen.Peer = config.MustURLs("http://" + inprocess.Address(t))
			m.Config.Advertise.Client = m.Config.Listen.Client
			m.Start()
			cl = inprocess.Dial(t, m)
			inprocess.WantKey(t, cl, "before", "v")
			if acked {
				inprocess.WantKey(t, cl, "after", "v")
			}
		})
	}
}

// TestFullDiskAtStart: the storage engine hangs if it cannot write its manifest. The start returns all the same, with the reason.
func TestFullDiskAtStart(t *testing.T) {
	t.Parallel()
	m := inprocess.NewEtcd(t, 1)[0]
	m.Start()
	inprocess.Put(t, inprocess.Dial(t, m), "before", "v")
	m.Stop()
	m.Env.FS = errorfs.Wrap(m.Env.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite && strings.HasPrefix(filepath.Base(op.Path), "MANIFEST-") {
			return syscall.ENOSPC
		}
		return nil
	}))
	err := m.TryLaunch()
	if err == nil {
		err = m.Wait()
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("the member exited with %v, want %v", err, syscall.ENOSPC)
	}
}

// TestStopOnADeadDisk stops a member while its disk fails: it stops, although parts of it hang.
func TestStopOnADeadDisk(t *testing.T) {
	t.Parallel()
	for _, whose := range []string{"a client's flush", "the log's flush"} {
		t.Run(whose, func(t *testing.T) {
			t.Parallel()
			stopOnADeadDisk(t, whose == "the log's flush")
		})
	}
}

func stopOnADeadDisk(t *testing.T, log bool) {
	injected := errors.New("input/output error")
	m := inprocess.NewEtcd(t, 1, func(_ int, c *config.Config) { c.Raft.SnapshotCount, c.Raft.CatchUpEntries = 30, 10 })[0]
	var dead atomic.Bool
	reached, ending := make(chan struct{}), make(chan struct{})
	m.Env.FS = errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSync && strings.HasPrefix(filepath.Base(op.Path), "MANIFEST-") && dead.CompareAndSwap(true, false) {
			close(reached)
			<-ending
			return injected
		}
		return nil
	}))
	m.Start()
	n := m.Node
	cl := inprocess.Dial(t, m)
	inprocess.Put(t, cl, "k", "v")
	dead.Store(true)
	if log {
		for range 60 {
			inprocess.Put(t, cl, "k", "v")
		}
	} else {
		go func() { // a flush is under way while the member ends; its answer is of no account
			_, _ = cl.Defragment(t.Context(), cl.Endpoints()[0])
		}()
	}
	<-reached
	ctx, cancel := node.StopContext()
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- n.Stop(ctx) }()
	m.AwaitLog("closing server")
	if !log {
		<-n.Stopping()
	}
	close(ending)
	select {
	case err := <-ended:
		m.Node = nil
		if !errors.Is(err, injected) {
			t.Errorf("the member exited with %v, want %v", err, injected)
		}
	case <-time.After(15 * time.Second):
		t.Fatal("the member does not end")
	}
}
