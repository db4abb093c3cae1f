package core

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// If every member's state is partly corrupt, no member can send a complete snapshot. A member that
// needs a snapshot instead composes the snapshot from the readable rows of all members, including
// its own rows. All rows must come from the same index, so each member pins its state after
// applying the same entry. The rows are sent in pages.

// The peer methods for composing a snapshot. See docs/formats/peer-calls.md for their formats.
const (
	methodPin  = "core/pin"
	methodPage = "core/page"
)

const (
	pinWait = 2 * time.Second  // how long to wait for a member to apply the entry
	pinTTL  = 20 * time.Second // how long a state stays pinned after its last page was read
)

var (
	errIndexPassed       = fault.New(fault.Conflict, "the member has already applied entries beyond the requested index")
	errNotPinned         = fault.New(fault.NotFound, "no state is pinned at the requested index")
	errCorruptEverywhere = fault.New(fault.Corrupt, "some rows are corrupt on every reachable member")
	errPinMismatch       = fault.New(fault.Unavailable, "the members could not pin their states at the same index")
)

// Pins is the part of Core that pins this member's state at an index, so that members can read it
// in pages and compose a snapshot; callers reach it as Core.Pins.
type Pins struct {
	*base
	wanted atomic.Uint64 // index at which the applier should pin the state, or 0

	mu      sync.Mutex // held while a page is read
	entries map[uint64]*pinnedEntry
	reached chan struct{} // closed when the applier has pinned the state
}

type pinnedEntry struct {
	*pinned
	until time.Time
}

// want asks the applier to pin the state at index. The returned channel is closed once the state is
// pinned.
func (p *Pins) want(index uint64) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.wanted.Swap(index) != index || p.reached == nil {
		p.reached = make(chan struct{})
	}
	return p.reached
}

// split returns the number of entries to apply before the state is pinned, or 0 if the requested
// index is not among the entries.
func (p *Pins) split(entries []replica.Entry) int {
	at := p.wanted.Load()
	if n := len(entries); at == 0 || n == 0 || at < entries[0].Index || at > entries[n-1].Index {
		return 0
	}
	return int(at-entries[0].Index) + 1
}

