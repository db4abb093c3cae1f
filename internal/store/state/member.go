package state

import (
	"encoding/binary"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Member is one member of the cluster.
type Member struct {
	ID         uint64
	Name       string // empty until the member has started
	PeerURLs   []string
	ClientURLs []string
	Learner    bool
}

// ConfChange is a membership change. Each change is stored in its own log entry, as the context of
// a Raft configuration change. Apply revalidates the change.
type ConfChange struct {
	Op     ConfOp
	Member Member
}

// ConfOp is the kind of a ConfChange.
type ConfOp uint8

const (
	ConfAdd ConfOp = iota + 1 // uses all fields of Member; set Member.Learner to add a learner
	ConfRemove
	ConfUpdate // uses Member.PeerURLs
	ConfPromote
)

// ConfCommand is the context of a Raft configuration change. The command includes the limits so
// that members with different flags reach the same result.
type ConfCommand struct {
	Proposal    Proposal
	Who         policy.Principal
	Change      ConfChange
	MaxLearners uint32 // if 0, no learner may be added
	Strict      bool   // reject a change that would leave fewer started voters than a quorum
}

// DefaultMaxLearners is the default maximum number of learners, as in etcd.
const DefaultMaxLearners = 1

// EncodeConf encodes a membership change for the log.
func EncodeConf(c ConfCommand) ([]byte, error) {
	if c.Proposal.Member == 0 || c.Proposal.Seq == 0 {
		return nil, fmt.Errorf("%w: proposal has no member ID or sequence number", ErrEncode)
	}
	b := make([]byte, 0, 256)
	b = append(b, batchVersion, wire.Flag(c.Strict, 1))
	b = appendProposal(b, c.Proposal)
	b = c.Who.AppendBinary(b)
	b = binary.AppendUvarint(b, uint64(c.MaxLearners))
	b = append(b, byte(c.Change.Op))
	return appendMember(b, &c.Change.Member), nil
}

// DecodeConf decodes the output of EncodeConf and rejects any other input.
func DecodeConf(data []byte) (ConfCommand, error) {
	if len(data) < 2 || data[0] != batchVersion || data[1] > 1 {
		return ConfCommand{}, fmt.Errorf("%w: invalid membership change", ErrDecode)
	}
	c := ConfCommand{Strict: data[1] == 1}
	d := decoder{B: data[2:]}
	c.Proposal = d.proposal()
	c.Who = d.principal()
	c.MaxLearners = d.Uvarint32()
	c.Change.Op = ConfOp(d.Byte())
	c.Change.Member = d.member()
	if !d.Done() {
		return ConfCommand{}, fmt.Errorf("%w: %d trailing bytes after membership change", ErrDecode, len(d.B))
	}
	return c, nil
}

func appendMember(b []byte, m *Member) []byte {
	b = binary.BigEndian.AppendUint64(b, m.ID)
	b = append(b, wire.Flag(m.Learner, 1))
	return wire.AppendTexts(wire.AppendTexts(wire.AppendBytes(b, m.Name), m.PeerURLs), m.ClientURLs)
}

func (d *decoder) member() Member {
	m := Member{ID: d.Fixed64(), Learner: d.Flags(1) == 1}
	m.Name, m.PeerURLs, m.ClientURLs = d.Text(), d.Texts(), d.Texts()
	return m
}

// clusterEdit returns a copy of the cluster view that this Apply may modify. Readers continue to
// use the published view.
func (a *application) clusterEdit() *clusterView {
	if !a.clusterOwned {
		copied := *a.cluster
		copied.members = slices.Clone(copied.members)
		copied.removed = slices.Clone(copied.removed)
		copied.alarms = slices.Clone(copied.alarms)
		a.cluster, a.clusterOwned = &copied, true
	}
	return a.cluster
}

func (a *application) setMember(row memberRow) {
	v := a.clusterEdit()
	if i, ok := v.find(row.ID); ok {
		v.members[i] = row
	} else {
		v.members = slices.Insert(v.members, i, row)
	}
	a.batch.Set(memberKey(row.ID), row.encode())
	a.out.Effects.Members = true
}

// conf applies one membership change. It always produces an AppliedConf, because Raft needs the
// result of every change.
func (a *application) conf(e *Entry) error {
	c, err := DecodeConf(e.Conf)
	if err != nil {
		return err
	}
	applied := AppliedConf{Index: e.Index, Proposal: c.Proposal, Change: c.Change}
	if !a.admit(c.Proposal) {
		applied.Proposal, applied.Err = Proposal{}, ErrDuplicate
	} else if f, err := a.applyConf(&c); err != nil {
		return err
	} else if f != nil {
		applied.Err = f
	}
	applied.Members = a.cluster.list()
	a.out.Confs = append(a.out.Confs, applied)
	return nil
}

// checkChange checks permissions and then the state, in the same order as for other requests.
func (a *application) checkChange(c *ConfCommand) (*fault.Error, error) {
	a.revoked = append(a.revoked[:0], 0)
	if f, err := a.checkRevoked(&c.Who, 0); f != nil || err != nil {
		return f, err
	}
	authz := a.authorizer()
	if f := authz.control(&c.Who, c.Change.Op.action()); f != nil {
		return f, nil
	}
	return a.cluster.check(c), nil
}

// action returns the policy action that a change requires.
func (op ConfOp) action() policy.Action {
	switch op {
	case ConfAdd:
		return policy.MemberAdd
	case ConfRemove:
		return policy.MemberRemove
	case ConfUpdate:
		return policy.MemberUpdate
	case ConfPromote:
		return policy.MemberPromote
	}
	return policy.NoAction
}

// CheckConf returns the fault that a membership change would produce if it were applied now. It
// does not check permissions.
func (m *Machine) CheckConf(c ConfCommand) error { return asError(m.cluster.Load().check(&c), nil) }

func (v *clusterView) check(c *ConfCommand) *fault.Error {
	target := &c.Change.Member
	if _, removed := slices.BinarySearch(v.removed, target.ID); removed {
		return ErrMemberRemoved
	}
	existing := v.member(target.ID)
	if c.Change.Op != ConfAdd && existing == nil {
		return ErrMemberNotFound
	}
	switch c.Change.Op {
	case ConfAdd:
		return v.checkAdd(c, existing)
	case ConfRemove:
		return v.checkRemove(c, existing)
	case ConfUpdate:
		return v.checkURLs(target)
	case ConfPromote:
		if !existing.Learner {
			return ErrNotLearner
		}
		if c.Strict && !v.readyToPromote() {
			return ErrNotEnoughStarted
		}
		return nil
	}
	return ErrMalformed
}

func (v *clusterView) checkAdd(c *ConfCommand, existing *memberRow) *fault.Error {
	target := &c.Change.Member
	if target.ID == 0 {
		return ErrInvalidMember
	}
	if existing != nil {
		return ErrMemberExists
	}
	if f := v.checkURLs(target); f != nil {
		return f
	}
	if !target.Learner {
		if c.Strict && !v.readyToAdd() {
			return ErrNotEnoughStarted
		}
		return nil
	}
	if _, learners := v.confState(); len(learners) >= int(c.MaxLearners) {
		return ErrTooManyLearners
	}
	return nil
}

func (v *clusterView) checkRemove(c *ConfCommand, existing *memberRow) *fault.Error {
	if existing.Learner {
		return nil
	}
	if c.Strict && !v.readyToRemove(existing.ID) {
		return ErrNotEnoughStarted
	}
	if voters, _ := v.confState(); len(voters) == 1 {
		return ErrLastVoter
	}
	return nil
}

// checkURLs rejects an empty list of peer URLs, and URLs that another member already uses.
func (v *clusterView) checkURLs(target *Member) *fault.Error {
	if len(target.PeerURLs) == 0 {
		return ErrInvalidMember
	}
	for i := range v.members {
		if v.members[i].ID == target.ID {
			continue
		}
		for _, url := range v.members[i].PeerURLs {
			if slices.Contains(target.PeerURLs, url) {
				return ErrPeerURLExists
			}
		}
	}
	return nil
}

// started returns the number of voters that have published their name, and the total number of
// voters. The except parameter specifies a member ID to ignore.
func (v *clusterView) started(except uint64) (running, voters int) {
	for i := range v.members {
		m := &v.members[i]
		if m.Learner || m.ID == except {
			continue
		}
		voters++
		if m.Name != "" {
			running++
		}
	}
	return running, voters
}

func (v *clusterView) readyToAdd() bool {
	running, voters := v.started(0)
	if running == 1 && voters == 1 {
		return true // a single-member cluster must be able to grow, and its second member cannot start first
	}
	return running >= (voters+1)/2+1
}

func (v *clusterView) readyToRemove(id uint64) bool {
	running, voters := v.started(id)
	return running >= voters/2+1
}

// readyToPromote reports whether the started voters form a quorum, counting the promoted learner as
// a started voter.
func (v *clusterView) readyToPromote() bool {
	running, voters := v.started(0)
	return running+1 >= (voters+1)/2+1
}

// change applies a change that has already been checked.
func (a *application) change(c *ConfChange) {
	v := a.clusterEdit()
	id := c.Member.ID
	switch c.Op {
	case ConfAdd:
		a.setMember(memberRow{Member: c.Member})
	case ConfRemove:
		i, _ := v.find(id)
		v.members = slices.Delete(v.members, i, i+1)
		at, _ := slices.BinarySearch(v.removed, id)
		v.removed = slices.Insert(v.removed, at, id)
		a.batch.Delete(memberKey(id))
		a.batch.Delete(progressKey(id))
		a.batch.Set(removedKey(id), nil)
		a.clearAlarms(func(alarm Alarm) bool { return alarm.Member == id })
		a.m.windows.forget(id, a.batch)
		a.out.Effects.Members = true
		a.out.Effects.Removed = append(a.out.Effects.Removed, id)
		a.encryptionChanged = a.encryptionChanged || a.encryption != nil // the removed member's configuration no longer counts
	case ConfUpdate:
		row := *v.member(id)
		row.PeerURLs = c.Member.PeerURLs
		a.setMember(row)
	case ConfPromote:
		row := *v.member(id)
		row.Learner = false
		a.setMember(row)
	}
}
