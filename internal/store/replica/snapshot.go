package replica

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/seal"
)

// Limits and timeouts of a snapshot connection.
const (
	chunkBytes       = 128 << 10
	maxSnapshotHead  = 64 << 10
	snapshotDeadline = time.Minute // idle timeout
	snapshotPause    = time.Second // delay before a failure is reported to raft, which then retries
)

// snapshotHead is the header of a snapshot stream. It holds the sender's term and the position and
// configuration of the state.
type snapshotHead struct {
	term uint64
	position
	voters, learners []uint64
}

func (h snapshotHead) encode() []byte {
	b, at := beginFrame(nil, frameSnapshot)
	for _, v := range [...]uint64{h.term, h.index, h.position.term} {
		b = binary.AppendUvarint(b, v)
	}
	return endFrame(appendIDs(appendIDs(b, h.voters), h.learners), at)
}

func decodeSnapshotHead(b []byte) (snapshotHead, error) {
	r := reader{wire.Reader{B: b}}
	h := snapshotHead{term: r.Uvarint(), position: position{r.Uvarint(), r.Uvarint()}}
	h.voters, h.learners = r.ids(), r.ids()
	if err := r.end("snapshot"); err != nil {
		return snapshotHead{}, err
	}
	if h.index == 0 || h.position.term == 0 || h.position.term > h.term || len(h.voters) == 0 {
		return snapshotHead{}, fmt.Errorf("invalid snapshot header at %v: %w", h.position, errMalformed)
	}
	return h, nil
}

func (h snapshotHead) conf() *pb.ConfState {
	conf := pb.EnsureConfState(nil)
	conf.Voters, conf.Learners = h.voters, h.learners
	return conf
}

// message returns the header as raft's message, which contains no data.
func (h snapshotHead) message(from, to uint64) *pb.Message {
	return &pb.Message{
		Type: pb.MsgSnap.Enum(), From: &from, To: &to, Term: &h.term,
		Snapshot: &pb.Snapshot{Metadata: &pb.SnapshotMetadata{Index: &h.index, Term: &h.position.term, ConfState: h.conf()}},
	}
}

// received is a state that has been received and is durable, but is not installed yet.
type received struct {
	staged Staged
	number uint64 // number of its state directory
	head   snapshotHead
	done   chan error  // capacity 1; receives nil once the state is installed
	taken  atomic.Bool // set by the appender, to install it, or by the receiver, to discard it
}

var errNotNeeded = errors.New("the snapshot is no longer needed")

// discardStaged discards a received state that raft did not ask to install.
func (r *Replica) discardStaged() {
	if r.staged != nil {
		r.staged.done <- errNotNeeded
		r.staged = nil
	}
}

// send sends a raft message or starts a snapshot transfer.
func (r *Replica) send(m *pb.Message) {
	if m.GetType() != pb.MsgSnap {
		r.peers.send(m)
		return
	}
	id := m.GetTo()
	p := r.beginSending(id)
	if p == nil {
		r.box.put(event{do: func() { r.member.SnapshotSent(id, false) }})
		return
	}
	r.startSending(p, m.GetTerm(), true, func(err error) {
		r.box.put(event{do: func() { r.member.SnapshotSent(id, err == nil) }})
	})
}

// beginSending marks a peer as receiving a snapshot and returns it. It returns nil if the peer is
// unknown or is already receiving a snapshot.
func (r *Replica) beginSending(id uint64) *peer {
	t := r.peers
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.peers[id]
	if p == nil || p.sending {
		return nil
	}
	p.sending = true
	return p
}

