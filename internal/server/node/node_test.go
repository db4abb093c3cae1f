package node_test

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestStartRestart(t *testing.T) {
	t.Parallel()
	m := inprocess.NewEtcd(t, 1)[0]
	m.Start()
	inprocess.Put(t, inprocess.Dial(t, m), "k", "v")
	begin := time.Now()
	m.Stop()
	if took := time.Since(begin); took > 10*time.Second { // it has waited for its clients
		t.Errorf("the stop took %s", took)
	}
	m.Start()
	cl := inprocess.Dial(t, m)
	inprocess.WantKey(t, cl, "k", "v")
	inprocess.Put(t, cl, "k", "v2")
	inprocess.WantKey(t, cl, "k", "v2")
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
			testkit.Check(t, os.Remove(c.DataDir+".kek"))
			c.Seal.KEK = "env:HOLDFAST_TEST_WRONG_KEK"
		}, "key"},
		"key lost": {func(t *testing.T, c *config.Config) { testkit.Check(t, os.Remove(c.DataDir+".kek")) }, "does not exist"},
		"keyring damaged": {func(t *testing.T, c *config.Config) {
			path := filepath.Join(c.DataDir, "KEYRING")
			data, err := os.ReadFile(path)
			testkit.Check(t, err)
			data[len(data)/2] ^= 1
			testkit.Check(t, os.WriteFile(path, data, 0o600))
		}, "/KEYRING: "},
		"keyring lost": {func(t *testing.T, c *config.Config) { testkit.Check(t, os.Remove(filepath.Join(c.DataDir, "KEYRING"))) }, "no KEYRING"},
		"log lost":     {func(t *testing.T, c *config.Config) { testkit.Check(t, os.RemoveAll(filepath.Join(c.DataDir, "log"))) }, "as a new member"},
		"marker lost":  {func(t *testing.T, c *config.Config) { testkit.Check(t, os.Remove(filepath.Join(c.DataDir, "CURRENT"))) }, ""},
		"everything but the keyring lost": {func(t *testing.T, c *config.Config) {
			names, err := os.ReadDir(c.DataDir)
			testkit.Check(t, err)
			for _, n := range names {
				if n.Name() != "KEYRING" && n.Name() != "pki" {
					testkit.Check(t, os.RemoveAll(filepath.Join(c.DataDir, n.Name())))
				}
			}
		}, "will not reinitialize"},
		"memberInfo lost": {func(t *testing.T, c *config.Config) {
			testkit.Check(t, os.Remove(filepath.Join(c.DataDir, "pki", "member")))
		}, "without the file pki/member"},
		"made otherwise": {func(t *testing.T, c *config.Config) { c.Mode = config.ModeServer }, "holdfast etcd"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := inprocess.NewEtcd(t, 1)[0]
			m.Start()
			inprocess.Put(t, inprocess.Dial(t, m), "k", "v")
			m.Stop()
			test.spoil(t, m.Config)
			m.StartFails(test.want)
		})
	}
}

func TestForeignDirectory(t *testing.T) {
	t.Parallel()
	m := inprocess.NewEtcd(t, 1)[0]
	testkit.Check(t, os.MkdirAll(filepath.Join(m.Config.DataDir, "member", "snap"), 0o700))
	testkit.Check(t, os.WriteFile(filepath.Join(m.Config.DataDir, "member", "snap", "db"), []byte("bbolt"), 0o600))
	m.StartFails("the source is not etcd data")
	testkit.Check(t, os.RemoveAll(filepath.Join(m.Config.DataDir, "member")))
	m.StartFails("cannot create an empty cluster")
	m = inprocess.NewEtcd(t, 1)[0]
	testkit.Check(t, os.MkdirAll(filepath.Join(m.Config.DataDir, "diaries"), 0o700))
	m.StartFails("diaries")
	if names, err := os.ReadDir(m.Config.DataDir); err != nil || len(names) != 1 {
		t.Errorf("something was written into a foreign directory: %v %v", names, err)
	}
}

