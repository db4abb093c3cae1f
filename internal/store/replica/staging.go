package replica

import (
	"net"
	"sync"
)

// staging admits one state at a time to the directory in which a received state is built.
type staging struct {
	mu      sync.Mutex // leaf lock
	current *transfer
}

// transfer is a state that is being received. The zero transfer stands for a state that this member
// assembles itself, which is never replaced.
type transfer struct {
	from, term uint64
	conn       net.Conn
	done       chan struct{} // closed once the state is installed, or its files are removed
}

// replaces reports whether t makes old obsolete. Raft ignores a snapshot from an earlier term, and a
// member that starts a transfer has abandoned its previous transfer.
func (t *transfer) replaces(old *transfer) bool {
	return t.conn != nil && old.conn != nil && (t.term > old.term || t.term == old.term && t.from == old.from)
}

// enter admits t, or returns errReceiving. If t replaces the current transfer, enter closes that
// transfer's connection and waits for the transfer to end. Closing the connection has no effect on a
// state that has arrived completely, so an installation is never interrupted.
func (s *staging) enter(t *transfer) error {
	t.done = make(chan struct{})
	for {
		s.mu.Lock()
		old := s.current
		if old == nil {
			s.current = t
		}
		s.mu.Unlock()
		switch {
		case old == nil:
			return nil
		case !t.replaces(old):
			return errReceiving
		}
		_ = old.conn.Close() // the connection is unusable regardless of the error
		<-old.done
	}
}

// leave ends the transfer that enter has admitted.
func (s *staging) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.current.done)
	s.current = nil
}
