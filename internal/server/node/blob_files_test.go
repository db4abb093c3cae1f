package node_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// blobKeys is the number of large values that the tests in this file write.
const blobKeys = 30

func blobKey(i int) string { return fmt.Sprintf("large/%02d", i) }

// blobValue returns a version of a key's value, which is large enough for a blob file.
func blobValue(i, version int) string { return valueOf(i) + valueOf(version<<8|i) }

// blobFiles returns the paths of the member's blob files.
func blobFiles(m *inprocess.Member) []string {
	m.T.Helper()
	paths, err := filepath.Glob(filepath.Join(m.Config.DataDir, "state-*", "*.blob"))
	testkit.Check(m.T, err)
	return paths
}

// fillBlobs writes large values and moves them to blob files.
func fillBlobs(t *testing.T, cl *clientv3.Client, members ...*inprocess.Member) {
	t.Helper()
	for i := range blobKeys {
		inprocess.Put(t, cl, blobKey(i), blobValue(i, 0))
	}
	for _, m := range members {
		own := cl
		if len(members) > 1 {
			own = inprocess.Dial(t, m)
		}
		inprocess.WantKey(t, own, blobKey(blobKeys-1), blobValue(blobKeys-1, 0)) // the member has applied all writes
		_, err := own.Defragment(inprocess.Context(t), own.Endpoints()[0])
		testkit.Check(t, err)
		if len(blobFiles(m)) == 0 {
			t.Fatalf("%s has no blob file", m.Config.Name)
		}
	}
}

// wantBlobs reads the large values with a serializable request. The keys below replaced must have
// version 1 of their value.
func wantBlobs(t *testing.T, cl *clientv3.Client, replaced int) {
	t.Helper()
	resp, err := cl.Get(inprocess.Context(t), "large/", clientv3.WithPrefix(), clientv3.WithSerializable())
	testkit.Check(t, err)
	if len(resp.Kvs) != blobKeys {
		t.Fatalf("got %d keys, want %d", len(resp.Kvs), blobKeys)
	}
	for i, kv := range resp.Kvs {
		if want := blobValue(i, min(max(replaced-i, 0), 1)); string(kv.Value) != want {
			t.Fatalf("%s has a wrong value of %d bytes", kv.Key, len(kv.Value))
		}
	}
}

// wantRepaired waits until the member has replaced its state, which contained the file at path.
func wantRepaired(t *testing.T, m *inprocess.Member, path string) {
	t.Helper()
	m.AwaitLog("replaced the corrupt state")
	wantBlobs(t, inprocess.Dial(t, m), 0)
	testkit.Until(t, "the corrupt state is deleted", func() bool {
		_, err := os.Stat(filepath.Dir(path))
		return errors.Is(err, os.ErrNotExist)
	})

	if len(blobFiles(m)) == 0 {
		t.Error("the new state has no blob file")
	}
}

// blobCluster starts three members with blob files, and returns one of them.
func blobCluster(t *testing.T) *inprocess.Member {
	t.Helper()
	members := inprocess.NewEtcd(t, 3, func(_ int, c *config.Config) { c.Seal.ScrubBytesPerSecond = 0 })
	inprocess.Start(members...)
	fillBlobs(t, inprocess.Dial(t, members...), members...)
	return members[1]
}

// TestCorruptBlobFile corrupts a blob file of a stopped member in several ways. A client must get
// the correct values, and the member must replace its state.
func TestCorruptBlobFile(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	m := blobCluster(t)
	for _, place := range []float64{0, 0.5, 0.9999} { // the file header, a value and the footer
		m.Stop()
		path := flipBitAt(t, m, ".blob", place)
		m.Start()
		wantBlobs(t, inprocess.Dial(t, m), 0)
		wantRepaired(t, m, path)
	}

	m.Stop()
	path := blobFiles(m)[0]
	testkit.Check(t, os.Truncate(path, 1000))
	m.Start()
	wantBlobs(t, inprocess.Dial(t, m), 0)
	wantRepaired(t, m, path)

	// Without a read, the scrub must find the corruption.
	m.Stop()
	path = flipBit(t, m, ".blob")
	m.Config.Seal.ScrubBytesPerSecond = 1 << 30
	m.Start()
	m.AwaitLog("the scrub found a corrupt file")
	wantRepaired(t, m, path)
}

// TestScrubFindsMissingFiles removes files of the state. The scrub must report them whether the member
// is running or stopped, although a running member can still read them.
func TestScrubFindsMissingFiles(t *testing.T) {
	t.Parallel()
	m := inprocess.NewEtcd(t, 1, func(_ int, c *config.Config) { c.Seal.ScrubBytesPerSecond = 0 })[0]
	m.Start()
	cl := inprocess.Dial(t, m)
	fillBlobs(t, cl, m)
	wantBlobs(t, cl, 0)
	m.Stop()
	scrub := func(d *datadir.Dir, want ...string) {
		t.Helper()
		var got []string
		testkit.Check(t, d.Scrub(t.Context(), datadir.Unlimited, func(f seal.Finding) { got = append(got, f.Path) }))
		if slices.Sort(want); !slices.Equal(got, want) {
			t.Errorf("the scrub reported %v, want %v", got, want)
		}
	}
	stopped := func(want ...string) {
		t.Helper()
		d, err := datadir.OpenExisting(m.Config, m.Env.DataDir())
		testkit.Check(t, err)
		scrub(d, want...)
		testkit.Check(t, d.Close())
	}
	stopped()

	m.Start()
	wantBlobs(t, inprocess.Dial(t, m), 0)
	scrub(m.Node.Data)
	blob := blobFiles(m)[0]
	testkit.Check(t, os.Remove(blob))
	scrub(m.Node.Data, blob)
	m.Stop()
	tables, err := filepath.Glob(filepath.Join(filepath.Dir(blob), "*.sst"))
	testkit.Check(t, err)
	testkit.Check(t, os.Remove(tables[0]))
	stopped(blob, tables[0])
}

