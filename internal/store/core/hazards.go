package core

import (
	"bytes"
	"maps"
	"slices"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// hazards records what unapplied requests may do to renewals. A request that can only make a renewal
// succeed is no hazard, because a refused renewal is checked again.
type hazards struct {
	marks   map[any]uint64    // for each topic, the last entry that may affect it
	details map[any][]detail  // in log order, for the topics that need more than a mark
	issuers map[string]uint64 // for each issuer, the last entry that may revoke a certificate of it
}

// detail describes one request that has marked a topic.
type detail struct {
	index    uint64
	span     storage.Span // of an attachTopic or a rangeTopic
	proposer uint64       // of a grantTopic
}

// The topics of hazards, in addition to policy.Certificate and catalog.Dependency.
type (
	leaseTopic   int64
	grantTopic   int64 // the creation of the lease
	attachTopic  int64 // a further key of the lease
	userTopic    string
	roleTopic    string
	rangeTopic   string // a key range that the role may no longer write
	subjectTopic string
	tokenTopic   string
	groupTopic   int
)

const (
	allRenewals groupTopic = iota
	allSessions
	allTokens
	authEnabled
	authDisabled
)

func newHazards() hazards {
	return hazards{marks: map[any]uint64{}, details: map[any][]detail{}, issuers: map[string]uint64{}}
}

func (h *hazards) mark(index uint64, topic any) { h.marks[topic] = index }

func (h *hazards) describe(topic any, d detail) {
	h.mark(d.index, topic)
	h.details[topic] = append(h.details[topic], d)
}

// after returns the details of a topic that are not applied.
func (h *hazards) after(applied uint64, topic any) []detail {
	list := h.details[topic]
	for len(list) > 0 && list[0].index <= applied {
		list = list[1:]
	}
	return list
}

// forget drops the hazards of the entries up to applied.
func (h *hazards) forget(applied uint64) {
	maps.DeleteFunc(h.marks, func(_ any, index uint64) bool { return index <= applied })
	maps.DeleteFunc(h.issuers, func(_ string, index uint64) bool { return index <= applied })
	for topic := range h.details {
		if h.details[topic] = h.after(applied, topic); len(h.details[topic]) == 0 {
			delete(h.details, topic)
		}
	}
}

// add records a request of the entry at index. Every renewal waits for a command that has no case.
func (h *hazards) add(index, proposer uint64, r state.Request) {
	switch r := r.(type) {
	case *state.Delete, *state.Compact, *state.AlarmChange, *state.Login,
		*state.MemberPublish, *state.MemberProgress, *state.RaiseLevel, *state.AdvanceRevisions:
	case *state.Put:
		h.addPut(index, r.Space, r)
	case *state.Txn:
		h.addTxn(index, r.Space, r)
	case *state.Encrypted:
		h.add(index, proposer, r.Request)
	case *state.LeaseGrant:
		h.describe(grantTopic(r.ID), detail{index: index, proposer: proposer})
	case *state.LeaseRevoke:
		for _, id := range r.IDs {
			h.mark(index, leaseTopic(id))
		}
	case *state.LeaseCheckpoint: // the renewal must undo it, or the next leader ends the lease early
		for id := range r.Remaining {
			h.mark(index, leaseTopic(id))
		}
	case *state.ConsulTxn: // scanEntry passes it to catalog.Forecast
	case *state.ConsulRestore:
		h.mark(index, allSessions)
		h.mark(index, allTokens)
	case *state.SetReadOnly:
		if r.On {
			h.mark(index, allRenewals)
		}
	case *state.AuthChange:
		h.addAuth(index, r)
	case *state.AccessChange:
		for _, op := range r.Ops {
			h.addAccess(index, op)
		}
	default:
		h.mark(index, allRenewals)
	}
}

func (h *hazards) addTxn(index uint64, space mvcc.SpaceID, t *state.Txn) {
	for _, branch := range [...][]state.Op{t.Success, t.Failure} {
		for _, op := range branch {
			if op.Put != nil {
				h.addPut(index, space, op.Put)
			} else if op.Txn != nil {
				h.addTxn(index, space, op.Txn)
			}
		}
	}
}

func (h *hazards) addPut(index uint64, space mvcc.SpaceID, p *state.Put) {
	if space == mvcc.SpaceEtcd && p.Lease != 0 {
		h.describe(attachTopic(p.Lease), detail{index: index, span: storage.KeySpan(bytes.Clone(p.Key))})
	}
	if cert, ok := state.RevokedCertificate(p.Key); ok && space == mvcc.SpaceCA {
		h.mark(index, cert)
		h.issuers[cert.Issuer] = index
	}
}

func (h *hazards) addAuth(index uint64, c *state.AuthChange) {
	switch c.Op {
	case state.UserAdd, state.UserGrantRole, state.RoleAdd:
	case state.AuthEnable:
		h.mark(index, authEnabled)
	case state.AuthDisable:
		h.mark(index, authDisabled)
	case state.UserDelete, state.UserChangePassword, state.UserRevokeRole:
		h.mark(index, userTopic(c.User))
	case state.RoleDelete:
		h.mark(index, roleTopic(c.Role))
	case state.RoleGrant, state.RoleRevoke: // a grant replaces the permission for the same range
		if s := c.Permission.Span; c.Op == state.RoleRevoke || !c.Permission.Write {
			h.describe(rangeTopic(c.Role), detail{index: index, span: storage.Span{Start: bytes.Clone(s.Start), End: bytes.Clone(s.End)}})
		}
	default:
		h.mark(index, allRenewals)
	}
}

func (h *hazards) addAccess(index uint64, op access.Op) {
	if op.Verb == access.Check || op.Verb == access.Touch || op.Verb == access.Expire {
		return
	}
	switch o := op.Object.(type) {
	case *access.Token, *access.SubjectToken:
		h.mark(index, tokenTopic(o.Key()))
		return
	case *access.Subject:
		h.mark(index, subjectTopic(o.Name))
	}
	if op.Verb != access.Create {
		h.mark(index, allTokens)
	}
}

// affect reports whether an entry after applied may make the renewal r by who fail. m contains at
// least the entries up to applied. The result is true if there is an error.
func (h *hazards) affect(m *state.Machine, who policy.Principal, r renewal, applied uint64) (bool, error) {
	topics, err := r.topics(m)
	if topics == nil || err != nil {
		return true, err
	}
	topics = append(topics, allRenewals)
	if !m.Auth().Enabled() || h.marks[authDisabled] > applied {
		topics = append(topics, authEnabled)
	}
	var ranges []detail
	if user, ok := m.Auth().User(who.User()); ok {
		topics = append(topics, userTopic(user.Name))
		for _, role := range user.Roles {
			topics = append(topics, roleTopic(role))
			ranges = append(ranges, h.after(applied, rangeTopic(role))...)
		}
		if !who.OpenWhenAuthOff() {
			topics = append(topics, authDisabled)
		}
	}
	if who.MayBeSubject() {
		topics = append(topics, subjectTopic(who.Name()))
	}
	if who.ACL() != policy.ACLOff {
		topics = append(topics, allTokens, tokenTopic(who.Token()))
	}
	if h.mayRevoke(who, applied) || slices.ContainsFunc(topics, func(t any) bool { return h.marks[t] > applied }) {
		return true, nil
	}
	if r.lease == 0 {
		return false, nil
	}
	return mayDenyKey(m, who, r.lease, h.after(applied, attachTopic(r.lease)), ranges)
}

// mayRevoke reports whether an entry after applied may revoke the certificate of who, or an
// intermediate CA above it. A principal does not name its chain. For a certificate that is not from
// Holdfast's own issuers, every certificate of another issuer may therefore be such a CA.
func (h *hazards) mayRevoke(who policy.Principal, applied uint64) bool {
	cert, ok := who.Certificate()
	if !ok {
		return false
	}
	for issuer, index := range h.issuers {
		if index > applied && issuer != cert.Issuer && who.Role() == policy.RoleNone {
			return true
		}
	}
	return h.marks[cert] > applied
}

// mayDenyKey reports whether who may be unable to write a key of a lease, once further keys are
// attached to the lease and the roles of who have lost ranges.
func mayDenyKey(m *state.Machine, who policy.Principal, lease int64, attached, ranges []detail) (bool, error) {
	if view := m.PolicyView(); len(attached)+len(ranges) == 0 || view.Unrestricted(&who) {
		return false, nil
	}
	lost := func(key []byte) bool {
		return slices.ContainsFunc(ranges, func(d detail) bool { return d.span.Contains(key) })
	}
	for _, d := range attached {
		if err := m.Authorize(who, &state.Put{Space: mvcc.SpaceEtcd, Key: d.span.Start}); err != nil || lost(d.span.Start) {
			return true, err
		}
	}
	if len(ranges) == 0 {
		return false, nil
	}
	keys, err := m.Space(mvcc.SpaceEtcd).LeaseKeys(m.Engine(), lease)
	return err != nil || slices.ContainsFunc(keys, lost), err
}
