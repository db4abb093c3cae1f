package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// confineScript enters the cgroups before the server starts, because servers read their limits once.
const confineScript = `#!/bin/sh
echo $$ >"$BENCH_CPU/cgroup.procs" && echo $$ >"$BENCH_MEMORY/cgroup.procs" && exec "$BENCH_PROGRAM" "$@"
`

// confine gives each member the CPU time of one core and 512 MiB without swap.
func confine(t testkit.TB, members []*clustertest.Host) {
	script := filepath.Join(testkit.TempDir(t), filepath.Base(members[0].Binary))
	testkit.Check(t, os.WriteFile(script, []byte(confineScript), 0o755))
	for _, h := range members {
		cpu, memory := newCgroups(t)
		// Go would use two processors under this quota.
		h.Env = append(h.Env, "GOMAXPROCS=1", "BENCH_CPU="+cpu, "BENCH_MEMORY="+memory, "BENCH_PROGRAM="+h.Binary)
		h.Binary = script
	}
}

// newCgroups returns the directories of the cgroups for one member.
func newCgroups(t testkit.TB) (cpu, memory string) {
	return newCgroup(t, "cpu", map[string]int{"cpu.cfs_period_us": 100_000, "cpu.cfs_quota_us": 100_000}),
		newCgroup(t, "memory", map[string]int{"memory.limit_in_bytes": 512 << 20, "memory.swappiness": 0})
}

// newCgroup creates a child of the benchmark's own cgroup, which the cleanup of t removes.
func newCgroup(t testkit.TB, controller string, settings map[string]int) string {
	check := func(err error) {
		if err != nil {
			t.Fatalf("this machine does not allow -confine, which needs to create cgroups of version 1: %v", err)
		}
	}
	parent, err := ownCgroup(read("/proc/self/cgroup"), controller)
	check(err)
	dir, err := os.MkdirTemp(parent, "holdfast-bench-")
	check(err)
	t.Cleanup(func() {
		testkit.Check(t, testkit.Poll(context.Background(), 5*time.Second, func() error { return os.Remove(dir) }))
	})
	for name, value := range settings {
		check(os.WriteFile(filepath.Join(dir, name), fmt.Append(nil, value), 0o644))
	}
	return dir
}

// ownCgroup returns the directory of a controller's cgroup, given the text of /proc/self/cgroup.
func ownCgroup(text, controller string) (string, error) {
	for line := range strings.Lines(text) {
		if f := strings.SplitN(strings.TrimSpace(line), ":", 3); len(f) == 3 && slices.Contains(strings.Split(f[1], ","), controller) {
			return filepath.Join("/sys/fs/cgroup", controller, f[2]), nil
		}
	}
	return "", fmt.Errorf("/proc/self/cgroup does not list the controller %s", controller)
}
