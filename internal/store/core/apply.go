package core

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Stamp returns a function for replica.Options.Stamp. The function writes the leader's time into a
// batch and reports whether data is a batch.
func Stamp(clock Clock) func(data []byte) bool {
	return func(data []byte) bool {
		if _, err := state.DecodeBatch(data); err != nil {
			return false
		}
		state.StampBatch(data, clock().UnixMilli())
		return true
	}
}

// Apply implements replica.Machine. Only the applier calls it.
func (c *Core) Apply(entries []replica.Entry) ([]replica.Decision, error) {
	defer c.activity.note()
	n := c.Pins.split(entries)
	if n == 0 {
		return c.apply(entries)
	}
	decisions, err := c.apply(entries[:n])
	if err != nil {
		return nil, err
	}
	c.Pins.pinHere()
	if n == len(entries) {
		return decisions, nil
	}
	more, err := c.apply(entries[n:])
	return append(decisions, more...), err
}

func (c *Core) apply(entries []replica.Entry) ([]replica.Decision, error) {
	machine := c.current.Load().machine
	if n := len(entries); n > 0 && entries[n-1].Term != c.lastStatus.Load().Term {
		c.observe(c.clock()) // responses must carry the new term even before the next tick
	}
	converted := make([]state.Entry, len(entries))
	for i, e := range entries {
		converted[i] = state.Entry(e)
	}
	out, err := machine.Apply(converted)
	if err == nil {
		err = c.meters.applied(machine, out)
	}
	if err != nil {
		return nil, fmt.Errorf("core: apply: %w", err)
	}
	for _, space := range mvcc.Spaces() {
		if slices.Contains(out.Effects.Advanced, space) {
			c.hubs[space].Reset(machine.Space(space).Revision()) // Open watches find the compaction.
		} else if events := out.Events[space]; len(events) > 0 {
			c.hubs[space].Dispatch(events, machine.Space(space).Revision())
		}
	}
	c.applyEffects(machine, out.Time, &out.Effects)
	var decisions []replica.Decision
	for _, conf := range out.Confs {
		c.noteConf(conf)
		decisions = append(decisions, replica.Decision{Index: conf.Index, Err: conf.Err})
	}
	c.proposals.measure(converted, out.Batches, out.Time, c.clock(), len(c.lastStatus.Load().Peers))
	c.data.noteApplied(converted, out)
	c.proposals.applied(out.Batches)
	return decisions, nil
}

// applyEffects handles the side effects of applied entries. It runs before the waiting callers
// receive their results.
func (c *Core) applyEffects(machine *state.Machine, logTime int64, e *state.Effects) {
	c.Leases.applyEffects(e.Leases)
	c.Sessions.applyEffects(e.Sessions)
	c.Holders.applyEffects(e)
	c.Logins.applyEffects(logTime, e, machine)
	if usersChanged(e) || e.AccessNarrowed {
		c.permissionsChanged()
	}
	if e.AccessChanged {
		c.Access.notify()
	}
	if e.Members && c.opt.OnMembers != nil {
		c.opt.OnMembers(machine.Members())
	}
	if len(e.Revoked) > 0 && c.opt.OnRevoked != nil {
		c.opt.OnRevoked(e.Revoked)
	}
	if len(e.Revoked) > 0 {
		c.Lookups.recheck()
	}
	for _, a := range e.AlarmsSet {
		c.log.Warn("alarm raised", "member", fmt.Sprintf("%x", a.Member), "kind", alarmName(a.Kind))
		c.note("alarm raised", alarmName(a.Kind), a.Member)
	}
	for _, a := range e.AlarmsUnset {
		c.log.Info("alarm cleared", "member", fmt.Sprintf("%x", a.Member), "kind", alarmName(a.Kind))
		c.note("alarm lowered", alarmName(a.Kind), a.Member)
	}
	c.noteRevoked(e)
	for i := range e.Refused {
		c.noteRefusal(&e.Refused[i])
	}
	if e.Level != 0 {
		c.log.Info("feature level raised", "feature-level", e.Level)
	}
	if len(e.Advanced) > 0 { // As after a snapshot, a blocked lookup may have changed without an event.
		c.installs.Add(1)
		c.Lookups.recheck()
	}
	if len(e.Compacted) > 0 {
		c.Janitor.sweepSoon()
	}
}