// pinHere pins the current state. Only the applier calls it.
func (p *Pins) pinHere() {
	if s, err := p.pin(); err == nil {
		p.hold(s, p.clock())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.wanted.Store(0)
	close(p.reached)
	p.reached = nil
}

func (p *Pins) hold(s *pinned, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	index := s.snap.Info().Index
	if p.entries[index] != nil {
		_ = s.Close() // the snapshot is read-only, so the error can be ignored
		return
	}
	if p.entries == nil {
		p.entries = map[uint64]*pinnedEntry{}
	}
	p.entries[index] = &pinnedEntry{s, now.Add(pinTTL)}
}

// expire releases the pinned states that have not been read recently. If now is the zero time, all
// pinned states are released.
func (p *Pins) expire(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for index, s := range p.entries {
		if now.IsZero() || now.After(s.until) {
			_ = s.Close() // the snapshot is read-only, so the error can be ignored
			delete(p.entries, index)
		}
	}
}

// use calls f with a pinned state.
func (p *Pins) use(index uint64, f func(*state.Snapshot) error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.entries[index]
	if s == nil {
		return errNotPinned
	}
	s.until = p.clock().Add(pinTTL)
	return f(s.snap)
}

// pinAt pins the state at index, or the current state if index is 0. It waits briefly if index has
// not been applied yet.
func (p *Pins) pinAt(ctx context.Context, index uint64) (info state.SnapshotInfo, err error) {
	ctx, cancel := context.WithTimeout(ctx, pinWait)
	defer cancel()
	var reached <-chan struct{}
	if index != 0 {
		reached = p.want(index)
	}
	now, err := p.pin()
	if err != nil {
		return info, err
	}
	info = now.snap.Info()
	if index == 0 || info.Index == index {
		p.hold(now, p.clock())
		return info, nil
	}
	if err := now.Close(); err != nil {
		return info, err
	}
	if info.Index > index {
		err := p.use(index, func(s *state.Snapshot) error { info = s.Info(); return nil })
		if err != nil {
			return info, errIndexPassed
		}
		return info, nil
	}
	select {
	case <-reached:
	case <-ctx.Done():
		return info, ctx.Err()
	}
	return info, p.use(index, func(s *state.Snapshot) error { info = s.Info(); return nil })
}

func (p *Pins) servePin(ctx context.Context, from policy.Principal, payload []byte) ([]byte, error) {
	if err := fromPeer(from); err != nil {
		return nil, err
	}
	if len(payload) != 8 {
		return nil, errMalformedCall
	}
	info, err := p.pinAt(ctx, binary.BigEndian.Uint64(payload))
	if err != nil {
		return nil, err
	}
	return info.Encode(), nil
}

func (p *Pins) servePage(_ context.Context, from policy.Principal, payload []byte) ([]byte, error) {
	if err := fromPeer(from); err != nil {
		return nil, err
	}
	if len(payload) < 8 {
		return nil, errMalformedCall
	}
	return p.pageAt(binary.BigEndian.Uint64(payload), payload[8:])
}

// pageAt returns the rows that follow the key after in the state pinned at index.
func (p *Pins) pageAt(index uint64, after []byte) (page []byte, err error) {
	err = p.use(index, func(s *state.Snapshot) error {
		page, err = s.Page(after)
		return err
	})
	return page, err
}

// composed is a snapshot assembled from the rows of several members.
type composed struct {
	pins    *Pins
	ctx     context.Context
	info    state.SnapshotInfo
	members []uint64
	renewed time.Time // when the pins were last renewed
}

// Compose implements replica.Options.Compose.
func (p *Pins) Compose(ctx context.Context, others []uint64) (replica.Snapshot, uint64, error) {
	members := append([]uint64{p.member}, others...)
	err := error(errPinMismatch)
	for margin := uint64(0); margin < 1<<14; margin = max(16, 4*margin) {
		var s *composed
		if s, err = p.pinAll(ctx, members, margin); err == nil {
			return s, s.info.Term, nil
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, 0, err
}

// pinAll asks the members to pin their states at the same index. The index is one member's applied
// index plus margin, because the other members may be ahead.
func (p *Pins) pinAll(ctx context.Context, members []uint64, margin uint64) (*composed, error) {
	var now state.SnapshotInfo
	err := error(errPinMismatch)
	for _, id := range members {
		if now, err = p.pinOn(ctx, id, 0); err == nil && now.Index > 0 {
			break
		}
	}
	if err != nil || now.Index == 0 {
		return nil, cmp.Or(err, error(errPinMismatch))
	}
	s := &composed{pins: p, ctx: ctx, renewed: p.clock()}
	var mu sync.Mutex
	var wait sync.WaitGroup
	for _, id := range members {
		wait.Go(func() {
			info, err := p.pinOn(ctx, id, now.Index+margin)
			mu.Lock()
			defer mu.Unlock()
			if err == nil && info.Index > 0 {
				s.info, s.members = info, append(s.members, id)
			}
		})
	}
	wait.Wait()
	if len(s.members) < 2 {
		return nil, errPinMismatch
	}
	return s, nil
}

func (p *Pins) pinOn(ctx context.Context, member, index uint64) (info state.SnapshotInfo, err error) {
	if member == p.member {
		return p.pinAt(ctx, index)
	}
	answer, err := p.peers.Call(ctx, member, methodPin, binary.BigEndian.AppendUint64(nil, index))
	if err != nil {
		return info, err
	}
	return info, info.Decode(answer)
}

// State implements replica.Snapshot. The members have no addresses.
func (s *composed) State() replica.State {
	st := replica.State{Applied: s.info.Index, Durable: s.info.Index}
	for _, id := range s.info.Voters {
		st.Members = append(st.Members, replica.Peer{ID: id})
	}
	for _, id := range s.info.Learners {
		st.Members = append(st.Members, replica.Peer{ID: id, Learner: true})
	}
	return st
}

// WriteTo implements replica.Snapshot.
func (s *composed) WriteTo(w io.Writer) (int64, error) {
	n := counter{w: w}
	err := s.info.Compose(&n, s.page)
	return n.bytes, err
}

// page reads a page from the member that served the previous page, and falls back to the other
// members in turn.
func (s *composed) page(after []byte) ([]byte, error) {
	s.renewPins()
	var errs error
	for range s.members {
		page, err := s.pageOf(s.ctx, s.members[0], after)
		if err == nil {
			return page, nil
		}
		errs = errors.Join(errs, fmt.Errorf("member %x: %w", s.members[0], err))
		s.members = append(s.members[1:], s.members[0])
	}
	return nil, fmt.Errorf("%w: %w", errCorruptEverywhere, errs)
}

// renewPins keeps the states of the waiting members pinned, because the current member can serve
// pages for longer than pinTTL. It requests the empty page after the last row.
func (s *composed) renewPins() {
	now := s.pins.clock()
	if now.Sub(s.renewed) < pinTTL/4 {
		return
	}
	s.renewed = now
	for _, id := range s.members[1:] {
		ctx, cancel := context.WithTimeout(s.ctx, pinWait)
		_, _ = s.pageOf(ctx, id, []byte{0xfe}) // a failure matters only if a page of that member is needed
		cancel()
	}
}

func (s *composed) pageOf(ctx context.Context, member uint64, after []byte) ([]byte, error) {
	if member == s.pins.member {
		return s.pins.pageAt(s.info.Index, after)
	}
	return s.pins.peers.Call(ctx, member, methodPage, append(binary.BigEndian.AppendUint64(nil, s.info.Index), after...))
}

// Close implements replica.Snapshot. The members release their pinned states automatically.
func (s *composed) Close() error { return nil }
