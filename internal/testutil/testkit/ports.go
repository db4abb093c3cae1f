package testkit

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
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