// startSending starts sending the machine's state to p and calls done with the result. If forRaft is
// set, the state is useful only in the given term. startSending must be called from the loop.
func (r *Replica) startSending(p *peer, term uint64, forRaft bool, done func(error)) {
	t := r.peers
	after := r.member.applied // raft continues from here until it learns the index of the pinned state
	r.releaseReceiver(p.id)
	r.holdForReceiver(p.id, after, 0)
	progress := func(sent uint64) error {
		if forRaft && r.term.Load() > term {
			return errNotNeeded
		}
		r.holdForReceiver(p.id, after, int64(sent))
		return nil
	}
	t.mu.Lock()
	ctx := t.sends
	t.mu.Unlock()
	pinned := make(chan func() (Snapshot, error), 1)
	r.applying++
	r.applies.put(applyWork{do: func() {
		s, err := r.o.Machine.Snapshot()
		pinned <- func() (Snapshot, error) { return s, err }
	}})
	t.workers.Go(func() {
		var err error
		select {
		case get := <-pinned:
			err = r.sendSnapshot(ctx, p, term, get, progress)
		case <-r.stop:
			err = ErrStopped
		}
		if err != nil {
			r.Hold(receiverHolder(p.id), Hold{})
			r.logger.Warn("failed to send a snapshot", "peer", hex(p.id), "err", err)
			select {
			case <-r.o.Clock.After(snapshotPause):
			case <-r.stop:
			}
		} else {
			r.count(func(c *Counters) { c.SnapshotsSent++ })
			r.box.put(event{do: func() {
				r.holds.catchingUp[p.id] = &catchingUp{since: r.o.Clock.Now(), match: after, target: r.applied.Load()}
			}})
		}
		t.mu.Lock()
		p.sending = false
		t.mu.Unlock()
		done(err)
	})
}

// interruptSends ends the transfers that have pinned the state, and fails new transfers until resume
// is called.
func (t *transport) interruptSends() (resume func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cancelSends(errStateReplaced)
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.sends, t.cancelSends = context.WithCancelCause(t.ctx)
	}
}

// sendSnapshot sends a state and waits for the receiver's result. Canceling ctx ends the transfer
// only while the state is pinned.
func (r *Replica) sendSnapshot(ctx context.Context, p *peer, term uint64, pinned func() (Snapshot, error), progress func(sent uint64) error) (err error) {
	s, err := pinned()
	if err != nil {
		return fmt.Errorf("failed to pin the state: %w", err)
	}
	unpin := sync.OnceValue(s.Close)
	defer func() { err = errors.Join(err, unpin()) }()
	state := s.State()
	at := position{index: state.Applied}
	if at.term, err = r.log.Term(at.index); err != nil {
		return fmt.Errorf("failed to look up the term of index %d: %w", at.index, err)
	}
	conf := confState(state.Members)
	conn, _, _, err := r.peers.dial(ctx, p, linkSnapshots, helloTimeout)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	defer conn.Close() // the peer has acknowledged everything, or sending has failed
	defer context.AfterFunc(r.peers.ctx, func() { _ = conn.Close() })()
	r.logger.Info("sending a snapshot", "peer", hex(p.id), "index", at.index)
	w := &chunkWriter{r: r, conn: r.peers.counted(conn, p.id), progress: progress}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	err = w.writeState(snapshotHead{max(term, at.term), at, conf.Voters, conf.Learners}, s)
	if !stop() {
		return context.Cause(ctx)
	}
	if err != nil {
		return err
	}
	_ = unpin() // the receiver may never finish, and a pinned state keeps its space; the error is returned above
	return w.awaitResult()
}

// chunkWriter splits a snapshot into frames.
type chunkWriter struct {
	r    *Replica
	conn net.Conn
	buf  []byte
	sum  uint32
	size uint64
	// progress, if not nil, is called before each write and read. An error ends the transfer.
	progress func(sent uint64) error
}

func (w *chunkWriter) writeState(head snapshotHead, s Snapshot) error {
	if err := w.write(head.encode()); err != nil {
		return err
	}
	if _, err := s.WriteTo(w); err != nil {
		return err
	}
	return w.end()
}

// proceed prepares the next write or read.
func (w *chunkWriter) proceed() error {
	if w.progress != nil {
		if err := w.progress(w.size); err != nil {
			return err
		}
	}
	return w.conn.SetDeadline(w.r.o.Clock.Now().Add(snapshotDeadline))
}