func TestScrubFindsWhatPreventsTheNextStart(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Config.Seal.ScrubBytesPerSecond = 0
	m.Start()
	m.Stop()
	m.Start() // begins another segment
	inprocess.Settle(m)
	segments, err := filepath.Glob(filepath.Join(m.Config.DataDir, "log", "*.seg"))
	testkit.Check(t, err)
	aside := filepath.Join(t.TempDir(), "aside")
	check := func(d *datadir.Dir, paths ...string) {
		t.Helper()
		findings := func() (n int) {
			testkit.Check(t, d.Scrub(t.Context(), datadir.Unlimited, func(seal.Finding) { n++ }))
			return n
		}
		for _, path := range append(paths, segments[len(segments)-1], d.Path("pki/member"), d.Path("pki/identity"), d.Path("pki/secret")) {
			testkit.Check(t, os.Rename(path, aside))
			if findings() == 0 {
				t.Errorf("the scrub passed without %s", path)
			}
			testkit.Check(t, os.Rename(aside, path))
		}
		if n := findings(); n != 0 {
			t.Errorf("the scrub of an intact directory had %d findings", n)
		}
	}
	check(m.Node.Data, segments[0])
	state := m.Node.Store.StateDir()
	m.Stop()
	d, err := datadir.OpenExisting(m.Config, m.Env.DataDir())
	testkit.Check(t, err)
	check(d, d.Path("log"), state)
	testkit.Check(t, d.Close())
}

// rewritePause is a file system that pauses the first blob file rewrite after it has created its
// output.
type rewritePause struct {
	vfs.FS
	used           atomic.Bool
	paused, resume chan struct{}
}

// Create implements vfs.FS.
func (p *rewritePause) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := p.FS.Create(name, category)
	if err != nil || !strings.Contains(string(category), "rewrite") || p.used.Swap(true) {
		return f, err
	}
	return &pausedFile{File: f, pause: sync.OnceFunc(func() { close(p.paused); <-p.resume })}, nil
}

// pausedFile calls pause before it is synced.
type pausedFile struct {
	vfs.File
	pause func()
}

// Sync implements vfs.File.
func (f *pausedFile) Sync() error { f.pause(); return f.File.Sync() }

// SyncData implements vfs.File.
func (f *pausedFile) SyncData() error { f.pause(); return f.File.SyncData() }

// TestRotationDuringBlobRewrite rotates the data keys while one blob file is open for reading and
// its replacement is being written with the previous keys. Both must remain readable, and the
// previous keys must be destroyed.
func TestRotationDuringBlobRewrite(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	disk := &rewritePause{FS: m.Env.FS, paused: make(chan struct{}), resume: make(chan struct{})}
	m.Env.FS = disk
	m.Launch()
	resume := sync.OnceFunc(func() { close(disk.resume) })
	t.Cleanup(resume)
	m.AwaitReady()
	inprocess.Settle(m)
	cl := m.Client()
	fillBlobs(t, cl, m)
	wantBlobs(t, cl, 0)

	const replaced = blobKeys / 5
	var revision int64
	for i := range replaced {
		resp, err := cl.Put(inprocess.Context(t), blobKey(i), blobValue(i, 1))
		testkit.Check(t, err)
		revision = resp.Header.Revision
	}
	_, err := cl.Compact(inprocess.Context(t), revision, clientv3.WithCompactPhysical())
	testkit.Check(t, err)
	defragmented := make(chan error, 1)
	go func(ctx context.Context) {
		_, err := cl.Defragment(ctx, cl.Endpoints()[0])
		defragmented <- err
	}(t.Context())
	select {
	case <-disk.paused:
	case err := <-defragmented:
		t.Fatalf("the defragmentation has ended without a rewrite: %v", err)
	}

	keys := func(op admintypes.SealOp) (s admintypes.SealState) {
		t.Helper()
		s = inprocess.Call(t, m, api.Seal, admintypes.SealRequest{Op: op})
		return s
	}
	previous := keys(admintypes.SealProgress).Generation
	if s := keys(admintypes.SealRotateData); s.Generation <= previous {
		t.Fatalf("the keys were not rotated: %+v", s)
	}
	wantBlobs(t, cl, replaced)
	resume()
	testkit.Check(t, <-defragmented)
	testkit.Until(t, "the previous keys are destroyed", func() bool { return len(keys(admintypes.SealProgress).Generations) == 1 })
	wantBlobs(t, cl, replaced)

	// A sole member cannot repair itself, so the values must come from the re-encrypted files.
	m.Stop()
	m.Start()
	wantBlobs(t, m.Client(), replaced)
}
