// Package testkit helps tests that run whole members and agents: a log to read, free ports, and waiting for a condition.
//
// Job: that. Not its job: starting anything.
//
// Invariants: FreePort returns no port that a running test of any process has. There are no fixed
// sleeps.
//
// Lock order: Log.mu is a leaf. Key schema: none.
package testkit

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"
)

// Log keeps what was written to it.
type Log struct {
	mu sync.Mutex
	b  bytes.Buffer
}

// Write implements io.Writer.
func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

// String returns all of it.
func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// claims keeps the listeners of ClaimPort from the garbage collector, which would close them.
var claims = new(sync.Map)

// FreePort returns a port that is not in use, and that no other test gets until t has ended.
func FreePort(t testing.TB) int {
	t.Helper()
	port, release, err := ClaimPort()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	return port
}

// ClaimPort is FreePort for code without a testing.TB. No other test can claim the port until
// release is called or this process exits.
func ClaimPort() (port int, release func(), err error) {
	for range 1000 {
		// Below the range from which the kernel picks the ports of outgoing connections.
		port := 10_000 + rand.IntN(20_000)
		// Tests of other packages run at the same time, and the port looks free to them until it
		// is used and whenever its member is down.
		claim, err := net.Listen("unix", fmt.Sprintf("@holdfast-test-port-%d", port))
		if err != nil {
			continue
		}
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err != nil {
			claim.Close()
			continue
		}
		claims.Store(port, claim)
		return port, func() { claims.Delete(port); claim.Close() }, l.Close()
	}
	return 0, nil, errors.New("no free port")
}

// Until waits until holds returns true, a minute at most. If that does not happen, the test fails and shows the log.
func Until(t testing.TB, what string, log *Log, holds func() bool) {
	t.Helper()
	deadline := time.NewTimer(time.Minute)
	defer deadline.Stop()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for !holds() {
		select {
		case <-tick.C:
		case <-deadline.C:
			t.Fatalf("did not happen: %s\n%s", what, log)
		}
	}
}