func TestLocked(t *testing.T) {
	t.Parallel()
	m := inprocess.NewEtcd(t, 1)[0]
	m.Start()
	second := inprocess.NewEtcd(t, 1)[0]
	second.Config = m.Config
	second.StartFails("the data directory is in use by another process")
}

func TestThreeMembers(t *testing.T) {
	t.Parallel()
	members := inprocess.NewEtcd(t, 3)
	inprocess.Start(members...)
	for _, m := range members {
		m.AwaitLog("feature level raised") // all began at the level at which a member of any release would have
	}
	for i, m := range members {
		inprocess.Put(t, inprocess.Dial(t, m), fmt.Sprintf("k%d", i), "v")
	}
	for _, m := range members {
		cl := inprocess.Dial(t, m)
		for i := range members {
			inprocess.WantKey(t, cl, fmt.Sprintf("k%d", i), "v")
		}
	}
	// The leader goes in order: the others have one again at once.
	lead := inprocess.Settle(members...)
	begin := time.Now()
	lead.Stop()
	if took := time.Since(begin); took > 10*time.Second { // it has waited for its clients
		t.Errorf("the leader's stop took %s", took)
	}
	var rest []*inprocess.Member
	for _, m := range members {
		if m != lead {
			rest = append(rest, m)
		}
	}
	inprocess.Put(t, inprocess.Dial(t, rest...), "after", "v")
	lead.Start()
	inprocess.WantKey(t, inprocess.Dial(t, lead), "after", "v")
	if lead.Log.Contains("level=ERROR") {
		t.Errorf("errors in normal operation:\n%s", lead.Log)
	}
}

// TestLaggardGetsSnapshot truncates the log while a member is down.
func TestLaggardGetsSnapshot(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := inprocess.NewEtcd(t, 3, func(_ int, c *config.Config) { c.Raft.SnapshotCount, c.Raft.CatchUpEntries = 50, 20 })
	inprocess.Start(members...)
	late := members[2]
	late.Stop()
	cl := inprocess.Dial(t, members[:2]...)
	for i := range 1500 {
		inprocess.Put(t, cl, fmt.Sprintf("k%d", i%100), fmt.Sprint(i))
	}
	inprocess.Put(t, cl, "last", "v")
	late.Start()
	inprocess.WantKey(t, inprocess.Dial(t, late), "last", "v")
	late.AwaitLog("installed a snapshot")
}

// TestOneLimitOfTheLog: kubeadm sets --snapshot-count and not --snapshot-catchup-entries. The one that is not given keeps its default, so a
// member that was down for a moment needs no snapshot, and few entries need few files.
func TestOneLimitOfTheLog(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	for name, limits := range map[string][2]uint64{"snapshot-count": {50, 0}, "snapshot-catchup-entries": {0, 5000}, "never": {math.MaxUint64, math.MaxUint64}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			members := inprocess.NewEtcd(t, 3, func(_ int, c *config.Config) { c.Raft.SnapshotCount, c.Raft.CatchUpEntries = limits[0], limits[1] })
			members[0].Env.SegmentBytes = 0 // its segments are counted
			inprocess.Start(members...)
			late := members[2]
			late.Stop()
			cl := inprocess.Dial(t, members[:2]...)
			for i := range 300 {
				inprocess.Put(t, cl, "k", fmt.Sprint(i))
			}
			late.Start()
			inprocess.WantKey(t, inprocess.Dial(t, late), "k", "299")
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
	m := inprocess.NewEtcd(t, 1, func(_ int, c *config.Config) { c.Raft.MaxLearners = 0 })
	inprocess.Start(m...)
	_, err := inprocess.Dial(t, m...).MemberAddAsLearner(inprocess.Context(t), []string{"http://127.0.0.1:1"})
	if !errors.Is(err, rpctypes.ErrTooManyLearners) {
		t.Errorf("a learner among none: %v", err)
	}
}
