package replica

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// Wall is a Clock that uses the system clock. Wall is exported for use by tests in other packages.
type Wall struct{}

// Now implements Clock.
func (Wall) Now() time.Time { return time.Now() }

// After implements Clock.
func (Wall) After(d time.Duration) <-chan time.Time { return time.After(d) }

// Status returns the member's status. The Leadership field is current; the other fields are at most
// one tick old. An idle sole member ticks less often, which affects only LeaderContact and First.
func (r *Replica) Status() Status {
	r.mu.Lock()
	s := r.status
	s.Counters = r.counters
	s.RepairSince, s.RepairWaits, s.Stalled = r.repair.since, r.repair.waitReason, r.repair.stalled.Load()
	s.Peers = slices.Clone(s.Peers)
	r.mu.Unlock()
	s.Applied = r.applied.Load()
	_, c := r.log.size()
	s.Counters.Appends, s.Counters.AppendBytes, s.Counters.Syncs = c.appends, c.bytes, c.syncs
	return s
}

// publish updates the value returned by Status. publish is called from the loop.
func (r *Replica) publish() {
	m := r.member
	s := Status{
		Leadership: r.leadership, Committed: m.commit, Last: m.last, LastTerm: m.lastTerm,
		Learner:     slices.Contains(m.conf.GetLearners(), m.cfg.ID),
		LeaderSince: r.leadSince, NoLeaderSince: r.lostSince, Directory: r.store.directory(),
	}
	s.Acked, s.AckedTerm = r.acked(r.applied.Load())
	if m.heard {
		m.heard, r.heardAt = false, r.o.Clock.Now()
	}
	s.LeaderContact, s.Disk = r.heardAt, r.disk.status
	s.First, _ = r.log.FirstIndex() // never fails
	r.mu.Lock()
	members := r.members
	r.mu.Unlock()
	for _, p := range members {
		if p.ID != m.cfg.ID {
			s.Peers = append(s.Peers, r.peers.status(p))
		}
	}
	m.Progress(func(id uint64, p tracker.Progress) {
		if i := slices.IndexFunc(s.Peers, func(x PeerStatus) bool { return x.ID == id }); i >= 0 {
			x := &s.Peers[i]
			x.Acked, x.AckedTerm = r.acked(min(p.Match, s.Acked))
			x.Match, x.Active, x.Snapshot = p.Match, p.RecentActive, p.State == tracker.StateSnapshot
			missed, answered := m.missedHeartbeats(id)
			x.Silent, x.Answered = time.Duration(missed)*r.o.Tick, answered
		}
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	s.LeaderChanges = r.status.LeaderChanges
	if r.status.Leader != s.Leader && s.Leader != 0 {
		s.LeaderChanges++
	}
	r.status = s
}

func (r *Replica) leadershipChanged(l Leadership) {
	before := r.leadership
	r.leadership = l
	r.term.Store(l.Term)
	now := r.o.Clock.Now()
	switch {
	case l.Leader == 0 && before.Leader != 0:
		r.leadSince, r.lostSince = time.Time{}, now
		r.logger.Warn("lost the leader", "former", hex(before.Leader), "term", l.Term)
	case l.Leader != 0 && l.Leader != before.Leader:
		r.leadSince, r.lostSince = now, time.Time{}
		r.logger.Info("leader", "leader", hex(l.Leader), "term", l.Term, "self", l.Leader == r.store.Member())
	}
	r.updateSolo()
	r.failConfs()
	r.publish()
	if r.o.OnLeader != nil {
		r.o.OnLeader(l)
	}
}

func hex(id uint64) string { return fmt.Sprintf("%x", id) }

// onLoop runs f on the loop and waits for it.
func (r *Replica) onLoop(ctx context.Context, f func()) error {
	ran := make(chan struct{})
	if !r.box.put(event{do: func() { f(); close(ran) }}) {
		return ErrStopped
	}
	select {
	case <-ran:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-r.done:
		return ErrStopped
	}
}

// TransferLeader transfers leadership to a voter and waits until that voter is the leader. If this
// member is not the leader, it forwards the request to the leader.
func (r *Replica) TransferLeader(ctx context.Context, to uint64) error {
	lead := r.Status().Leader
	switch lead {
	case 0:
		return ErrNoLeader
	case to:
		return nil
	case r.store.Member():
		return r.transferHere(ctx, to)
	}
	return r.callTransfer(ctx, lead, to)
}

func (r *Replica) transferHere(ctx context.Context, to uint64) error {
	err := ErrBadTransferee
	if e := r.onLoop(ctx, func() {
		switch {
		case r.member.role != raft.StateLeader:
			err = errNotLeader
		case r.member.Transfer(to):
			err = nil
		}
	}); e != nil {
		return e
	}
	if err != nil {
		return err
	}
	return r.waitLeader(ctx, func(l Leadership) (bool, error) {
		switch l.Leader {
		case to:
			return true, nil
		case 0, r.store.Member():
			return false, nil
		}
		return true, ErrLeaderChanged // another member was elected
	})
}

// waitLeader polls f with the current leadership until f returns true. It waits before the first
// poll, which would otherwise race with the turn that began the transfer.
func (r *Replica) waitLeader(ctx context.Context, f func(Leadership) (bool, error)) error {
	for {
		select {
		case <-r.o.Clock.After(r.o.Tick / 4):
		case <-ctx.Done():
			return ctx.Err()
		case <-r.done:
			return ErrStopped
		}
		if done, err := f(r.Status().Leadership); done {
			return err
		}
	}
}

// handOver transfers leadership to the most up-to-date voter before the member stops. It returns
// nil if there is no such voter.
func (r *Replica) handOver(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var to uint64
	if err := r.onLoop(ctx, func() {
		if r.member.Leads() {
			to = r.member.BestTransferee()
		}
	}); err != nil || to == 0 {
		return nil // already stopping, or nothing to transfer
	}
	r.logger.Info("transferring leadership before stopping", "to", hex(to))
	return r.transferHere(ctx, to)
}

// setConf sets the configuration that InitialState returns.
func (l *raftLog) setConf(conf *pb.ConfState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conf = conf
}

func confState(members []Peer) *pb.ConfState {
	conf := pb.EnsureConfState(nil)
	for _, p := range members {
		if p.Learner {
			conf.Learners = append(conf.Learners, p.ID)
		} else {
			conf.Voters = append(conf.Voters, p.ID)
		}
	}
	slices.Sort(conf.Voters)
	slices.Sort(conf.Learners)
	return conf
}

// raftLogger adapts a slog.Logger for raft. It panics where raft expects its logger to panic, and
// the loop converts the panic to a fatal error.
type raftLogger struct{ l *slog.Logger }

func (r raftLogger) log(level slog.Level, v []any) {
	if r.l.Enabled(context.Background(), level) {
		r.l.Log(context.Background(), level, "raft: "+fmt.Sprint(v...))
	}
}

func (r raftLogger) logf(level slog.Level, format string, v []any) {
	if r.l.Enabled(context.Background(), level) {
		r.l.Log(context.Background(), level, "raft: "+fmt.Sprintf(format, v...))
	}
}

// Raft logs every vote at info level, so its info messages are demoted to debug.
func (r raftLogger) Debug(v ...any)                 {}
func (r raftLogger) Debugf(format string, v ...any) {}
func (r raftLogger) Info(v ...any)                  { r.log(slog.LevelDebug, v) }
func (r raftLogger) Infof(format string, v ...any)  { r.logf(slog.LevelDebug, format, v) }
func (r raftLogger) Warning(v ...any)               { r.log(slog.LevelWarn, v) }
func (r raftLogger) Warningf(f string, v ...any)    { r.logf(slog.LevelWarn, f, v) }
func (r raftLogger) Error(v ...any)                 { r.log(slog.LevelError, v) }
func (r raftLogger) Errorf(format string, v ...any) { r.logf(slog.LevelError, format, v) }
func (r raftLogger) Fatal(v ...any)                 { panic(fmt.Sprint(v...)) }
func (r raftLogger) Fatalf(format string, v ...any) { panic(fmt.Sprintf(format, v...)) }
func (r raftLogger) Panic(v ...any)                 { panic(fmt.Sprint(v...)) }
func (r raftLogger) Panicf(format string, v ...any) { panic(fmt.Sprintf(format, v...)) }
