package node_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// flipBit changes one bit in the middle of the largest file of a member's state whose name has that in it.
func flipBit(t *testing.T, m *inprocess.Member, name string) string {
	return flipBitAt(t, m, name, 0.5)
}

// flipBitAt does so at a place from 0 to 1 in the file.
func flipBitAt(t *testing.T, m *inprocess.Member, name string, place float64) string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(m.Config.DataDir, "state-*", "*"+name+"*"))
	testkit.Check(t, err)
	var path string
	var data []byte
	for _, f := range files {
		if d, err := os.ReadFile(f); err == nil && len(d) > len(data) {
			path, data = f, d
		}
	}
	if path == "" {
		t.Fatalf("no file of the state is called %s", name)
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	testkit.Check(t, err)
	at := int64(float64(len(data)) * place)
	_, err = f.WriteAt([]byte{data[at] ^ 4}, at)
	testkit.Check(t, errors.Join(err, f.Close()))
	return path
}

// valueOf is what fill writes: no compression makes it small.
func valueOf(i int) string {
	b := make([]byte, 1500)
	rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}).Read(b)
	return string(b)
}

// fill writes keys and has them flushed, so that tables hold them.
func fill(t *testing.T, members []*inprocess.Member, keys int) {
	t.Helper()
	cl := inprocess.Dial(t, members...)
	for i := range keys {
		inprocess.Put(t, cl, fmt.Sprintf("k%05d", i), valueOf(i))
	}
	inprocess.Settle(members...)
	for _, e := range cl.Endpoints() {
		_, err := cl.Defragment(inprocess.Context(t), e)
		testkit.Check(t, err)
	}
}

// wantFilled reads from one member alone what fill has written, without asking the others.
func wantFilled(t *testing.T, m *inprocess.Member, keys int) {
	t.Helper()
	resp, err := inprocess.Dial(t, m).Get(inprocess.Context(t), "k", clientv3.WithPrefix(), clientv3.WithSerializable())
	testkit.Check(t, err)
	if len(resp.Kvs) != keys {
		t.Fatalf("%d keys, want %d", len(resp.Kvs), keys)
	}
	for i, kv := range resp.Kvs {
		if string(kv.Value) != valueOf(i) {
			t.Fatalf("%s has a wrong value", kv.Key)
		}
	}
}

// TestDamagedStateAtStart: a member of three whose state was damaged while it did not run takes that of another one before it serves.
func TestDamagedStateAtStart(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := inprocess.NewEtcd(t, 3)
	inprocess.Start(members...)
	fill(t, members, 300)
	hurt := members[1]
	for _, name := range []string{"MANIFEST-", ".sst", "OPTIONS-", "marker."} {
		hurt.Stop()
		path := flipBit(t, hurt, name)
		inprocess.Put(t, inprocess.Dial(t, members[0], members[2]), "meanwhile", name)
		hurt.Start()
		inprocess.WantKey(t, inprocess.Dial(t, hurt), "meanwhile", name)
		wantFilled(t, hurt, 300)
		hurt.AwaitLog("replaced the corrupt state")
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s is still there: %v", path, err)
		}
	}
}

// TestDamageFoundByScrub: a table is damaged where nobody reads. The member serves, and takes another state as soon as the scrub names it.
func TestDamageFoundByScrub(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := inprocess.NewEtcd(t, 3, func(_ int, c *config.Config) { c.Seal.ScrubBytesPerSecond = 1 << 30 })
	inprocess.Start(members...)
	fill(t, members, 300)
	hurt := inprocess.Settle(members...)
	hurt.Stop()
	path := flipBit(t, hurt, ".sst")
	hurt.Start()
	inprocess.Put(t, inprocess.Dial(t, hurt), "meanwhile", "v")
	hurt.AwaitLog("the scrub found a corrupt file")
	hurt.AwaitLog("replaced the corrupt state")
	wantFilled(t, hurt, 300)
	if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s is still there: %v", path, err)
	}
	testkit.Until(t, "the metric falls", func() bool { return hurt.Scrape()["holdfast_damaged_files"].GetMetric()[0].GetGauge().GetValue() == 0 })
}

