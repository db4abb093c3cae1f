package node_test

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// put writes a key. It tries again during an election, because tests write right after they stop or revoke a leader.
func put(t *testing.T, cl *clientv3.Client, key, value string) {
	t.Helper()
	ctx := timeout(t)
	_, err := cl.Put(ctx, key, value)
	for ctx.Err() == nil && (errors.Is(err, rpctypes.ErrTimeoutDueToLeaderFail) || errors.Is(err, rpctypes.ErrNoLeader)) {
		_, err = cl.Put(ctx, key, value)
	}
	check(t, err)
}

func wantKey(t *testing.T, cl *clientv3.Client, key, value string) {
	t.Helper()
	resp, err := cl.Get(timeout(t), key)
	check(t, err)
	if len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != value {
		t.Fatalf("%s: got %v, want %q", key, resp.Kvs, value)
	}
}

func TestStartRestart(t *testing.T) {
	t.Parallel()
	m := etcdCluster(t, 1)[0]
	m.Start()
	put(t, dial(t, m), "k", "v")
	begin := time.Now()
	m.Stop()
	if took := time.Since(begin); took > 10*time.Second { // it has waited for its clients
		t.Errorf("the stop took %s", took)
	}
	m.Start()
	cl := dial(t, m)
	wantKey(t, cl, "k", "v")
	put(t, cl, "k", "v2")
	wantKey(t, cl, "k", "v2")
	if _, err := os.Stat(m.Config.DataDir + ".kek"); err != nil {
		t.Errorf("the key is not beside the data directory: %v", err)
	}
	if !m.Log.Contains("plain text") {
		t.Error("the weakening is not in the log")
	}
}

// TestRefusals starts an existing member on a damaged or changed directory: it never starts as a new one.
func TestRefusals(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		spoil func(t *testing.T, c *config.Config)
		want  string
	}{
		"wrong key": {func(t *testing.T, c *config.Config) {
			check(t, os.Remove(c.DataDir+".kek"))
			c.Seal.KEK = "env:HOLDFAST_TEST_WRONG_KEK"
		}, "key"},
		"key lost": {func(t *testing.T, c *config.Config) { check(t, os.Remove(c.DataDir+".kek")) }, "does not exist"},
		"keyring damaged": {func(t *testing.T, c *config.Config) {
			path := filepath.Join(c.DataDir, "KEYRING")
			data, err := os.ReadFile(path)
			check(t, err)
			data[len(data)/2] ^= 1
			check(t, os.WriteFile(path, data, 0o600))
		}, "/KEYRING: "},
		"keyring lost": {func(t *testing.T, c *config.Config) { check(t, os.Remove(filepath.Join(c.DataDir, "KEYRING"))) }, "no KEYRING"},
		"log lost":     {func(t *testing.T, c *config.Config) { check(t, os.RemoveAll(filepath.Join(c.DataDir, "log"))) }, "as a new member"},
		"marker lost":  {func(t *testing.T, c *config.Config) { check(t, os.Remove(filepath.Join(c.DataDir, "CURRENT"))) }, ""},
		"everything but the keyring lost": {func(t *testing.T, c *config.Config) {
			names, err := os.ReadDir(c.DataDir)
			check(t, err)
			for _, n := range names {
				if n.Name() != "KEYRING" && n.Name() != "pki" {
					check(t, os.RemoveAll(filepath.Join(c.DataDir, n.Name())))
				}
			}
		}, "will not reinitialize"},
		"memberInfo lost": {func(t *testing.T, c *config.Config) { check(t, os.Remove(filepath.Join(c.DataDir, "pki", "member"))) }, "without the file pki/member"},
		"made otherwise":  {func(t *testing.T, c *config.Config) { c.Mode = config.ModeServer }, "holdfast etcd"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := etcdCluster(t, 1)[0]
			m.Start()
			put(t, dial(t, m), "k", "v")
			m.Stop()
			test.spoil(t, m.Config)
			m.StartFails(test.want)
		})
	}
}