// noteRevoked writes revocations to the audit log. Imported revocations are only counted, because a
// large import would push all older events out of the audit log.
func (c *Core) noteRevoked(e *state.Effects) {
	for _, cert := range e.Revoked {
		if !e.Imported[cert] {
			c.note("certificate revoked", cert.Issuer+"/"+cert.Serial, 0)
		}
	}
	if len(e.Imported) > 0 {
		c.note("revocations imported", fmt.Sprintf("%d certificates", len(e.Imported)), 0)
	}
}

// permissionsChanged makes every watch stream and every blocked lookup recheck its permissions.
func (c *Core) permissionsChanged() {
	for _, space := range mvcc.Spaces() {
		c.hubs[space].Recheck()
	}
	c.Lookups.recheck()
}

// State implements replica.Machine.
func (c *Core) State() replica.State {
	g := c.acquire()
	defer g.release()
	s := stateOf(g.machine)
	s.Durable = c.durable(g.machine.Engine())
	return s
}

// RemovedMembers returns the IDs of the removed members, according to this member's applied state.
func (c *Core) RemovedMembers() []uint64 {
	g := c.acquire()
	defer g.release()
	return g.machine.RemovedMembers()
}

func stateOf(m *state.Machine) replica.State {
	members := m.Members()
	s := replica.State{Applied: m.Applied(), Members: make([]replica.Peer, len(members)), Removed: m.RemovedMembers()}
	for i, member := range members {
		p := m.Progress(member.ID)
		s.Members[i] = replica.Peer{
			ID: member.ID, URLs: member.PeerURLs, Learner: member.Learner, Directory: p.Directory, Acked: p.Index, AckedTerm: p.Term,
		}
	}
	return s
}

// durable returns the last applied index that would survive a crash. If the index cannot be read,
// durable returns 0, which only makes the Raft log retain more entries than necessary.
func (c *Core) durable(e *storage.Engine) uint64 {
	row, ok, err := e.Durable(state.AppliedKey())
	if err == nil && ok {
		var index uint64
		if index, _, err = state.DecodeApplied(row); err == nil {
			return index
		}
	}
	if err != nil {
		c.log.Error("failed to read the durable applied index", "error", err)
	}
	return 0
}

// Flush implements replica.Machine.
func (c *Core) Flush() error {
	g := c.acquire()
	defer g.release()
	return g.machine.Engine().Flush()
}

// pinned implements replica.Snapshot. It holds the state at one applied index.
type pinned struct {
	g     *generation
	snap  *state.Snapshot
	state replica.State
}

// Snapshot implements replica.Machine.
func (c *Core) Snapshot() (replica.Snapshot, error) {
	s, err := c.pin()
	if err != nil {
		return nil, err
	}
	return s, nil
}

// pin returns a view of the current state that does not change until it is closed.
func (c *currentMachine) pin() (*pinned, error) {
	g := c.acquire()
	snap, err := g.machine.NewSnapshot()
	if err != nil {
		g.release()
		return nil, fmt.Errorf("core: snapshot: %w", err)
	}
	return &pinned{g: g, snap: snap, state: pinnedState(g.machine, snap.Info())}, nil
}

// pinnedState describes a snapshot of m. The result contains the members' current addresses,
// because the addresses in the snapshot may be outdated.
func pinnedState(m *state.Machine, info state.SnapshotInfo) replica.State {
	s := replica.State{Applied: info.Index, Durable: info.Index}
	add := func(ids []uint64, learner bool) {
		for _, id := range ids {
			member, _ := m.Member(id) // a member that has since been removed has no addresses
			s.Members = append(s.Members, replica.Peer{ID: id, URLs: member.PeerURLs, Learner: learner})
		}
	}
	add(info.Voters, false)
	add(info.Learners, true)
	slices.SortFunc(s.Members, func(a, b replica.Peer) int { return cmp.Compare(a.ID, b.ID) })
	for _, id := range m.RemovedMembers() {
		if !slices.Contains(info.Voters, id) && !slices.Contains(info.Learners, id) {
			s.Removed = append(s.Removed, id)
		}
	}
	return s
}

