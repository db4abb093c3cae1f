package replica

import (
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"holdfast.dev/holdfast/internal/base/fault"
)

// MemberConfig configures a Member.
type MemberConfig struct {
	ID      uint64
	Storage raft.Storage // InitialState must return the configuration at Applied
	Applied uint64

	ElectionTicks int
	Intn          func(n int) int // source of randomness for election jitter
	Run           uint64          // random per run, so that responses to reads from another run never match
	Stamp         func(data []byte) bool
	Logger        raft.Logger
}

// Member is the deterministic state machine around raft. Its methods accept events, and Take
// returns the resulting effects. It has no goroutines, clock, I/O or randomness of its own, and is
// not safe for concurrent use.
type Member struct {
	cfg MemberConfig
	rn  *raft.RawNode

	ticks         int
	elapsed       int // ticks since the last message from a leader, or the last vote
	timeout       int
	votesFrom     int  // tick at which voting may start; until then, a leader may still rely on this member's support
	nextKeepalive int  // earliest tick at which Receiving may send another response
	heard         bool // heard from a leader, or was the leader, since the driver last checked
	term          uint64
	vote          uint64
	commit        uint64
	last          uint64
	lastTerm      uint64   // term of the entry at last
	acked         position // latest entry that this member has acknowledged, according to a peer
	lead          uint64
	role          raft.StateType
	applied       uint64
	conf          *pb.ConfState
	announced     Leadership // last value reported in Effects

	termStart   uint64 // on the leader, index of the first entry of the current term; 0 until it is appended
	transferee  uint64
	transferEnd int
	confIndex   uint64 // a configuration change may be proposed once this index is applied
	restored    uint64 // index of the latest snapshot accepted by raft, which uses its configuration even before installation

	contacts map[uint64]contact // used only on the leader

	early        earlyElection
	pendingVotes []pendingVote
	reads        reads
	props        proposals
	out          Effects
}

// pendingVote defers a candidate's vote requests until the candidate's term and vote are durable.
// By default, raft sends vote requests immediately, so a candidate could become leader without
// having persisted anything. After a crash, the candidate could be elected again in the same term
// and send different entries with the same indexes and term.
type pendingVote struct {
	vote     *pb.Message // the append that persists the term and vote
	requests []*pb.Message
}

// Effects lists the actions that the caller must perform, in this order:
//  1. Report Leadership, Lost, Reads and Answers.
//  2. Send Forwards and Messages.
//  3. Write each message in Append to the log, in order, and pass it to Appended.
//  4. Apply each message in Apply, in order, and pass it to Applied.
type Effects struct {
	Messages   []*pb.Message
	Append     []*pb.Message
	Apply      []*pb.Message
	Forwards   []Forward
	Answers    []Answer
	Reads      []ReadDone
	Lost       []LostProposal
	Resolved   []uint64 // tickets of proposals that were applied, or whose outcome will never be known
	Leadership *Leadership
}

// Forward is a proposal to be sent to the leader.
type Forward struct {
	To, Ticket uint64
	Data       []byte
}

// Answer is the leader's response to a forwarded proposal. An Index of 0 means that the proposal
// was not appended to any log.
type Answer struct {
	To, Ticket  uint64
	Index, Term uint64
}

// ReadDone confirms that every write acknowledged before the reads in Tickets began has an index of
// at most Index.
type ReadDone struct {
	Index   uint64
	Tickets []uint64
}

// LostProposal is a proposal that will never be applied (if Certain is set) or whose outcome is
// unknown.
type LostProposal struct {
	Ticket  uint64
	Certain bool
}

// Raft's flow control limits. A message contains at most maxMessage bytes unless its first entry is
// larger. maxApplying limits the total size of the entries being applied, and maxUncommitted limits
// the size of the log's uncommitted tail.
const (
	maxMessage     = 1 << 20
	maxInflight    = 256
	maxInflightLen = 64 << 20
	maxApplying    = 16 << 20
	maxUncommitted = 256 << 20
)