func TestForeignDirectory(t *testing.T) {
	t.Parallel()
	m := etcdCluster(t, 1)[0]
	check(t, os.MkdirAll(filepath.Join(m.Config.DataDir, "member", "snap"), 0o700))
	check(t, os.WriteFile(filepath.Join(m.Config.DataDir, "member", "snap", "db"), []byte("bbolt"), 0o600))
	m.StartFails("the source is not etcd data")
	check(t, os.RemoveAll(filepath.Join(m.Config.DataDir, "member")))
	m.StartFails("cannot create an empty cluster")
	m = etcdCluster(t, 1)[0]
	check(t, os.MkdirAll(filepath.Join(m.Config.DataDir, "diaries"), 0o700))
	m.StartFails("diaries")
	if names, err := os.ReadDir(m.Config.DataDir); err != nil || len(names) != 1 {
		t.Errorf("something was written into a foreign directory: %v %v", names, err)
	}
}

func TestLocked(t *testing.T) {
	t.Parallel()
	m := etcdCluster(t, 1)[0]
	m.Start()
	second := etcdCluster(t, 1)[0]
	second.Config = m.Config
	second.StartFails("the data directory is in use by another process")
}

func TestThreeMembers(t *testing.T) {
	t.Parallel()
	members := etcdCluster(t, 3)
	inprocess.Start(members...)
	for _, m := range members {
		m.AwaitLog("feature level raised") // all began at the level at which a member of any release would have
	}
	for i, m := range members {
		put(t, dial(t, m), fmt.Sprintf("k%d", i), "v")
	}
	for _, m := range members {
		cl := dial(t, m)
		for i := range members {
			wantKey(t, cl, fmt.Sprintf("k%d", i), "v")
		}
	}
	// The leader goes in order: the others have one again at once.
	lead := inprocess.Settle(members...)
	begin := time.Now()
	lead.Stop()
	if took := time.Since(begin); took > 10*time.Second { // it has waited for its clients
		t.Errorf("the leader's stop took %s", took)
	}
	var rest []*testMember
	for _, m := range members {
		if m != lead {
			rest = append(rest, m)
		}
	}
	put(t, dial(t, rest...), "after", "v")
	lead.Start()
	wantKey(t, dial(t, lead), "after", "v")
	if lead.Log.Contains("level=ERROR") {
		t.Errorf("errors in normal operation:\n%s", lead.Log)
	}
}

// TestAddRemove adds a member to a running cluster as etcd's users do, and removes one, which then stops by itself.
func TestAddRemove(t *testing.T) {
	t.Parallel()
	members := etcdCluster(t, 3, func(_ int, c *config.Config) { c.Raft.StrictReconfig = false })
	late := members[2]
	for _, m := range members[:2] {
		parts := strings.Split(m.Config.Bootstrap.InitialCluster, ",")
		m.Config.Bootstrap.InitialCluster = strings.Join(parts[:2], ",")
	}
	inprocess.Start(members[:2]...)
	cl := dial(t, members[:2]...)
	put(t, cl, "k", "v")
	_, err := cl.MemberAdd(timeout(t), late.Config.Advertise.Peer.Strings())
	check(t, err)
	late.Config.Bootstrap.State = "existing"
	late.Start()
	wantKey(t, dial(t, late), "k", "v")
	list, err := cl.MemberList(timeout(t))
	check(t, err)
	if len(list.Members) != 3 {
		t.Fatalf("members: %v", list.Members)
	}
	var id uint64
	for _, m := range list.Members {
		if m.Name == late.Config.Name {
			id = m.ID
		}
	}
	_, err = cl.MemberRemove(timeout(t), id)
	check(t, err)
	if err := late.WaitWithin(20 * time.Second); !errors.Is(err, node.ErrRemoved) {
		t.Errorf("the member exited with %v, want %v", err, node.ErrRemoved)
	}
	put(t, cl, "k", "v2")
}

