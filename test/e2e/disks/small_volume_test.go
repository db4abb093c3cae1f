package disks

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// smallVolume is a cluster whose member 0 has its data on a memory file system.
type smallVolume struct {
	*fixture.TestCluster
	remount    func(options string)
	rows, size int
	deleted    func(row int) bool
}

// atFillLevels runs test once for each amount of free space, in MiB. The gate has only the first.
func atFillLevels(t *testing.T, levels []int64, test func(t *testing.T, free int64)) {
	t.Parallel()
	for _, free := range sample.Pick(levels[:1], levels) {
		t.Run(fmt.Sprintf("%dMiB", free), func(t *testing.T) {
			t.Parallel()
			test(t, free)
		})
	}
}

func layOutSmallVolume(t *testing.T, members int, extra ...string) *smallVolume {
	c := fixture.WithClients(t, clustertest.New(t, clustertest.Etcd, members, clustertest.Flags(extra...)))
	v := &smallVolume{TestCluster: c, remount: fixture.SmallDisk(t, c, 1500), deleted: func(int) bool { return false }}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%d MiB are free", v.free()>>20)
		}
	})
	return v
}

func (v *smallVolume) startAll() *smallVolume {
	v.Start()
	return v
}

func (v *smallVolume) usage() (used, free int64) {
	var s syscall.Statfs_t
	testkit.Check(v.T, syscall.Statfs(v.Members[0].DataDir, &s))
	return int64(s.Blocks-s.Bfree) * int64(s.Bsize), int64(s.Bavail) * int64(s.Bsize)
}

func (v *smallVolume) free() int64 { _, free := v.usage(); return free }

// leave waits until the member writes nothing, and resizes the volume so that mib MiB are free.
func (v *smallVolume) leave(mib int64) {
	used, since := int64(0), time.Now()
	testkit.Until(v.T, "the volume is quiet", func() bool {
		if now, _ := v.usage(); now != used {
			used, since = now, time.Now()
		}
		return time.Since(since) > 2*time.Second
	})
	v.remount(fmt.Sprintf("size=%d", used+mib<<20))
}

func (v *smallVolume) logs(text string) {
	v.T.Helper()
	if !fixture.LogsWithin(v.Members[0].Process, text, 5*time.Minute) {
		v.T.Fatalf("the member did not log %q", text)
	}
}

func (v *smallVolume) context() context.Context {
	ctx, cancel := context.WithTimeout(v.T.Context(), 10*time.Minute)
	v.T.Cleanup(cancel)
	return ctx
}

func (v *smallVolume) key(row int) string { return fmt.Sprintf("row/%07d", row) }

func (v *smallVolume) value(row int) []byte {
	var seed [32]byte
	copy(seed[:], v.key(row))
	value := make([]byte, v.size)
	_, _ = rand.NewChaCha8(seed).Read(value)
	return value
}

// write adds mib MiB of incompressible values of the given size, or stops at the first error.
func (v *smallVolume) write(mib, size int) error {
	cl, ctx := v.Dial(len(v.Members)-1), v.context()
	v.size = size
	for end := v.rows + mib<<20/size; v.rows < end; {
		var ops []clientv3.Op
		for i := range min(128, 1<<20/size) {
			ops = append(ops, clientv3.OpPut(v.key(v.rows+i), string(v.value(v.rows+i))))
		}
		if _, err := cl.Txn(ctx).Then(ops...).Commit(); err != nil {
			return err
		}
		v.rows += len(ops)
	}
	return nil
}

// deleteAndCompact deletes n of every 100 rows, so that every file keeps some live values.
func (v *smallVolume) deleteAndCompact(n int) {
	cl, ctx := v.Dial(0), v.context()
	var revision int64
	for row := 0; row < v.rows; row += 100 {
		r, err := cl.Delete(ctx, v.key(row), clientv3.WithRange(v.key(row+n)))
		testkit.Check(v.T, err)
		revision = r.Header.Revision
	}
	_, err := cl.Compact(ctx, revision)
	testkit.Check(v.T, err)
	v.deleted = func(row int) bool { return row%100 < n }
}

// serves checks the first rows on member 0, byte for byte.
func (v *smallVolume) serves(rows int, options ...clientv3.OpOption) {
	v.T.Helper()
	select {
	case <-v.Members[0].Done():
		v.T.Fatalf("the member has exited: %v", v.Members[0].Wait())
	default:
	}
	cl, ctx, page := v.Dial(0), v.context(), 2<<20/v.size
	for from := 0; from < rows; from += page {
		to := min(from+page, rows)
		r, err := cl.Get(ctx, v.key(from), append(options, clientv3.WithRange(v.key(to)))...)
		testkit.Check(v.T, err)
		got := map[string][]byte{}
		for _, kv := range r.Kvs {
			got[string(kv.Key)] = kv.Value
		}
		for row := from; row < to; row++ {
			if value, ok := got[v.key(row)]; ok == v.deleted(row) || ok && !bytes.Equal(value, v.value(row)) {
				v.T.Fatalf("row %d is wrong (found: %t)", row, ok)
			}
		}
	}
}