func (w *chunkWriter) Write(p []byte) (int, error) {
	n := len(p)
	w.sum = crc32.Update(w.sum, crc32.MakeTable(crc32.Castagnoli), p)
	w.size += uint64(n)
	for len(p) > 0 {
		if len(w.buf) == 0 {
			w.buf, _ = beginFrame(slices.Grow(w.buf, chunkBytes+frameHeader), frameChunk)
		}
		take := min(len(p), chunkBytes+frameHeader-len(w.buf))
		w.buf, p = append(w.buf, p[:take]...), p[take:]
		if len(w.buf) == chunkBytes+frameHeader {
			if err := w.flush(); err != nil {
				return 0, err
			}
		}
	}
	return n, nil
}

func (w *chunkWriter) flush() error {
	if len(w.buf) == 0 {
		return nil
	}
	err := w.write(endFrame(w.buf, 0))
	w.buf = w.buf[:0]
	return err
}

func (w *chunkWriter) write(b []byte) error {
	if err := w.proceed(); err != nil {
		return err
	}
	_, err := w.conn.Write(b)
	return err
}

func (w *chunkWriter) end() error {
	if err := w.flush(); err != nil {
		return err
	}
	b, at := beginFrame(nil, frameEnd)
	b = binary.AppendUvarint(b, w.size)
	return w.write(endFrame(binary.AppendUvarint(b, uint64(w.sum)), at))
}

// awaitResult waits until the receiver has installed the snapshot, or returns its reason for
// refusing it.
func (w *chunkWriter) awaitResult() error {
	for {
		if err := w.proceed(); err != nil {
			return err
		}
		t, text, err := readFrame(w.conn, maxSnapshotHead)
		switch {
		case err != nil:
			return err
		case t == framePing: // the peer is still installing
		case t != frameDone:
			return fmt.Errorf("invalid snapshot response: %w", errMalformed)
		case len(text) > 0:
			return fmt.Errorf("the peer rejected the snapshot: %q", text)
		default:
			return nil
		}
	}
}

// chunkReader reads the output of a chunkWriter, up to the end frame.
type chunkReader struct {
	r    *Replica
	conn net.Conn
	rest []byte
	sum  uint32
	size uint64
	err  error
}

func (c *chunkReader) Read(p []byte) (int, error) {
	for len(c.rest) == 0 {
		if c.err != nil {
			return 0, c.err
		}
		c.err = c.next()
	}
	n := copy(p, c.rest)
	c.rest = c.rest[n:]
	return n, nil
}

func (c *chunkReader) next() error {
	if err := c.conn.SetDeadline(c.r.o.Clock.Now().Add(snapshotDeadline)); err != nil {
		return err
	}
	t, b, err := readFrame(c.conn, chunkBytes)
	if err != nil {
		return noEOF(err)
	}
	switch t {
	case frameChunk:
		c.sum = crc32.Update(c.sum, crc32.MakeTable(crc32.Castagnoli), b)
		c.size += uint64(len(b))
		c.rest = b
		return nil
	case frameEnd:
		r := reader{wire.Reader{B: b}}
		size, sum := r.Uvarint(), r.Uvarint()
		if err := r.end("snapshot trailer"); err != nil {
			return err
		}
		if size != c.size || sum != uint64(c.sum) {
			return fmt.Errorf("the snapshot was corrupted in transit: %w", errMalformed)
		}
		return io.EOF
	}
	return fmt.Errorf("unexpected frame type %d in a snapshot: %w", t, errMalformed)
}

// receiveSnapshot serves a connection over which a peer sends a snapshot.
func (r *Replica) receiveSnapshot(conn net.Conn, from uint64) {
	err := r.receive(conn, from)
	if err != nil {
		r.logger.Warn("failed to receive a snapshot", "peer", hex(from), "err", err)
	}
	r.sendSnapshotResult(conn, err)
}