// TestForceNewCluster continues with the data of one member when the others are lost for good.
func TestForceNewCluster(t *testing.T) {
	t.Parallel()
	members := etcdCluster(t, 3)
	inprocess.Start(members...)
	put(t, dial(t, members...), "k", "v")
	sole := members[1]
	wantKey(t, dial(t, sole), "k", "v") // the other two members can commit the write without this one
	for _, m := range members {
		m.Stop()
	}
	sole.Config.Bootstrap.ForceNewCluster = true
	sole.Start()
	cl := dial(t, sole)
	wantKey(t, cl, "k", "v")
	put(t, cl, "k", "v2")
	list, err := cl.MemberList(timeout(t))
	check(t, err)
	if len(list.Members) != 1 || list.Members[0].Name != sole.Config.Name {
		t.Errorf("members: %v", list.Members)
	}
	sole.Stop()
	sole.Config.Bootstrap.ForceNewCluster = false
	sole.Start()
	wantKey(t, dial(t, sole), "k", "v2")
}

// TestLaggardGetsSnapshot truncates the log while a member is down.
func TestLaggardGetsSnapshot(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := etcdCluster(t, 3, func(_ int, c *config.Config) { c.Raft.SnapshotCount, c.Raft.CatchUpEntries = 50, 20 })
	inprocess.Start(members...)
	late := members[2]
	late.Stop()
	cl := dial(t, members[:2]...)
	for i := range 1500 {
		put(t, cl, fmt.Sprintf("k%d", i%100), fmt.Sprint(i))
	}
	put(t, cl, "last", "v")
	late.Start()
	wantKey(t, dial(t, late), "last", "v")
	if !late.Log.Contains("installed a snapshot") {
		t.Errorf("it caught up without a snapshot:\n%s", late.Log)
	}
}

// TestOneLimitOfTheLog: kubeadm sets --snapshot-count and not --snapshot-catchup-entries. The one that is not given keeps its default, so a
// member that was down for a moment needs no snapshot, and few entries need few files.
func TestOneLimitOfTheLog(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	for name, limits := range map[string][2]uint64{"snapshot-count": {50, 0}, "snapshot-catchup-entries": {0, 5000}, "never": {math.MaxUint64, math.MaxUint64}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			members := etcdCluster(t, 3, func(_ int, c *config.Config) { c.Raft.SnapshotCount, c.Raft.CatchUpEntries = limits[0], limits[1] })
			members[0].Env.SegmentBytes = 0 // its segments are counted
			inprocess.Start(members...)
			late := members[2]
			late.Stop()
			cl := dial(t, members[:2]...)
			for i := range 300 {
				put(t, cl, "k", fmt.Sprint(i))
			}
			late.Start()
			wantKey(t, dial(t, late), "k", "299")
			if late.Log.Contains("installed a snapshot") {
				t.Error("it needed a snapshot")
			}
			if engine, _ := members[0].Node.Core.Storage(mvcc.SpaceEtcd); limits[0] != 50 && engine.Flushes > 2 {
				t.Errorf("%d flushes", engine.Flushes)
			}
			if segments, _ := filepath.Glob(filepath.Join(members[0].Config.DataDir, "log", "*.seg")); len(segments) == 0 || len(segments) > 2 {
				t.Errorf("segments: %q", segments)
			}
		})
	}
}

// TestMaxLearnersZero: as in etcd the flag's 0 takes no learner.
func TestMaxLearnersZero(t *testing.T) {
	t.Parallel()
	m := etcdCluster(t, 1, func(_ int, c *config.Config) { c.Raft.MaxLearners = 0 })
	inprocess.Start(m...)
	_, err := dial(t, m...).MemberAddAsLearner(timeout(t), []string{"http://127.0.0.1:1"})
	if !errors.Is(err, rpctypes.ErrTooManyLearners) {
		t.Errorf("a learner among none: %v", err)
	}
}
