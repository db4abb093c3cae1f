package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// measureKeysOnly reads all keys of the store without their values.
func (b *bench) measureKeysOnly(ctx context.Context, c *cluster, w workload) (sample, error) {
	client := c.client()
	defer client.Close()
	return c.measureLoop(ctx, w, []func(int) error{func(int) error {
		resp, err := client.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithKeysOnly())
		if err == nil && (resp.Count == 0 || int64(len(resp.Kvs)) != resp.Count) {
			err = fmt.Errorf("the range returned %d of %d keys", len(resp.Kvs), resp.Count)
		}
		return err
	}})
}

func (c *cluster) snapshotFile() string { return c.Members[0].DataDir + ".db" }

// measureSnapshot saves a snapshot with etcdctl.
func (b *bench) measureSnapshot(ctx context.Context, c *cluster, _ workload) (sample, error) {
	args := append(c.credentials(), "--endpoints", c.Endpoints()[0], "snapshot", "save", c.snapshotFile())
	cmd := exec.CommandContext(ctx, clustertest.EtcdProgram(c.t, "etcdctl"), args...)
	begin := time.Now()
	used, err := c.cpuDuring(func() error {
		_, err := testkit.Output(cmd)
		return err
	})
	if err != nil {
		return sample{}, err
	}
	return sample{Seconds: time.Since(begin).Seconds(), CPU: used.Seconds() * 1e6, DiskMiB: diskUsage(c.snapshotFile())}, nil
}

// measureRestore restores the snapshot with etcdutl, and measures the time from the start of the
// member until it has answered a linearizable read.
func (b *bench) measureRestore(ctx context.Context, c *cluster, _ workload) (sample, error) {
	h := c.Members[0]
	h.Kill()
	testkit.Check(c.t, os.RemoveAll(h.DataDir))
	if _, err := testkit.Output(exec.CommandContext(ctx, clustertest.EtcdProgram(c.t, "etcdutl"), "snapshot", "restore", c.snapshotFile(), "--skip-hash-check",
		"--data-dir", h.DataDir, "--name", h.Name, "--initial-cluster", c.InitialCluster(), "--initial-advertise-peer-urls", h.URL(clustertest.Peer))); err != nil {
		return sample{}, err
	}
	begin := time.Now()
	for h.Launch(); h.Running() && !h.Log.Contains(clustertest.ReadyLine); {
		if !pause(ctx, 5*time.Millisecond) {
			return sample{}, ctx.Err()
		}
	}
	h.AwaitReady()
	client := c.client()
	defer client.Close()
	resp, err := client.Get(ctx, "\x02", clientv3.WithRange("\x80"), clientv3.WithCountOnly())
	if err == nil && resp.Count == 0 {
		err = errors.New("the restored store has no keys")
	}
	return sample{Seconds: time.Since(begin).Seconds()}, err
}

// diskUsage returns the allocated size of a file or a directory tree in MiB.
func diskUsage(root string) (mib float64) {
	_ = filepath.Walk(root, func(_ string, info fs.FileInfo, err error) error {
		if err == nil { // a running member deletes files
			mib += float64(info.Sys().(*syscall.Stat_t).Blocks) * 512 / (1 << 20)
		}
		return nil
	})
	return mib
}

// measureChurn writes every key, and then overwrites random keys. Whenever it has overwritten a
// quarter of the data, it compacts the history.
func (b *bench) measureChurn(ctx context.Context, c *cluster, w workload) (s sample, err error) {
	const batch = 32
	client := c.client()
	defer client.Close()
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, w.size)
	period, order := w.keys/4, rand.New(random).Perm(w.keys)
	for n := 0; n < w.keys+w.total; {
		if n >= w.keys && n%period == 0 {
			order = rand.New(random).Perm(w.keys)
		}
		var puts []clientv3.Op
		for ; len(puts) < batch; n++ {
			_, _ = random.Read(value) // it cannot fail
			puts = append(puts, clientv3.OpPut(fmt.Sprint("churn/", order[n%w.keys]), string(value)))
		}
		resp, err := client.Txn(ctx).Then(puts...).Commit()
		if err == nil && n > w.keys && n%period == 0 {
			_, err = client.Compact(ctx, resp.Header.Revision, clientv3.WithCompactPhysical())
		}
		if err != nil {
			return s, err
		}
		if n%(8*batch) == 0 {
			s.DiskMiB = max(s.DiskMiB, diskUsage(c.Members[0].DataDir))
		}
	}
	s.LogicalMiB = float64((w.keys+period)*w.size) / (1 << 20)
	return s, nil
}