func (r *Replica) sendSnapshotResult(conn net.Conn, verdict error) {
	b, at := beginFrame(nil, frameDone)
	if verdict != nil {
		text := verdict.Error()
		b = append(b, text[:min(len(text), 1024)]...)
	}
	if err := conn.SetDeadline(r.o.Clock.Now().Add(linkDeadline)); err != nil {
		return // the peer treats a missing response as a failure
	}
	_, _ = conn.Write(endFrame(b, at)) // as above
}

func (r *Replica) receive(conn net.Conn, from uint64) error {
	if err := conn.SetDeadline(r.o.Clock.Now().Add(snapshotDeadline)); err != nil {
		return err
	}
	t, b, err := readFrame(conn, maxSnapshotHead)
	if err != nil {
		return err
	}
	if t != frameSnapshot {
		return fmt.Errorf("unexpected frame type %d before a snapshot: %w", t, errMalformed)
	}
	head, err := decodeSnapshotHead(b)
	if err != nil {
		return err
	}
	if err := r.staging.enter(&transfer{from: from, term: head.term, conn: conn}); err != nil {
		return err
	}
	defer r.staging.leave()
	repairs := r.repair.wanted.Load()
	if s := r.Status(); !repairs && (head.index <= s.Committed || head.term < s.Term) {
		r.box.put(event{do: func() { r.answerObsolete(head.message(from, r.peers.self)) }})
		return errNotNeeded
	}
	if err := r.checkLogFollows(head); repairs && err != nil {
		return err
	}
	if err := r.lacksSpace(); err != nil {
		return err
	}
	r.logger.Info("receiving a snapshot", "peer", hex(from), "index", head.index)
	rec := &received{number: r.store.state.Load() + 1, head: head, done: make(chan error, 1)}
	decide := func() { r.staged = rec; r.stepSnapshot(head.message(from, r.peers.self)) }
	if repairs {
		decide = func() { r.replaceState(rec) }
	}
	defer r.pingSender(conn)()
	return r.adopt(&chunkReader{r: r, conn: conn}, rec, decide)
}

// pingSender sends pings until stop is called. After the last chunk, a large state can take longer
// than snapshotDeadline to be completed and installed.
func (r *Replica) pingSender(conn net.Conn) (stop func()) {
	done := make(chan struct{})
	var pinger sync.WaitGroup
	pinger.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-r.o.Clock.After(linkDeadline):
			}
			if conn.SetWriteDeadline(r.o.Clock.Now().Add(linkDeadline)) == nil {
				_, _ = conn.Write(pingFrame()) // the snapshot may be installed even if the connection is broken
			}
		}
	})
	return func() {
		close(done)
		pinger.Wait()
	}
}

// adopt stages a state, lets the loop decide whether to install it, and waits for the result. If the
// state is not installed, all of its files are removed.
func (r *Replica) adopt(in io.Reader, rec *received, decide func()) error {
	dir := r.store.stateDir(rec.number)
	defer r.log.space.Stage(dir)()
	if r.repair.wanted.Load() { // the transfer may outlast the request, and with it the request's hold
		r.Hold(rec, Hold{After: rec.head.index, ExtraBytes: math.MaxInt64})
		defer r.Hold(rec, Hold{})
	}
	err := r.stage(in, dir, rec)
	if err == nil && r.repair.wanted.Load() {
		err = r.catchUp(rec.staged)
	}
	if err == nil {
		err = r.offer(rec, decide)
	}
	if err != nil && rec.taken.CompareAndSwap(false, true) {
		if rec.staged != nil {
			err = errors.Join(err, rec.staged.Discard())
		}
		if e := r.store.fs.RemoveAll(dir); e != nil && !isNotExist(e) {
			err = errors.Join(err, e)
		}
	}
	if errors.Is(err, diskspace.ErrFull) {
		r.oversized.Store(&oversized{r.o.Clock.Now(), r.log.space.Available(), err})
	}
	return err
}

