// Package testkit provides what every test of a running server needs: ports, directories, logs,
// child processes, and waiting for a condition. It imports only the standard library, so the tests of
// any package can use it. Package clustertest builds clusters from these parts.
//
// Everything that a function acquires is released by the cleanup of its TB. All locks are leaves.
package testkit

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"testing"
)

// TB is the part of testing.TB that the harness uses. A program that is not a test passes a Scope.
type TB interface {
	Helper()
	Cleanup(func())
	Fatalf(format string, args ...any)
	Logf(format string, args ...any)
	Failed() bool
}

// Check fails t if err is not nil.
func Check(t TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v", err)
	}
}

// TempDir returns a new directory. Unlike testing.T.TempDir, its path omits the name of the test.
//
// Every member and cluster has such a directory before it starts. All later directories of the
// test, also those of testing.T.TempDir, are removed together with the first. A directory that a
// test gives to a running member, such as a backup destination, therefore outlives the member.
func TempDir(t TB) string {
	t.Helper()
	return tempDirIn(t, os.TempDir())
}

// SocketDir is like TempDir, but uses /tmp if TMPDIR leaves too little of the 107 bytes that the path
// of a Unix socket may have. Large files belong in TempDir.
func SocketDir(t TB) string {
	t.Helper()
	const maxParent = 30
	if len(os.TempDir()) > maxParent {
		return tempDirIn(t, "/tmp")
	}
	return TempDir(t)
}

func tempDirIn(t TB, parent string) string {
	t.Helper()
	dir, err := os.MkdirTemp(parent, "holdfast")
	Check(t, err)
	removal, loaded := removals.LoadOrStore(t, new(Scope))
	s := removal.(*Scope)
	s.Cleanup(func() { Check(s, os.RemoveAll(dir)) })
	if !loaded {
		if test, ok := t.(testing.TB); ok {
			test.TempDir() // the first call registers the cleanup for all later calls
		}
		t.Cleanup(func() {
			removals.Delete(t)
			Check(t, s.Close())
		})
	}
	return dir
}

// removals maps each TB to the Scope that removes its directories.
var removals = new(sync.Map)

// Scope is a TB for programs, and for resources that must end before their test. Calls that can
// fail must run inside Try. The zero value is ready to use.
type Scope struct {
	mu       sync.Mutex
	cleanups []func()
	failed   bool
}

type failure struct{ error }

// Try calls f, and returns the error with which f called Fatalf, if any.
func (s *Scope) Try(f func()) (err error) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case failure:
			err = r.error
		default:
			panic(r)
		}
	}()
	f()
	return nil
}

// Close runs the cleanup functions in reverse order.
func (s *Scope) Close() (err error) {
	for {
		s.mu.Lock()
		last := len(s.cleanups) - 1
		if last < 0 {
			s.mu.Unlock()
			return err
		}
		f := s.cleanups[last]
		s.cleanups = s.cleanups[:last]
		s.mu.Unlock()
		err = errors.Join(err, s.Try(f))
	}
}

// Helper implements TB.
func (s *Scope) Helper() {}

// Cleanup implements TB.
func (s *Scope) Cleanup(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cleanups = append(s.cleanups, f)
}

// Fatalf implements TB. It ends the enclosing call of Try.
func (s *Scope) Fatalf(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed = true
	panic(failure{fmt.Errorf(format, args...)})
}

// Logf implements TB. It writes to standard error.
func (s *Scope) Logf(format string, args ...any) { fmt.Fprintf(os.Stderr, format+"\n", args...) }

// Failed implements TB.
func (s *Scope) Failed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failed
}

// Needs skips the test unless all programs are installed.
func Needs(t testing.TB, programs ...string) {
	t.Helper()
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			t.Skipf("%s is not installed", p)
		}
	}
}
