// Package fdlimit divides the file descriptors of the process between connections and files. A
// member exits if it cannot create a file, so connections must never take the last descriptors.
//
// The kernel assigns the lowest free number to a new descriptor. If connections with high numbers
// are closed at once, those numbers remain available for files, and nothing needs to be counted.
package fdlimit

import (
	"math"
	"net"
	"syscall"
)

// Limit is the number of descriptors that a process may have open.
type Limit int

const unlimited Limit = math.MaxInt32

func (l Limit) share() int { return min(int(l)/16, 500) }

// Many returns the number of connections from which a caller may be refused before other callers.
// As many descriptors below Clients are kept for those other callers.
func (l Limit) Many() int { return l.share() }

// Clients returns the lowest descriptor that an ordinary client must not keep.
func (l Limit) Clients() int { return int(l) - 5*l.share() }

// Operators is like Clients for admins, monitoring, and clients that are not yet identified.
func (l Limit) Operators() int { return int(l) - 4*l.share() }

// Members is like Clients for the peer port and the admin socket.
func (l Limit) Members() int { return int(l) - 3*l.share() }

// Tables returns how many files a storage engine may keep open.
func (l Limit) Tables() int { return 2 * l.share() }

// Number returns the descriptor of c, or 0 if c has none.
func Number(c net.Conn) (n int) {
	if s, ok := c.(syscall.Conn); ok {
		if raw, err := s.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { n = int(fd) }) // fails only if c is closed
		}
	}
	return n
}
