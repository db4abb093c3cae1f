package replica

import (
	"errors"
	"fmt"
	"math"
	"net"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Stepper drives a Replica in a simulation, in place of Run. The simulation decides when the loop,
// appender and applier take a step, and delivers the frames sent over links. The only goroutines
// that run independently are those that wait for these steps: callers, call handlers, snapshot
// senders and receivers, and machine flushes.
//
// All methods must be called from one goroutine. An error means that the member has stopped, just
// as if Run had returned.
type Stepper struct {
	r       *Replica
	pending []appendWork // taken from the appender's queue
	written []*pb.Message
}

// NewStepper is like New, but for simulations. Options.Listener is ignored, and Options.Dial is
// used only for snapshot connections.
func NewStepper(s *Store, o Options) (*Stepper, error) {
	r, err := New(s, o)
	if err != nil {
		return nil, err
	}
	r.started.Store(true)
	return &Stepper{r: r}, nil
}

// Replica returns the underlying Replica. Its Run method must not be called.
func (s *Stepper) Replica() *Replica { return s.r }

// Begin performs the startup steps of Run.
func (s *Stepper) Begin() error {
	return s.step(func() error {
		s.r.begin()
		return s.r.turn(false)
	})
}

// Turn runs one loop iteration. If ticked is set, the clock advances by one tick first.
func (s *Stepper) Turn(ticked bool) error {
	select {
	case <-s.r.box.notify:
	default:
	}
	return s.step(func() error { return s.r.turn(ticked) })
}

// Refused tells the member that its connections to a peer have closed, and that the peer has refused
// a new connection. The report need not be true.
func (s *Stepper) Refused(member uint64) { s.r.box.put(event{do: func() { s.r.refused(member) }}) }

// Waiting reports whether the loop has pending work.
func (s *Stepper) Waiting() bool {
	select {
	case <-s.r.box.notify:
		s.r.box.wake()
		return true
	default:
		return false
	}
}

// Appends returns the number of items waiting to be written to the log.
func (s *Stepper) Appends() int { return len(s.pending) + s.r.appends.len() }

// Unsynced returns the number of appends that were written but not yet synced.
func (s *Stepper) Unsynced() int { return len(s.written) }

// Applies returns the number of items waiting to be applied.
func (s *Stepper) Applies() int { return s.r.applies.len() }

// Write performs the appender's next work item, usually a log append. If the item is a snapshot,
// Write first syncs and applies all pending work and then installs the snapshot.
func (s *Stepper) Write() error {
	if len(s.pending) == 0 {
		s.pending = s.r.appends.poll(math.MaxInt)
	}
	if len(s.pending) == 0 {
		return nil
	}
	w := s.pending[0]
	if w.message != nil && w.message.GetSnapshot() == nil {
		s.pending = s.pending[1:]
		s.written = append(s.written, w.message)
		return s.step(func() error { return s.r.log.append(hardOf(w.message), w.message.GetEntries()) })
	}
	if err := s.Sync(); err != nil {
		return err
	}
	if w.do == nil {
		if err := s.Apply(math.MaxInt); err != nil {
			return err
		}
	}
	s.pending = s.pending[1:]
	return s.step(func() error {
		if w.do != nil {
			defer s.r.log.removal.running.Wait()
			return w.do()
		}
		return s.r.installStaged(&w)
	})
}

// Sync makes all written appends durable.
func (s *Stepper) Sync() error {
	if len(s.written) == 0 {
		return nil
	}
	return s.step(func() error {
		s.r.log.preparing.Wait()
		if err := s.r.syncLog(s.r.o.Clock.Now()); err != nil {
			return err
		}
		for _, m := range s.written {
			s.r.box.put(event{appended: m})
		}
		s.written = nil
		return nil
	})
}

// Apply performs the applier's next n work items.
func (s *Stepper) Apply(n int) error {
	work := s.r.applies.poll(n)
	if len(work) == 0 {
		return nil
	}
	return s.step(func() error {
		done, err := s.r.applyAll(work)
		if err != nil {
			return err
		}
		for i := range done {
			s.r.box.put(event{applied: &done[i]})
		}
		return nil
	})
}

// step calls f unless the member has stopped, and stops the member if f fails.
func (s *Stepper) step(f func() error) error {
	if ended, err := s.Ended(); ended {
		return err
	}
	err := func() (err error) {
		defer recoverToError(&err)
		return f()
	}()
	if err != nil {
		s.r.halt(err)
	}
	if ended, err := s.Ended(); ended {
		return err
	}
	return nil
}

// Ended reports whether the member has stopped and returns the cause: ErrRemoved, ErrStopped, or a
// fatal error.
func (s *Stepper) Ended() (bool, error) {
	select {
	case <-s.r.stop:
		if s.r.fatal == nil {
			return true, ErrStopped
		}
		return true, s.r.fatal
	default:
		return false, nil
	}
}

// Accept serves a connection created by another member's Dial. It returns when the connection is
// closed.
func (s *Stepper) Accept(conn net.Conn) {
	t := s.r.peers
	t.mu.Lock()
	t.handshaking++
	t.mu.Unlock()
	t.serve(conn)
}

// Kill stops the member as if its process had been killed: nothing more is written, and waiting
// callers get an error. It returns after all of the member's goroutines have exited.
func (s *Stepper) Kill() error {
	r := s.r
	r.halt(nil)
	r.box.close()
	r.appends.close()
	r.applies.close()
	select {
	case <-r.done:
		return nil
	default:
		close(r.done)
	}
	t := r.peers
	t.mu.Lock()
	var links []*link
	for _, p := range t.peers {
		if p.link != nil {
			links = append(links, p.link)
		}
	}
	for _, l := range t.inbound {
		links = append(links, l)
	}
	t.mu.Unlock()
	for _, l := range links {
		l.close()
	}
	t.cancel()
	t.workers.Wait()
	r.failWaiters()
	r.log.preparing.Wait()
	return r.log.abandon()
}

// errSevered is the error for a closed link in a simulation.
var errSevered = errors.New("severed")

// Wire is one end of a link between two simulated members.
type Wire struct {
	link   *link
	dialed bool
}

// Parcel is one frame or message that a member sends over a link.
type Parcel struct {
	Text  string // description for traces, without the payload
	Raft  bool   // a raft message, which may be lost, duplicated or delayed individually; other parcels are lost only with their link
	kind  frameType
	bytes []byte // the frame's payload
}

// Connect creates a link from dialer to acceptor and returns its two ends. Any earlier link between
// the two members is closed, along with its wires.
func Connect(dialer, acceptor *Stepper) (at, to *Wire, err error) {
	from, id := dialer.r.peers, acceptor.r.peers.self
	from.mu.Lock()
	p := from.peers[id]
	from.mu.Unlock()
	if p == nil || p.leaving {
		return nil, nil, ErrUnknownMember
	}
	near, far := net.Pipe() // used only by Identify; never written to
	who, err := from.r.o.Identify(near, id)
	if err != nil {
		return nil, nil, err
	}
	dials, accepts := from.introduce(id), acceptor.r.peers.introduce(from.self)
	v, dialerPrincipal, text := acceptor.r.peers.checkHello(far, hello{version: peerVersion, kind: linkMessages, cluster: from.cluster, from: from.self, to: id})
	from.haltOnFatalVerdict(id, v)
	if v != verdictAccepted {
		return nil, nil, errors.New(text)
	}
	if v := from.checkIntroduction(id, accepts); v != verdictAccepted {
		acceptor.r.peers.haltOnFatalVerdict(from.self, v)
		return nil, nil, errors.New(v.String())
	}
	v = acceptor.r.peers.checkIntroduction(from.self, dials)
	if v == verdictAccepted {
		v = acceptor.r.peers.pinDirectory(from.self, dials)
	}
	from.haltOnFatalVerdict(id, v)
	if v == verdictAccepted {
		v = from.pinDirectory(id, accepts)
	}
	if v != verdictAccepted {
		return nil, nil, errors.New(v.String())
	}
	from.setAcked(accepts.acked)
	acceptor.r.peers.setAcked(dials.acked)
	at = &Wire{link: from.newLink(from.ctx, near, id, who, accepts.run), dialed: true}
	at.link.alive = acceptor.alive
	from.mu.Lock()
	previous := p.link
	p.link = at.link
	from.mu.Unlock()
	if previous != nil {
		previous.cancel()
	}
	from.connected(id)
	to = &Wire{link: acceptor.r.peers.newLink(acceptor.r.peers.ctx, far, from.self, dialerPrincipal, dials.run)}
	to.link.alive = dialer.alive
	acceptor.r.peers.registerInbound(to.link)
	return at, to, nil
}

// alive reports whether the simulated process of the member is alive.
func (s *Stepper) alive() bool {
	ended, _ := s.Ended()
	return !ended
}

// Closed reports whether the member has closed this end.
func (w *Wire) Closed() bool { return w.link.ctx.Err() != nil }

// Sever closes this end of the link.
func (w *Wire) Sever() {
	l, t := w.link, w.link.t
	l.close()
	t.mu.Lock()
	if p := t.peers[l.member]; p != nil && p.link == l {
		p.link = nil
	}
	if t.inbound[l.member] == l {
		delete(t.inbound, l.member)
	}
	t.mu.Unlock()
	t.unreachable(l.member)
}

// Take returns the parcels that the member has sent since the last call.
func (w *Wire) Take() []Parcel {
	l := w.link
	l.mu.Lock()
	out := l.out
	l.out, l.outBytes = nil, 0
	l.mu.Unlock()
	parcels := make([]Parcel, 0, len(out))
	for i := range out {
		parcels = append(parcels, parcelOf(out[i:i+1]))
	}
	return parcels
}

func parcelOf(one []outgoing) Parcel {
	b, _ := encodeOutgoing(nil, one)
	p := Parcel{kind: frameType(b[4]), bytes: b[frameHeader:]}
	if m := one[0].message; m != nil {
		p.Raft = true
		p.Text = fmt.Sprintf("%s term %d log %d/%d entries %d commit %d reject %v", m.GetType(), m.GetTerm(), m.GetLogTerm(), m.GetIndex(), len(m.GetEntries()), m.GetCommit(), m.GetReject())
	} else {
		p.Text = fmt.Sprintf("frame %d, %d bytes", p.kind, len(p.bytes))
	}
	return p
}

// Deliver delivers a parcel from the other end to the member at this end. If it returns an error,
// the link must be closed.
func (w *Wire) Deliver(p Parcel) error {
	if w.Closed() {
		return errSevered
	}
	return w.link.dispatch(p.kind, append([]byte(nil), p.bytes...))
}
