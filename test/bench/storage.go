package main

import (
	"context"
	cryptorand "crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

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

// measureSnapshot receives a snapshot, and discards it.
func (b *bench) measureSnapshot(ctx context.Context, c *cluster, _ workload) (sample, error) {
	if _, err := c.drain(ctx); err != nil {
		return sample{}, err
	}
	client := c.client()
	defer client.Close()
	begin, size := time.Now(), 0
	used, err := c.cpuDuring(func() error {
		stream, err := pb.NewMaintenanceClient(client.ActiveConnection()).Snapshot(ctx, &pb.SnapshotRequest{}, grpc.MaxCallRecvMsgSize(math.MaxInt32))
		for err == nil {
			var part *pb.SnapshotResponse
			part, err = stream.Recv()
			size += len(part.GetBlob())
		}
		if err == io.EOF {
			return nil
		}
		return err
	})
	return sample{Seconds: time.Since(begin).Seconds(), CPU: used.Seconds() * 1e6, DiskMiB: float64(size) / (1 << 20)}, err
}

func execute(ctx context.Context, t testkit.TB, program string, args ...string) {
	_, err := testkit.Output(exec.CommandContext(ctx, program, args...))
	testkit.Check(t, err)
}

// restoreOnce fills an etcd member, and lets etcdutl restore its database into a directory of b.restored.
func (b *bench) restoreOnce(ctx context.Context, w workload) error {
	if b.restored[w.total] != "" {
		return nil
	}
	c := &cluster{t: new(testkit.Scope), server: etcdPlain}
	defer c.t.Close()
	return c.t.Try(func() {
		c.Cluster = b.layOut(c.t, c.server, w)
		c.start(ctx)
		if w.command != "" {
			testkit.Check(c.t, b.update(ctx, c, w))
		} else {
			w.command, w.clients, w.keys = "list", 1, w.total
			testkit.Check(c.t, b.seedList(ctx, c, w))
		}
		h, peerURL := c.Members[0], fmt.Sprint("https://127.0.0.1:", b.restoredPort)
		_ = h.Stop() // etcd ends by raising the signal again
		dir, err := os.MkdirTemp(b.work, "restored-")
		testkit.Check(c.t, err)
		execute(ctx, c.t, b.etcdutl, "snapshot", "restore", filepath.Join(h.DataDir, "member/snap/db"), "--skip-hash-check",
			"--data-dir", dir, "--name", h.Name, "--initial-cluster", h.Name+"="+peerURL, "--initial-advertise-peer-urls", peerURL)
		b.restored[w.total] = dir
	})
}

// measureRestore replaces the data of the member with restored data, and measures the time from
// its start until it has answered a linearizable read.
func (b *bench) measureRestore(ctx context.Context, c *cluster, w workload) (sample, error) {
	h := c.Members[0]
	h.Kill()
	h.SetPort(clustertest.Peer, b.restoredPort)
	testkit.Check(c.t, errors.Join(os.RemoveAll(h.DataDir), b.restoreOnce(ctx, w)))
	if c.server == etcdPlain {
		execute(ctx, c.t, "cp", "-a", b.restored[w.total], h.DataDir)
	} else { // Holdfast only reads these files
		execute(ctx, c.t, "cp", "-a", "--link", b.restored[w.total], h.DataDir)
	}
	execute(ctx, c.t, "sync", "--file-system", h.DataDir)
	begin := time.Now()
	for h.Launch(); h.Running() && !h.Log.Contains(clustertest.ReadyLine); {
		if !pause(ctx, 5*time.Millisecond) {
			return sample{}, ctx.Err()
		}
	}
	h.AwaitReady()
	client := c.client()
	defer client.Close()
	if _, err := client.Get(ctx, "first"); err != nil {
		return sample{}, err
	}
	s := sample{Seconds: time.Since(begin).Seconds()}
	resp, err := client.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err == nil && resp.Count != int64(w.total) {
		err = fmt.Errorf("the restored store has %d of %d keys", resp.Count, w.total)
	}
	return s, err
}

// diskUsage returns the allocated size of a directory tree in MiB.
func diskUsage(root string) (mib float64) {
	_ = filepath.Walk(root, func(_ string, info fs.FileInfo, err error) error {
		if err == nil { // a running member deletes files
			mib += float64(info.Sys().(*syscall.Stat_t).Blocks) * 512 / (1 << 20)
		}
		return nil
	})
	return mib
}

// overwrite puts random values under n different random keys, and then compacts the history. It
// returns the peak disk use in MiB.
func overwrite(ctx context.Context, c *cluster, w workload, n int) (peak float64, err error) {
	client := c.client()
	defer client.Close()
	var revision int64
	value := make([]byte, w.size)
	for keys := range slices.Chunk(rand.Perm(w.keys)[:n], 64) {
		var puts []clientv3.Op
		for _, key := range keys {
			cryptorand.Read(value)
			puts = append(puts, clientv3.OpPut(fmt.Sprint("churn/", key), string(value)))
		}
		resp, err := client.Txn(ctx).Then(puts...).Commit()
		if err != nil {
			return 0, err
		}
		revision, peak = resp.Header.Revision, max(peak, diskUsage(c.Members[0].DataDir))
	}
	compacted := make(chan error)
	go func() {
		_, err := client.Compact(ctx, revision, clientv3.WithCompactPhysical())
		compacted <- err
	}()
	for {
		select {
		case err := <-compacted:
			return peak, err
		case <-time.After(20 * time.Millisecond):
			peak = max(peak, diskUsage(c.Members[0].DataDir))
		}
	}
}

// seedChurn writes every key, and runs the workload once as a warm-up.
func (b *bench) seedChurn(ctx context.Context, c *cluster, w workload) error {
	if _, err := overwrite(ctx, c, w, w.keys); err != nil {
		return err
	}
	_, err := b.measureChurn(ctx, c, w)
	return err
}

// measureChurn overwrites a quarter of the keys at a time.
func (b *bench) measureChurn(ctx context.Context, c *cluster, w workload) (sample, error) {
	quarter := w.keys / 4
	s := sample{LogicalMiB: float64((w.keys+quarter)*w.size) / (1 << 20)}
	for n := 0; n < w.total; n += quarter {
		peak, err := overwrite(ctx, c, w, quarter)
		if err != nil {
			return s, err
		}
		s.DiskMiB = max(s.DiskMiB, peak)
	}
	return s, nil
}