// TestDamageIsRead: what a client reads is damaged. It gets every key, from this member or another one, and the member replaces its state.
func TestDamageIsRead(t *testing.T) {
	t.Parallel()
	members := inprocess.NewEtcd(t, 3, func(_ int, c *config.Config) { c.Seal.ScrubBytesPerSecond = 0 })
	inprocess.Start(members...)
	fill(t, members, 300)
	for _, hurt := range members {
		hurt.Stop()
		flipBit(t, hurt, ".sst")
		hurt.Start()
		wantFilled(t, hurt, 300)
		hurt.AwaitLog("replaced the corrupt state")
	}
}

// TestDamageEverywhere: every member has a damaged table, each at another place, so none has a whole good state. They make one of what
// they can still read.
func TestDamageEverywhere(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := inprocess.NewEtcd(t, 3, func(_ int, c *config.Config) { c.Seal.ScrubBytesPerSecond = 1 << 30 })
	inprocess.Start(members...)
	fill(t, members, 300)
	for i, m := range members {
		m.Stop()
		flipBitAt(t, m, ".sst", 0.3+0.2*float64(i))
	}
	inprocess.Start(members...)
	cl := inprocess.Dial(t, members...)
	for i := range 50 { // the members apply meanwhile
		inprocess.Put(t, cl, "meanwhile", fmt.Sprint(i))
	}
	composed := 0
	for _, m := range members {
		m.AwaitLog("replaced the corrupt state")
		wantFilled(t, m, 300)
		composed += strings.Count(m.Log.String(), "assembling a state")
	}
	if composed == 0 {
		t.Error("no state was composed: some member had a whole good one")
	}
	hashes := map[uint32]bool{}
	for _, m := range members {
		inprocess.WantKey(t, inprocess.Dial(t, m), "meanwhile", "49")
		h, err := cl.HashKV(inprocess.Context(t), m.Config.Advertise.Client.Strings()[0], 0)
		testkit.Check(t, err)
		hashes[h.Hash] = true
	}
	if len(hashes) != 1 {
		t.Errorf("the members differ: %v", hashes)
	}
}

// TestDamageOfSoleMember: nobody has a good copy, so the member ends with the reason.
func TestDamageOfSoleMember(t *testing.T) {
	t.Parallel()
	m := inprocess.NewEtcd(t, 1)[0]
	m.Start()
	fill(t, []*inprocess.Member{m}, 300)
	m.Stop()
	flipBit(t, m, "MANIFEST-")
	m.StartFails("corrupt")
	flipBit(t, m, "MANIFEST-") // and back
	flipBit(t, m, ".sst")
	m.Launch()
	m.AwaitReady()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second) // the client asks again and again
	defer cancel()
	resp, err := inprocess.Dial(t, m).Get(ctx, "k", clientv3.WithPrefix())
	if err == nil {
		t.Errorf("%d keys were served out of a damaged table", len(resp.Kvs))
	}
	if err := m.WaitWithin(10 * time.Second); fault.From(err).Kind != fault.Corrupt {
		t.Errorf("the member exited with %v, want a corruption error", err)
	}
}

func TestRefusedForceDoesNotPreventRepair(t *testing.T) {
	t.Parallel()
	members := inprocess.NewEtcd(t, 3)
	inprocess.Start(members...)
	fill(t, members, 10)
	m := members[1]
	m.Stop()
	m.Config.Bootstrap.ForceNewCluster = true
	m.StartFails("another member of the cluster is running")
	flipBit(t, m, "OPTIONS-")
	m.Start()
	m.AwaitLog("replaced the corrupt state")
	wantFilled(t, m, 10)
}
