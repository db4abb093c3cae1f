package inprocess

import (
	"io"
	"net"
	"sync/atomic"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Relay forwards the connections of peers to a member. The peers know only the relay's address, so
// each run of the member can listen on another port.
type Relay struct {
	listener net.Listener
	target   atomic.Pointer[string]
	left     atomic.Int64 // bytes until the cut, or negative
}

func newRelay(t testing.TB) *Relay {
	t.Helper()
	listener, err := net.Listen("tcp", loopback+":0")
	testkit.Check(t, err)
	t.Cleanup(func() { listener.Close() })

	r := &Relay{listener: listener}
	r.Heal()
	go func() {
		for {
			peer, err := listener.Accept()
			if err != nil {
				return
			}
			go r.forward(peer)
		}
	}()
	return r
}

func (r *Relay) address() string { return r.listener.Addr().String() }

// CutAfter lets n more bytes reach the member, and closes the connection that carries the next byte.
func (r *Relay) CutAfter(n int64) { r.left.Store(n) }

// Heal cancels a cut that has not happened yet.
func (r *Relay) Heal() { r.left.Store(-1) }

// forward returns when either end has closed its connection.
func (r *Relay) forward(peer net.Conn) {
	defer peer.Close()
	target := r.target.Load()
	if target == nil {
		return
	}
	member, err := net.Dial("tcp", *target)
	if err != nil {
		return
	}
	defer member.Close()

	go func() {
		defer peer.Close()
		defer member.Close()
		_, _ = io.Copy(peer, member) // every error ends the connection
	}()

	buf := make([]byte, 16<<10)
	for {
		n, readErr := peer.Read(buf)
		allowed := r.allow(n)
		_, writeErr := member.Write(buf[:allowed])
		if readErr != nil || writeErr != nil || allowed < n {
			return
		}
	}
}

// allow returns how many of n bytes precede the cut.
func (r *Relay) allow(n int) int {
	for {
		left := r.left.Load()
		if left < 0 {
			return n
		}
		if r.left.CompareAndSwap(left, left-int64(n)) {
			return int(min(left, int64(n)))
		}
	}
}
