package main

import (
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// txnOps is the number of puts in each transaction of the workloads on a million keys.
const txnOps = 100

// millionWorkloads returns the workloads on a million keys that etcd has written.
func millionWorkloads() group {
	const keys = 1_000_000
	update := workload{name: "million-put", label: "update among a million keys", description: "64 clients of `benchmark put` then send 100,000 puts to random keys.",
		measure: (*bench).measureUpdates, rival: etcdPlain, command: "put", clients: 64, keys: keys, size: 256, total: 100_000, rows: []row{{"CPU µs", cpuTime, ratioAtMost(0.7)}}}
	txn := update
	txn.name, txn.label, txn.description = "million-txn", "the same in transactions of 100", "8 clients of `benchmark txn-put` then send 2,000 transactions. CPU time is per put, and the peak memory includes the first start."
	txn.command, txn.clients, txn.total = "txn-put", 8, 2000*txnOps
	txn.rows = []row{{"CPU µs", cpuTime, ratioAtMost(1)}, {"seconds", seconds, ratioAtMost(1)}, {"peak memory, MiB", memory, ratioAtMost(0.6)}}
	return group{
		{name: "million-start", label: "first start on a million keys", description: "Both servers start from the same output of `etcdutl snapshot restore`. `benchmark txn-put` has written its keys of 32 B and values of 256 B.",
			measure: (*bench).measureRestore, rival: etcdPlain, fills: true, command: "txn-put", clients: 8, keys: keys, total: keys, size: 256, rows: []row{{"seconds", seconds, ratioAtMost(1.5)}}},
		update, txn,
		{name: "snapshot-growth", label: "snapshot of a million keys", description: "A client receives a snapshot of such a store, and of one with a tenth of the keys.",
			measure: (*bench).measureSnapshotGrowth, command: "txn-put", clients: 8, keys: keys, total: keys, size: 256, rows: []row{{"CPU per key, relative to 100,000 keys", cpuTime, alwaysAtMost(1.3)}}},
	}
}

// update sends w.total puts with etcd's benchmark tool.
func (b *bench) update(ctx context.Context, c *cluster, w workload) error {
	args := append(c.credentials(), "--endpoints", strings.Join(c.Endpoints(), ","), "--conns", strconv.Itoa(connections(w.clients)), "--clients", strconv.Itoa(w.clients),
		w.command, "--key-size", "32", "--val-size", strconv.Itoa(w.size), "--key-space-size", strconv.Itoa(w.keys), "--total")
	if w.command == "put" {
		args = append(args, strconv.Itoa(w.total))
	} else {
		args = append(args, strconv.Itoa(w.total/txnOps), "--txn-ops", strconv.Itoa(txnOps))
	}
	out, err := testkit.Output(exec.CommandContext(ctx, b.tool, args...))
	if err == nil && strings.Contains(out, "Error distribution") {
		err = fmt.Errorf("etcd's benchmark tool failed:\n%s", out)
	}
	return err
}

// measureUpdates includes the flushes and compactions that the updates cause in the CPU time.
func (b *bench) measureUpdates(ctx context.Context, c *cluster, w workload) (s sample, err error) {
	if _, err := c.drain(ctx); err != nil {
		return s, err
	}
	used, err := c.cpuDuring(func() error {
		begin := time.Now()
		if err := b.update(ctx, c, w); err != nil {
			return err
		}
		s.Seconds = time.Since(begin).Seconds()
		_, err := c.drain(ctx)
		return err
	})
	if err != nil {
		return s, err
	}
	s.CPU = used.Seconds() * 1e6 / float64(w.total)
	s.MiB, err = c.memory("VmHWM")
	return s, err
}

// measureSnapshotGrowth returns the CPU time per key of a snapshot, relative to a tenth of the keys.
func (b *bench) measureSnapshotGrowth(ctx context.Context, c *cluster, w workload) (sample, error) {
	var perKey [2]float64
	for i, keys := range [...]int{w.total / 10, w.total} {
		w.keys, w.total = keys, keys
		if _, err := b.measureRestore(ctx, c, w); err != nil {
			return sample{}, err
		}
		s, err := b.measureSnapshot(ctx, c, w)
		if err != nil {
			return sample{}, err
		}
		perKey[i] = s.CPU / float64(keys)
	}
	return sample{CPU: perKey[1] / perKey[0]}, nil
}
