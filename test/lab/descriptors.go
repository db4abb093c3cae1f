package main

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// descriptors returns how many files the process has open.
func descriptors(p *testkit.Process) (int, error) {
	entries, err := os.ReadDir("/proc/" + strconv.Itoa(p.Pid()) + "/fd")
	return len(entries), err
}

// limitDescriptors sets how many files the running process may have open, and returns what it could have before.
func limitDescriptors(p *testkit.Process, n uint64) (before uint64, err error) {
	var old unix.Rlimit
	if err := unix.Prlimit(p.Pid(), unix.RLIMIT_NOFILE, nil, &old); err != nil {
		return 0, err
	}
	return old.Cur, unix.Prlimit(p.Pid(), unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: n, Max: old.Max}, nil)
}
