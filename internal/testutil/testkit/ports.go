package testkit

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
)

// claims keeps ClaimPort's listeners reachable, so that the garbage collector does not close them.
var claims = new(sync.Map)

// Tests use the ports from FirstPort on. They lie above the default ports, and above the ranges of the
// kernel and of etcd's and Consul's suites.
const (
	FirstPort         = 61000
	firstRecordedPort = 2400
	portCount         = 4500
)

// recording is set by UseRecordedPorts.
var recording = new(atomic.Bool)

// UseRecordedPorts makes this process claim ports that no test uses. A program that writes golden data
// calls it, because a member that later opens the data connects to the recorded addresses.
func UseRecordedPorts() { recording.Store(true) }

// FreePort returns an unused port and reserves it until t finishes.
func FreePort(t TB) int {
	t.Helper()
	port, release, err := ClaimPort()
	Check(t, err)
	t.Cleanup(release)
	return port
}

// ClaimPort is like FreePort, but for code without a TB. No other test can claim the port
// until release is called or this process exits.
func ClaimPort() (port int, release func(), err error) {
	first := FirstPort
	if recording.Load() {
		first = firstRecordedPort
	}
	for range 1000 {
		port := first + rand.IntN(portCount)
		// Claim the port with an abstract socket. Tests of other packages run concurrently, and
		// would otherwise see the port as free before it is used and whenever its member is down.
		claim, err := net.Listen("unix", fmt.Sprintf("@holdfast-test-port-%d", port))
		if err != nil {
			continue
		}
		if !isFree(port) {
			claim.Close()
			continue
		}
		claims.Store(port, claim)
		return port, func() { claims.Delete(port); claim.Close() }, nil
	}
	return 0, nil, errors.New("no free port")
}

// isFree reports whether a port is unused on all IPv4 addresses. Gossip and DNS also need UDP.
func isFree(port int) bool {
	// A child that another goroutine forks now would keep the port bound until it calls exec.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	for _, kind := range []int{syscall.SOCK_STREAM, syscall.SOCK_DGRAM} {
		fd, err := syscall.Socket(syscall.AF_INET, kind, 0)
		if err != nil || errors.Join(syscall.Bind(fd, &syscall.SockaddrInet4{Port: port}), syscall.Close(fd)) != nil {
			return false
		}
	}
	return true
}