// stage makes the machine build a state from the stream.
func (r *Replica) stage(in io.Reader, dir string, rec *received) (err error) {
	if err := r.store.fs.RemoveAll(dir); err != nil && !isNotExist(err) {
		return err
	}
	if rec.staged, err = r.o.Machine.Stage(dir, in); err != nil {
		return fmt.Errorf("failed to build the received state: %w", err)
	}
	if n, err := io.Copy(io.Discard, in); err != nil || n > 0 {
		return fmt.Errorf("%d trailing bytes after the received state: %w", n, err)
	}
	s := rec.staged.State()
	conf := confState(s.Members)
	if s.Applied != rec.head.index || s.Durable != s.Applied || !slices.Equal(conf.Voters, rec.head.voters) || !slices.Equal(conf.Learners, rec.head.learners) {
		return fmt.Errorf("the received state (index %d, durable index %d, voters %x) does not match the snapshot header: %w", s.Applied, s.Durable, conf.Voters, errMalformed)
	}
	return seal.SyncDir(r.store.fs, r.store.dir)
}

// answerObsolete lets raft answer a snapshot that was refused before its transfer. Only that answer
// tells a leader that has missed the result of an installation where this member's log ends.
// Without it, the leader sends the same state forever if it needs this member for a quorum.
func (r *Replica) answerObsolete(m *pb.Message) {
	// Raft would install a later snapshot, and would take the source of a repair for the leader.
	s := r.member.rn.BasicStatus()
	if !r.repair.paused && m.GetFrom() == s.Lead && m.GetSnapshot().GetMetadata().GetIndex() <= s.GetCommit() {
		r.stepSnapshot(m)
	}
}

// offer runs decide on the loop and waits until the staged state is installed or rejected.
func (r *Replica) offer(rec *received, decide func()) error {
	if !r.box.put(event{do: decide}) {
		return ErrStopped
	}
	select {
	case err := <-rec.done:
		return err
	case <-r.stop:
		return ErrStopped
	}
}

func (r *Replica) stepSnapshot(m *pb.Message) {
	if err := r.member.Step(m); err != nil {
		r.halt(err)
	}
}

// install switches to a received state, which must already be durable. The appender calls install
// while the applier is idle. For crash safety, install performs these steps in order: update the
// marker, reset the log, switch the state machine, and remove the previous state.
func (r *Replica) install(w *appendWork) (State, error) {
	rec := w.received
	if rec == nil {
		return State{}, errors.New("raft requested installation of a snapshot that was not received")
	}
	if !rec.taken.CompareAndSwap(false, true) {
		return State{}, ErrStopped // the receiver has given up
	}
	previous := r.store.StateDir()
	m := r.store.marker
	m.state, m.start, m.voters, m.learners = rec.number, rec.head.position, rec.head.voters, rec.head.learners
	// gofail: var raftBeforeSaveSnap struct{}
	if err := r.store.writeMarker(m); err != nil {
		return State{}, err
	}
	// gofail: var raftAfterSaveSnap struct{}

	// gofail: var raftBeforeApplySnap struct{}
	if w.message == nil && r.log.contains(rec.head.position) {
		// Keep the log, because its entries are still valid after a corrupt state is replaced.
	} else if err := r.log.reset(rec.head.position, hardOf(w.message)); err != nil {
		return State{}, err
	}
	// gofail: var raftAfterWALRelease struct{}

	defer r.peers.interruptSends()() // Install waits until the previous state is no longer pinned

	// gofail: var applyBeforeOpenSnapshot struct{}
	if err := rec.staged.Install(); err != nil {
		return State{}, err
	}
	if err := r.store.fs.RemoveAll(previous); err != nil {
		r.logger.Warn("failed to remove the previous state", "dir", previous, "err", err) // retried at the next start
	}
	state := r.o.Machine.State()
	r.appliedTo(state.Applied)
	r.count(func(c *Counters) { c.SnapshotsTaken++ })
	rec.done <- nil
	return state, nil
}

func (r *Replica) handleInstalled(i *installed) {
	r.member.Appended(i.message)
	r.setMembers(i.state)
	r.log.setSnapshot(r.member.applied, r.member.conf)
	r.updateSolo()
	r.logger.Info("installed a snapshot", "index", i.state.Applied)
}