// NewMember returns a Member initialized from its log and the machine's applied index.
func NewMember(c MemberConfig) (*Member, error) {
	hard, conf, err := c.Storage.InitialState()
	if err != nil {
		return nil, err
	}
	last, err := c.Storage.LastIndex()
	if err != nil {
		return nil, err
	}
	lastTerm, err := c.Storage.Term(last)
	if err != nil {
		return nil, err
	}
	rn, err := raft.NewRawNode(&raft.Config{
		ID: c.ID, Storage: c.Storage, Applied: c.Applied, Logger: c.Logger,
		// Member.Tick implements the election timer. Raft's built-in timer never fires, because
		// followers advance raft's clock only through TickQuiesced. The built-in timer is
		// unsuitable because its jitter comes from crypto/rand, and no other source can be
		// injected.
		ElectionTick: c.ElectionTicks, HeartbeatTick: 1,
		AsyncStorageWrites: true, PreVote: true, CheckQuorum: true, StepDownOnRemoval: true,
		ReadOnlyOption: raft.ReadOnlySafe, DisableProposalForwarding: true,
		MaxSizePerMsg: maxMessage, MaxInflightMsgs: maxInflight, MaxInflightBytes: maxInflightLen,
		MaxCommittedSizePerReady: maxApplying, MaxUncommittedEntriesSize: maxUncommitted,
	})
	if err != nil {
		return nil, err
	}
	m := &Member{
		cfg: c, rn: rn, last: last, lastTerm: lastTerm, applied: c.Applied, conf: conf,
		term: hard.GetTerm(), vote: hard.GetVote(), commit: hard.GetCommit(), contacts: map[uint64]contact{},
	}
	m.resetTimer()
	return m, nil
}

// Tick advances the clock by one heartbeat interval.
func (m *Member) Tick() {
	m.ticks++
	m.props.rejected = false
	if m.transferee != 0 && m.ticks >= m.transferEnd {
		m.transferee = 0
	}
	if m.role == raft.StateLeader {
		m.rn.Tick()
		m.heard = true
	} else {
		m.rn.TickQuiesced()
		m.elapsed++
		if m.elapsed >= m.timeout || m.soleVoter() && m.elapsed > 1 {
			m.Campaign()
		}
	}
	m.reads.retry(m.ticks - max(m.cfg.ElectionTicks/4, 2))
}

// Campaign starts an election immediately if this member is a voter and is eligible to lead. A
// member with an empty log is not eligible, because it lacks the cluster's initial state, which is
// not part of any log. Without this rule, a majority of empty members could elect a leader that has
// no state.
func (m *Member) Campaign() {
	m.resetTimer()
	if m.role == raft.StateLeader || !slices.Contains(m.conf.GetVoters(), m.cfg.ID) || m.last == 0 || m.lacksAcked() {
		return
	}
	if err := m.rn.Campaign(); err != nil {
		m.cfg.Logger.Warningf("campaign: %v", err)
	}
}

func (m *Member) resetTimer() {
	m.elapsed, m.timeout = 0, m.cfg.ElectionTicks+m.cfg.Intn(m.cfg.ElectionTicks)
}

// soleVoter reports whether this member is the only voter.
func (m *Member) soleVoter() bool {
	v := m.conf.GetVoters()
	return len(v) == 1 && v[0] == m.cfg.ID && len(m.conf.GetVotersOutgoing()) == 0
}

// soleMember reports whether this member is the only member of the cluster, counting learners.
func (m *Member) soleMember() bool { return m.soleVoter() && len(m.conf.GetLearners()) == 0 }

// Step handles a message from another member. An error is fatal: it means that the leader relies on
// entries that this log has lost.
func (m *Member) Step(msg *pb.Message) error {
	if m.abstains(msg) || m.defersToBest(msg) {
		return nil
	}
	if msg.GetType() == pb.MsgProp {
		return nil // members never send MsgProp; proposals arrive through Forwarded, which reports their index
	}
	m.recordResponse(msg)
	if msg.GetTerm() >= m.term {
		switch msg.GetType() {
		case pb.MsgHeartbeat:
			if msg.GetCommit() > m.last {
				return ErrRolledBack.WithHint("this member has acknowledged entry %d, but its log ends at %d; %s", msg.GetCommit(), m.last, rejoinHint)
			}
			m.elapsed, m.heard = 0, true
		case pb.MsgApp, pb.MsgSnap:
			m.elapsed, m.heard = 0, true
		}
	}
	if err := m.rn.Step(msg); err != nil && !errors.Is(err, raft.ErrStepPeerNotFound) && !errors.Is(err, raft.ErrProposalDropped) {
		m.cfg.Logger.Warningf("failed to process %s from %x: %v", msg.GetType(), msg.GetFrom(), err)
	}
	if msg.GetType() == pb.MsgSnap {
		m.drainReady() // sets m.restored before anything else is applied
	}
	return nil
}

