//go:build laboratory

package faultinject

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// killVariable is the environment variable that specifies the path of the kill file. When the kill
// file exists and contains a number n, the process removes the file and kills itself before the nth
// subsequent step. A step is a file modification. In a sequence of identical modifications, such as
// the writes to a large file, only the first two are counted. Tests use the kill file to crash a
// program at each step in turn.
//
// If the word "busy" follows the number, only the first two writes and syncs of each file are
// counted. The appends that clients cause then do not shift the steps of a background task.
const killVariable = "HOLDFAST_LAB_KILL"

// FS wraps fs so that each modification counts as a step. It returns fs unchanged if killVariable
// is not set.
func FS(fs vfs.FS) vfs.FS {
	if counted().file == "" {
		return fs
	}
	return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFileClose && op.Kind != errorfs.OpLock {
			counted().step(changes[op.Kind]+" "+op.Path, op)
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

// steps counts down to the step at which the process is killed.
type steps struct {
	mu   sync.Mutex
	file string
	left int // steps remaining; 0 until the kill file has been read
	last string
	same int // number of consecutive repetitions of last

	busy map[string]map[string]int // repetitions by path and step; nil unless the kill file says "busy"
}

// repetitions counts a step, and returns how often it has occurred.
func (s *steps) repetitions(what string, op errorfs.Op) int {
	if s.busy == nil {
		if s.same++; what != s.last {
			s.last, s.same = what, 1
		}
		return s.same
	}
	switch op.Kind {
	case errorfs.OpFileWrite, errorfs.OpFileWriteAt, errorfs.OpFileSync, errorfs.OpFileSyncData,
		errorfs.OpFileSyncTo, errorfs.OpFileFlush, errorfs.OpFilePreallocate:
		if s.busy[op.Path] == nil {
			s.busy[op.Path] = map[string]int{}
		}
		s.busy[op.Path][what]++
		return s.busy[op.Path][what]
	}
	// The name refers to another file now, and its directory needs another sync.
	delete(s.busy, op.Path)
	delete(s.busy, filepath.Dir(op.Path))
	return 1
}

var counted = sync.OnceValue(func() *steps { return &steps{file: os.Getenv(killVariable)} })

// KillBefore counts a step and kills the process if the countdown has reached zero. The what
// argument describes the operation that was about to run.
func KillBefore(what string) { counted().step(what, errorfs.Op{Kind: errorfs.OpCreate}) }

func (s *steps) step(what string, op errorfs.Op) {
	if s.file == "" {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.left == 0 {
		text, err := os.ReadFile(s.file)
		if err != nil {
			return // the kill file does not exist yet
		}
		number, busy := strings.CutSuffix(strings.TrimSpace(string(text)), " busy")
		n, err := strconv.Atoi(number)
		if err != nil || n < 1 || os.Remove(s.file) != nil {
			panic(fmt.Sprintf("%s: expected a number of steps: %q", s.file, text))
		}
		if s.left = n; busy {
			s.busy = map[string]map[string]int{}
		}
	}
	if s.repetitions(what, op) > 2 {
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