// survivesCrash checks the data before and after a crash.
func (v *smallVolume) survivesCrash() {
	v.T.Helper()
	v.serves(v.rows)
	v.Members[0].Kill()
	v.Members[0].Start()
	v.serves(v.rows)
}

func (v *smallVolume) acceptsWrites() {
	v.T.Helper()
	cl, ctx := v.Dial(0), v.context()
	testkit.Until(v.T, "writes are accepted", func() bool { _, err := cl.Put(ctx, "probe", ""); return err == nil })
}

// enlarge follows the documented step, and waits until the member is back in service.
func (v *smallVolume) enlarge() {
	v.T.Helper()
	v.remount("size=1500m")
	v.acceptsWrites()
}

func (v *smallVolume) isIntact() {
	v.T.Helper()
	v.serves(v.rows)
	testkit.Check(v.T, v.Members[0].Stop())
	if out, err := v.Run("debug", "scrub", "--made-by", "etcd", "--data-dir", v.Members[0].DataDir); err != nil {
		v.T.Errorf("scrub: %v\n%s", err, out)
	}
}

func (v *smallVolume) defragment() error {
	_, err := v.Dial(0).Defragment(v.context(), v.Members[0].URL(clustertest.Client))
	return err
}

// withValueSizes runs test with values that are stored in tables, and in blob files. The gate has
// only the latter, which take less time to write.
func withValueSizes(t *testing.T, levels []int64, test func(t *testing.T, free int64, size int)) {
	t.Parallel()
	sizes := map[string]int{"blobs": 64 << 10}
	if sample.Full() {
		sizes["tables"] = 1900
	}
	for name, size := range sizes {
		t.Run(name, func(t *testing.T) { atFillLevels(t, levels, func(t *testing.T, free int64) { test(t, free, size) }) })
	}
}

func TestDefragmentationOnFullVolumeKeepsData(t *testing.T) {
	withValueSizes(t, []int64{20, 0, 150}, func(t *testing.T, free int64, size int) {
		v := layOutSmallVolume(t, 1).startAll()
		testkit.Check(t, v.write(200, size))
		v.deleteAndCompact(15)
		v.leave(free)
		err := v.defragment()
		t.Logf("%d MiB are free after the defragmentation (error: %v)", v.free()>>20, err)
		if err != nil && (free > 128 || !strings.Contains(err.Error(), "not enough free disk space")) {
			t.Errorf("defragmentation: %v", err)
		}
		if free > 128 {
			v.acceptsWrites() // the temporary copies have raised no alarm
		}
		v.survivesCrash()
		v.enlarge()
		testkit.Check(t, v.defragment())
		v.isIntact()
	})
}

// TestCompactionFreesFullVolume writes until the alarm is raised, and recovers without more disk space.
func TestCompactionFreesFullVolume(t *testing.T) {
	withValueSizes(t, []int64{48, 120}, func(t *testing.T, free int64, size int) {
		v := layOutSmallVolume(t, 1).startAll()
		v.remount("size=540m")
		if err := v.write(540, size); err == nil || !strings.Contains(err.Error(), "database space exceeded") {
			t.Fatalf("filling the volume: got %v, want database space exceeded", err)
		}
		v.leave(free)
		v.survivesCrash()
		v.deleteAndCompact(75)
		testkit.Check(t, testkit.Poll(t.Context(), 5*time.Minute, func() error {
			if free := v.free(); free <= 256<<20 {
				return fmt.Errorf("%d MiB are free, want more than twice the reserve", free>>20)
			}
			return nil
		}))
		v.acceptsWrites()
		v.isIntact()
	})
}