// Receiving is called while a large message from another member is being received. If the sender is
// the leader, its heartbeats are queued behind that message, so this member treats the incoming
// data as a heartbeat and periodically sends a heartbeat response.
func (m *Member) Receiving(from uint64) {
	if from != m.lead || from == m.cfg.ID {
		return
	}
	m.elapsed, m.heard = 0, true
	if m.ticks < m.nextKeepalive {
		return
	}
	m.nextKeepalive = m.ticks + max(m.cfg.ElectionTicks/3, 1)
	m.out.Messages = append(m.out.Messages, &pb.Message{Type: pb.MsgHeartbeatResp.Enum(), From: &m.cfg.ID, To: &from, Term: new(m.term)})
}

// Leads reports whether this member is the leader and is not transferring leadership.
func (m *Member) Leads() bool { return m.role == raft.StateLeader && m.transferee == 0 }

// Accepts reports whether a proposal can be made, that is, whether this member is the leader or
// knows the leader.
func (m *Member) Accepts() bool {
	return m.Leads() || m.role != raft.StateLeader && m.lead != 0 && m.lead != m.cfg.ID
}

// Transfer starts a leadership transfer to another voter. It returns false if this member is not
// the leader or if to is not a voter.
func (m *Member) Transfer(to uint64) bool {
	if m.role != raft.StateLeader || !slices.Contains(m.conf.GetVoters(), to) || to == m.cfg.ID {
		return false
	}
	m.transferee, m.transferEnd = to, m.ticks+m.cfg.ElectionTicks+1
	m.rn.TransferLeader(to)
	return true
}

// pendingBatches counts the batches that were proposed here and are not yet in this member's log.
func (m *Member) pendingBatches() int { return m.props.fresh + len(m.props.forwarded) }

// BestTransferee returns the voter whose log is most up to date, or 0. Among equal logs, it prefers
// the latest response, because the log of a failed voter stays up to date in an idle cluster.
func (m *Member) BestTransferee() (best uint64) {
	var match uint64
	m.Progress(func(id uint64, p tracker.Progress) {
		// Raft clears RecentActive at every quorum check, until the next response arrives.
		c := m.contacts[id]
		active := p.RecentActive || c.answered && m.ticks-c.tick <= 1
		better := p.Match > match || p.Match == match && c.tick >= m.contacts[best].tick
		if id != m.cfg.ID && !p.IsLearner && active && p.State == tracker.StateReplicate && better {
			best, match = id, p.Match
		}
	})
	return best
}

// Progress calls visit with the leader's replication progress for each member, in ID order. It does
// nothing if this member is not the leader.
func (m *Member) Progress(visit func(id uint64, p tracker.Progress)) {
	if m.role == raft.StateLeader {
		m.rn.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) { visit(id, p) })
	}
}

// ProposeConf proposes a membership change with the given context. It returns ErrNoLeader if this
// member is not the leader, and ErrBusy if an earlier change has not been applied yet.
func (m *Member) ProposeConf(c Change, context []byte) error {
	if !m.Leads() {
		return ErrNoLeader
	}
	if m.applied < m.confIndex || m.termStart == 0 || m.applied < m.termStart {
		return ErrBusy
	}
	kind, ok := confKind(c.Kind)
	if !ok || c.Member == 0 || raft.IsLocalMsgTarget(c.Member) {
		return fault.New(fault.Invalid, "invalid membership change")
	}
	data, err := proto.Marshal(&pb.ConfChangeV2{Changes: []*pb.ConfChangeSingle{{Type: kind.Enum(), NodeId: &c.Member}}, Context: context})
	if err != nil {
		return fmt.Errorf("failed to encode a configuration change: %w", err)
	}
	entries := []*pb.Entry{{Type: pb.EntryConfChangeV2.Enum(), Data: data}}
	if err := m.rn.Step(&pb.Message{Type: pb.MsgProp.Enum(), From: &m.cfg.ID, Entries: entries}); err != nil {
		return ErrDropped
	}
	m.confIndex = m.appended().index
	if entries[0].GetType() != pb.EntryConfChangeV2 { // raft replaces a rejected change with an empty entry
		return ErrBusy
	}
	return nil
}