// State implements replica.Snapshot.
func (p *pinned) State() replica.State { return p.state }

// WriteTo implements replica.Snapshot.
func (p *pinned) WriteTo(w io.Writer) (int64, error) {
	n := counter{w: w}
	err := p.snap.Write(&n)
	return n.bytes, err
}

type counter struct {
	w     io.Writer
	bytes int64
}

// Write implements io.Writer.
func (n *counter) Write(b []byte) (int, error) {
	written, err := n.w.Write(b)
	n.bytes += int64(written)
	return written, err
}

// Close implements replica.Snapshot.
func (p *pinned) Close() error {
	defer p.g.release()
	return p.snap.Close()
}

// staged implements replica.Staged. It holds a received snapshot that is not installed yet.
type staged struct {
	core    *Core
	machine *state.Machine
}

// Stage implements replica.Machine.
func (c *Core) Stage(dir string, r io.Reader) (replica.Staged, error) {
	if c.opt.NewEngine == nil {
		return nil, fmt.Errorf("core: this member cannot receive a snapshot: %w", ErrNotSupported)
	}
	e, err := c.opt.NewEngine(dir)
	if err != nil {
		return nil, fmt.Errorf("core: failed to stage a snapshot: %w", err)
	}
	m, err := c.fill(e, r)
	if err != nil {
		if cerr := e.Close(); cerr != nil {
			c.log.Warn("failed to close a partially received snapshot", "error", cerr)
		}
		return nil, fmt.Errorf("core: failed to stage a snapshot: %w", err)
	}
	return &staged{core: c, machine: m}, nil
}

func (c *Core) fill(e *storage.Engine, r io.Reader) (*state.Machine, error) {
	if err := e.Load(func() error {
		_, err := state.ReadSnapshot(r, e)
		return err
	}); err != nil {
		return nil, err
	}
	return c.opt.OpenState(e)
}

// State implements replica.Staged.
func (s *staged) State() replica.State {
	st := stateOf(s.machine)
	st.Durable = st.Applied
	return st
}

// Apply implements replica.Staged. Side effects are ignored because the member already handled them
// when applying the same entries to its previous state.
func (s *staged) Apply(entries []replica.Entry) error {
	run := make([]state.Entry, 0, len(entries))
	for i, e := range entries {
		run = append(run, state.Entry(e))
		if i+1 < len(entries) && e.Conf == nil && entries[i+1].Conf == nil { // a configuration change must be applied on its own
			continue
		}
		if _, err := s.machine.Apply(run); err != nil {
			return fmt.Errorf("core: failed to apply entries to a received snapshot: %w", err)
		}
		run = run[:0]
	}
	return nil
}

// Install implements replica.Staged. Reads in progress finish on the previous state machine.
// Watchers resume at their current revision, or are canceled if that revision has been compacted.
func (s *staged) Install() error {
	c := s.core
	previous := c.current.Swap(newGeneration(s.machine))
	for _, space := range mvcc.Spaces() {
		c.hubs[space].Reset(s.machine.Space(space).Revision())
	}
	err := c.meters.load(s.machine, nil)
	c.Logins.reload(s.machine)
	for _, clock := range c.clocks {
		clock.reload()
	}
	c.installs.Add(1)
	c.permissionsChanged()
	c.Janitor.sweepSoon()
	if c.opt.OnMembers != nil {
		c.opt.OnMembers(s.machine.Members())
	}
	if c.opt.OnRevoked != nil {
		c.opt.OnRevoked(nil)
	}
	c.Pins.expire(time.Time{}) // release pinned states so that the old generation can drain
	previous.retire()
	<-previous.drained
	return errors.Join(closeMachine(previous.machine), err)
}

// Discard implements replica.Staged.
func (s *staged) Discard() error { return closeMachine(s.machine) }

func closeMachine(m *state.Machine) error {
	e := m.Engine()
	err := m.Close()
	if cerr := e.Close(); err == nil {
		err = cerr
	}
	if err != nil {
		return fmt.Errorf("core: close state machine: %w", err)
	}
	return nil
}
