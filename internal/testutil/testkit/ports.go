package testkit

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
)

// claims keeps ClaimPort's listeners reachable, so that the garbage collector does not close them.
var claims = new(sync.Map)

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
	for range 1000 {
		// Avoid the default ports, and the ranges of the kernel and of etcd's and Consul's suites.
		port := 2400 + rand.IntN(5600)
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
