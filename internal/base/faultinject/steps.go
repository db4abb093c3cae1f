//go:build laboratory

package faultinject

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// killVariable names a file. Once it is there, with a number n in it, the process removes it and kills itself instead of its nth step.
// A step is a change of a file; of many equal ones, such as the writes of a large file, the first two are steps. So a test can kill a
// program at each of its steps, one after the other.
const killVariable = "HOLDFAST_LAB_KILL"

// FS returns fs, whose changes are steps if killVariable is set.
func FS(fs vfs.FS) vfs.FS {
	if counted().file == "" {
		return fs
	}
	return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFileClose && op.Kind != errorfs.OpLock {
			KillBefore(changes[op.Kind] + " " + op.Path)
		}
		return nil
	}))
}

var changes = map[errorfs.OpKind]string{
	errorfs.OpCreate: "creating", errorfs.OpLink: "linking", errorfs.OpRemove: "removing", errorfs.OpRemoveAll: "removing all of",
	errorfs.OpRename: "renaming", errorfs.OpReuseForWrite: "reusing", errorfs.OpMkdirAll: "making", errorfs.OpFilePreallocate: "extending",
	errorfs.OpFileWrite: "writing", errorfs.OpFileWriteAt: "writing into", errorfs.OpFileSync: "syncing", errorfs.OpFileSyncData: "syncing",
	errorfs.OpFileSyncTo: "syncing", errorfs.OpFileFlush: "flushing",
}

// steps counts down to the one that is not done.
type steps struct {
	mu   sync.Mutex
	file string
	left int // 0: nobody has said yet when it ends
	last string
	same int // so often what was last has come one after the other
}

var counted = sync.OnceValue(func() *steps { return &steps{file: os.Getenv(killVariable)} })

// KillBefore kills the process if its time has come. what says what it was going to do.
func KillBefore(what string) {
	s := counted()
	if s.file == "" {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.left == 0 {
		text, err := os.ReadFile(s.file)
		if err != nil {
			return // not yet
		}
		n, err := strconv.Atoi(strings.TrimSpace(string(text)))
		if err != nil || n < 1 || os.Remove(s.file) != nil {
			panic(fmt.Sprintf("%s: expected a number of steps: %q", s.file, text))
		}
		s.left = n
	}
	if s.same++; what != s.last {
		s.last, s.same = what, 1
	}
	if s.same > 2 {
		return
	}
	if s.left--; s.left > 0 {
		return
	}
	fmt.Fprintln(os.Stderr, "laboratory: killed before", what)
	if err := syscall.Kill(os.Getpid(), syscall.SIGKILL); err != nil {
		panic(err)
	}
	select {}
}