// TestReencryptionWaitsForSpace fills the volume after a rotation has passed its own check.
func TestReencryptionWaitsForSpace(t *testing.T) {
	atFillLevels(t, []int64{2, 20, 140}, func(t *testing.T, free int64) {
		socket := fixture.SocketPath(t)
		v := layOutSmallVolume(t, 1, "--admin-socket", socket).startAll()
		testkit.Check(t, v.write(80, 64<<10))
		rotate := []string{"rotate", "data-keys", "--no-wait", "--rate", "8MiB", "--endpoints", "unix://" + socket}
		v.leave(free)
		if out, err := v.Run(rotate...); err == nil || !strings.Contains(out, "not enough free disk space") {
			t.Fatalf("the rotation was not refused: %v\n%s", err, out)
		}
		v.enlarge()
		if out, err := v.Run(rotate...); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		testkit.Until(v.T, "a file of the state is being copied", func() bool {
			_, err := os.Stat(filepath.Join(v.Members[0].DataDir, "state-1", "REENCRYPT.tmp"))
			return err == nil
		})
		v.Members[0].Signal(syscall.SIGSTOP)
		v.leave(free)
		v.Members[0].Signal(syscall.SIGCONT)
		if free < 16 {
			v.logs("re-encryption is blocked")
		}
		first := v.Members[0].Process
		v.survivesCrash()
		v.enlarge()
		if done := "re-encrypted every file"; !first.Log.Contains(done) {
			v.logs(done)
		}
		v.isIntact()
	})
}

func TestSnapshotReceptionWaitsForSpace(t *testing.T) {
	atFillLevels(t, []int64{40, 0, 130}, func(t *testing.T, free int64) {
		v := layOutSmallVolume(t, 3, "--snapshot-count", "20", "--snapshot-catchup-entries", "10").startAll()
		testkit.Check(t, v.write(2, 64<<10))
		old := v.rows
		v.serves(old)
		testkit.Check(t, v.Members[0].Stop())
		v.Settle()
		testkit.Check(t, v.write(140, 64<<10))
		v.leave(free)
		for range 2 {
			v.Members[0].Kill()
			v.Members[0].Launch()
			v.logs("are available, and the next step needs")
			v.serves(old, clientv3.WithSerializable())
		}
		v.enlarge()
		v.isIntact()
	})
}

func TestRepairWaitsForSpace(t *testing.T) {
	atFillLevels(t, []int64{0, 50}, func(t *testing.T, free int64) {
		v := layOutSmallVolume(t, 3, "--seal-scrub-bytes-per-second", "1000000000").startAll()
		testkit.Check(t, v.write(80, 64<<10))
		v.serves(v.rows)
		testkit.Check(t, v.Members[0].Stop())
		blobs, err := filepath.Glob(filepath.Join(v.Members[0].DataDir, "state-1", "*.blob"))
		testkit.Check(t, err)
		testkit.Check(t, flipByte(blobs[len(blobs)-1], 30_000, 1))
		v.leave(free)
		for range 2 {
			v.Members[0].Kill()
			v.Members[0].Launch()
			v.logs("no room for a second copy")
			v.serves(100) // these rows are in other files
		}
		v.enlarge()
		v.logs(repairEnds)
		v.isIntact()
	})
}

func TestImportWithoutSpaceFailsCleanly(t *testing.T) {
	atFillLevels(t, []int64{30, 1, 70}, func(t *testing.T, free int64) {
		source, snapshot := layOutSmallVolume(t, 1).startAll(), filepath.Join(t.TempDir(), "snapshot.db")
		testkit.Check(t, source.write(64, 64<<10))
		source.MustCtl("--command-timeout=2m", "snapshot", "save", snapshot)
		v := layOutSmallVolume(t, 1)
		v.rows, v.size = source.rows, source.size
		v.leave(free)
		args := []string{"import", "etcd", snapshot, "--data-dir", v.Members[0].DataDir, "--name", "m0", "--peer-urls", v.Members[0].URL(clustertest.Peer)}
		if out, err := v.Run(args...); err == nil || !strings.Contains(out, "enlarge the volume") || v.free()>>20 < free-1 {
			t.Fatalf("the import left %d bytes free: %v\n%s", v.free(), err, out)
		}
		v.remount("size=1500m")
		if out, err := v.Run(args...); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		v.startAll().acceptsWrites()
		v.isIntact()
	})
}

// TestUnfinishedOutputIsRemoved starts a member whose volume is full of abandoned output.
func TestUnfinishedOutputIsRemoved(t *testing.T) {
	atFillLevels(t, []int64{0, 8}, func(t *testing.T, free int64) {
		v := layOutSmallVolume(t, 1).startAll()
		testkit.Check(t, v.write(40, 64<<10))
		v.Members[0].Kill()
		testkit.Check(t, os.Mkdir(filepath.Join(v.Members[0].DataDir, "state-2"), 0o700))
		for _, name := range []string{"state-1/000900.blob", "state-1/000901.sst", "state-1/REENCRYPT.tmp", "state-2/000005.sst"} {
			testkit.Check(t, os.WriteFile(filepath.Join(v.Members[0].DataDir, name), make([]byte, 64<<20), 0o600))
		}
		v.leave(free)
		v.startAll().acceptsWrites()
		if v.free() < 220<<20 {
			t.Error("unfinished files remain")
		}
		v.isIntact()
	})
}
