// Package testkit provides helpers for tests that run complete members and agents: a log buffer,
// free ports, and polling for a condition. It does not start any processes or servers.
//
// FreePort never returns a port that is claimed by a running test in any process. The helpers use
// no fixed sleeps. Log.mu is a leaf lock.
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

// Log is a log buffer that is safe for concurrent use.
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

// String returns everything written so far.
func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// claims keeps ClaimPort's listeners reachable, so that the garbage collector does not close them.
var claims = new(sync.Map)

// FreePort returns an unused port and reserves it until t finishes.
func FreePort(t testing.TB) int {
	t.Helper()
	port, release, err := ClaimPort()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	return port
}

// ClaimPort is like FreePort, but for code without a testing.TB. No other test can claim the port
// until release is called or this process exits.
func ClaimPort() (port int, release func(), err error) {
	for range 1000 {
		// Stay below the kernel's ephemeral port range.
		port := 10_000 + rand.IntN(20_000)
		// Claim the port with an abstract socket. Tests of other packages run concurrently, and
		// would otherwise see the port as free before it is used and whenever its member is down.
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

// Until waits up to a minute for condition to return true. On timeout, it fails the test and prints
// the log.
func Until(t testing.TB, what string, log *Log, condition func() bool) {
	t.Helper()
	deadline := time.NewTimer(time.Minute)
	defer deadline.Stop()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for !condition() {
		select {
		case <-tick.C:
		case <-deadline.C:
			t.Fatalf("timed out waiting for: %s\n%s", what, log)
		}
	}
}