func confKind(k ChangeKind) (pb.ConfChangeType, bool) {
	switch k {
	case AddVoter:
		return pb.ConfChangeAddNode, true
	case AddLearner:
		return pb.ConfChangeAddLearnerNode, true
	case Remove:
		return pb.ConfChangeRemoveNode, true
	case Update:
		return pb.ConfChangeUpdateNode, true
	}
	return 0, false
}

// Unreachable reports to raft that messages to a peer may have been lost.
func (m *Member) Unreachable(id uint64) { m.rn.ReportUnreachable(id) }

// hasWork reports whether Take would return any effects.
func (m *Member) hasWork() bool { return m.rn.HasReady() }

// SnapshotSent reports to raft whether a snapshot was sent.
func (m *Member) SnapshotSent(id uint64, ok bool) {
	status := raft.SnapshotFinish
	if !ok {
		status = raft.SnapshotFailure
	}
	m.rn.ReportSnapshot(id, status)
}

// Appended is called with a message of Effects.Append when its entries, hard state or snapshot are
// durable.
func (m *Member) Appended(msg *pb.Message) {
	for _, r := range msg.GetResponses() {
		if r.GetTo() != m.cfg.ID {
			m.out.Messages = append(m.out.Messages, r)
			continue
		}
		m.stepLocal(r)
	}
	m.pendingVotes = slices.DeleteFunc(m.pendingVotes, func(a pendingVote) bool {
		if a.vote == msg {
			m.out.Messages = append(m.out.Messages, a.requests...)
		}
		return a.vote == msg
	})
	if s := msg.GetSnapshot(); s != nil {
		index := s.GetMetadata().GetIndex()
		m.applied, m.last = max(m.applied, index), max(m.last, index)
		m.conf = s.GetMetadata().GetConfState()
		m.props.skippedTo(position{index, s.GetMetadata().GetTerm()}, &m.out)
	}
}

func (m *Member) stepLocal(r *pb.Message) {
	if err := m.rn.Step(r); err != nil && !errors.Is(err, raft.ErrStepPeerNotFound) {
		m.cfg.Logger.Warningf("%s: %v", r.GetType(), err)
	}
}

// Applied is called after a message from Effects.Apply has been applied, with the state machine's
// decisions on any configuration changes in the message. Applied reports whether the configuration
// changed. An error is fatal and indicates that the state machine accepted an invalid change.
func (m *Member) Applied(msg *pb.Message, decisions []Decision) (changed bool, err error) {
	entries := msg.GetEntries()
	for _, e := range entries {
		if e.GetType() == pb.EntryNormal {
			continue
		}
		ok, err := m.applyConf(e, decisions)
		if err != nil {
			return false, err
		}
		changed = changed || ok
	}
	for _, r := range msg.GetResponses() {
		m.stepLocal(r)
	}
	m.applied = max(m.applied, entries[len(entries)-1].GetIndex())
	m.props.applied(entries, &m.out)
	return changed, nil
}

func (m *Member) applyConf(e *pb.Entry, decisions []Decision) (bool, error) {
	i := slices.IndexFunc(decisions, func(d Decision) bool { return d.Index == e.GetIndex() })
	if i < 0 || decisions[i].Err != nil {
		return false, nil
	}
	if e.GetIndex() <= m.restored {
		// Raft is already using the configuration of a snapshot that is being installed and that is
		// newer than this change. Reapplying the change could bring back a removed member or demote
		// a voter to a learner.
		return true, nil
	}
	cc, _, err := decodeConf(e)
	if err != nil {
		return false, err
	}
	voters := slices.Clone(m.conf.GetVoters())
	for _, c := range cc.GetChanges() {
		if c.GetType() == pb.ConfChangeAddNode {
			voters = append(voters, c.GetNodeId())
		}
		if c.GetType() == pb.ConfChangeRemoveNode || c.GetType() == pb.ConfChangeAddLearnerNode {
			voters = slices.DeleteFunc(voters, func(id uint64) bool { return id == c.GetNodeId() })
		}
	}
	if len(voters) == 0 && len(m.conf.GetVoters()) > 0 {
		return false, fmt.Errorf("the state machine accepted the change at index %d, which leaves no voters", e.GetIndex())
	}
	m.conf = m.rn.ApplyConfChange(cc)
	if lead := m.lead; lead != 0 && lead != m.cfg.ID && !slices.Contains(voters, lead) {
		m.electSoon()
	}
	return true, nil
}

// decodeConf decodes a configuration change and returns it with its context.
func decodeConf(e *pb.Entry) (*pb.ConfChangeV2, []byte, error) {
	cc := new(pb.ConfChangeV2)
	if err := proto.Unmarshal(e.GetData(), cc); err != nil {
		return nil, nil, fmt.Errorf("invalid configuration change at index %d: %w", e.GetIndex(), err)
	}
	return cc, cc.GetContext(), nil
}

// Take returns the effects of the events since the last call. The slices are valid until the next
// call of any method.
func (m *Member) Take() *Effects {
	m.startReads()
	m.drainReady()
	if l := m.leadership(); l != m.announced {
		m.announced = l
		m.out.Leadership = &l
	}
	return &m.out
}

func (m *Member) drainReady() {
	for m.rn.HasReady() {
		m.handleReady(m.rn.Ready())
		m.startReads()
	}
}

// Clear drops the effects that Take returned.
func (m *Member) Clear() {
	o := &m.out
	clear(o.Messages)
	clear(o.Append)
	clear(o.Apply)
	clear(o.Forwards)
	*o = Effects{Messages: o.Messages[:0], Append: o.Append[:0], Apply: o.Apply[:0], Forwards: o.Forwards[:0],
		Answers: o.Answers[:0], Reads: o.Reads[:0], Lost: o.Lost[:0], Resolved: o.Resolved[:0]}
}

func (m *Member) leadership() Leadership {
	return Leadership{Leader: m.lead, Term: m.term, Self: m.role == raft.StateLeader && m.termStart != 0 && m.applied >= m.termStart}
}

func (m *Member) handleReady(rd raft.Ready) {
	lead, term, role := m.lead, m.term, m.role
	if rd.SoftState != nil {
		m.lead, m.role = rd.SoftState.Lead, rd.SoftState.RaftState
	}
	if h := rd.HardState; !raft.IsEmptyHardState(h) {
		if h.GetVote() != m.vote && h.GetVote() != m.cfg.ID {
			m.elapsed = 0
		}
		m.term, m.vote, m.commit = h.GetTerm(), h.GetVote(), h.GetCommit()
	}
	if m.term != term || m.role != role {
		m.resetTimer()
		m.termStart, m.transferee = 0, 0
		clear(m.contacts)
	}
	if m.lead != lead || m.term != term {
		m.reads.restart()
		m.props.leaderChanged(m.lead, &m.out)
	}
	if s := rd.Snapshot; !raft.IsEmptySnap(s) {
		m.last, m.lastTerm = s.GetMetadata().GetIndex(), s.GetMetadata().GetTerm()
		m.restored = m.last
	}
	if n := len(rd.Entries); n > 0 {
		m.last, m.lastTerm = rd.Entries[n-1].GetIndex(), rd.Entries[n-1].GetTerm()
		if m.role == raft.StateLeader && m.termStart == 0 {
			if i := slices.IndexFunc(rd.Entries, func(e *pb.Entry) bool { return e.GetTerm() == m.term }); i >= 0 {
				m.termStart = rd.Entries[i].GetIndex()
				m.confIndex = max(m.confIndex, m.termStart)
			}
		}
	}
	m.props.fresh = 0
	for _, s := range rd.ReadStates {
		m.reads.done(m.cfg.Run, s, &m.out)
	}
	var vote pendingVote
	for _, msg := range rd.Messages {
		switch {
		case msg.GetTo() == raft.LocalAppendThread:
			vote.vote = msg
			m.out.Append = append(m.out.Append, msg)
		case msg.GetTo() == raft.LocalApplyThread:
			m.out.Apply = append(m.out.Apply, msg)
		case msg.GetType() == pb.MsgVote:
			vote.requests = append(vote.requests, msg)
		default:
			m.out.Messages = append(m.out.Messages, msg)
		}
	}
	switch {
	case len(vote.requests) == 0:
	case vote.vote == nil || vote.vote.Vote == nil: // raft returns both in one Ready; otherwise, the next election recovers
		m.cfg.Logger.Warningf("dropped vote requests that were not accompanied by a vote to persist")
	default:
		m.pendingVotes = append(m.pendingVotes, vote)
	}
}
