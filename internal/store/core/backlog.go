package core

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/state"
)

// backlog summarizes the entries that the leader has committed but not applied, so that a renewal
// need not wait for them. A faster follower may have acknowledged those entries. A renewal may
// therefore rely on the applied state only if none of them can end its lease or session, or take
// away its caller's permission. The entries are read only when a renewal needs them.
type backlog struct {
	turn chan struct{} // capacity 1; a lock that is held while the log is read

	marks    map[any]uint64 // for each topic, the last entry that may affect it
	sessions catalog.Forecast
	scanned  uint64 // the last entry that was read
	pruneAt  uint64 // the applied index at which older marks are dropped
}

// The topics of a backlog, in addition to catalog.Dependency.
type (
	leaseTopic   int64
	userTopic    string
	roleTopic    string
	subjectTopic string
	tokenTopic   string
	groupTopic   int
)

const (
	allRenewals groupTopic = iota
	allSessions
	allTokens
)

// backlogPage is the size of the entries that are read at a time.
const backlogPage = 1 << 20

// affected reports whether an entry that was committed before the call, and is not applied yet, may
// affect r. It returns ErrNotLeader unless this member is the leader of term.
func (b *base) affected(ctx context.Context, term uint64, r renewal) (bool, error) {
	at := b.replog.Backlog()
	if at.Term != term {
		return false, ErrNotLeader
	}
	if at.Applied >= at.Committed {
		return false, nil
	}
	start := b.clock()
	limited, cancel := context.WithTimeout(ctx, b.timeout)
	defer cancel()
	k := &b.backlog
	select {
	case k.turn <- struct{}{}:
		defer func() { <-k.turn }()
	case <-limited.Done():
		return false, cmp.Or(ctx.Err(), b.timeoutError(start, false))
	}
	applied, err := b.scanBacklog(limited, at.Committed)
	if err != nil || len(k.marks) == 0 {
		return false, cmp.Or(ctx.Err(), b.readError(err, start))
	}
	g := b.acquire()
	defer g.release()
	if b.stopped.Load() {
		return false, ErrStopped
	}
	topics, err := r.topics(g.machine)
	if topics == nil || err != nil {
		return true, err
	}
	topics = appendPermissionTopics(append(topics, allRenewals), g.machine, r.who)
	return slices.ContainsFunc(topics, func(t any) bool { return k.marks[t] > applied }), nil
}

// appendPermissionTopics appends the topics on which the permissions of who depend.
func appendPermissionTopics(topics []any, m *state.Machine, who policy.Principal) []any {
	if user, ok := m.Auth().User(who.User()); ok {
		topics = append(topics, userTopic(user.Name))
		for _, role := range user.Roles {
			topics = append(topics, roleTopic(role))
		}
	}
	if who.MayBeSubject() {
		topics = append(topics, subjectTopic(who.Name()))
	}
	if who.ACL() != policy.ACLOff {
		topics = append(topics, allTokens, tokenTopic(who.Token()))
	}
	return topics
}

// scanBacklog reads the unapplied entries up to committed, and returns the applied index.
func (b *base) scanBacklog(ctx context.Context, committed uint64) (applied uint64, err error) {
	k := &b.backlog
	for lost := false; ; {
		applied = b.replog.Backlog().Applied
		if applied >= k.pruneAt {
			maps.DeleteFunc(k.marks, func(_ any, index uint64) bool { return index <= applied })
			k.sessions.Forget(applied)
			k.pruneAt = committed
		}
		if lost && applied <= k.scanned {
			return 0, ErrNotLeader // a snapshot has replaced the log
		}
		if k.scanned = max(k.scanned, applied); k.scanned >= committed {
			return applied, nil
		}
		entries, ok, err := b.replog.CommittedAfter(ctx, k.scanned, backlogPage)
		if err != nil {
			return 0, err
		}
		lost = !ok
		for _, e := range entries {
			if err := b.scanEntry(e.Index, e.Data); err != nil {
				return 0, err
			}
			k.scanned = e.Index
		}
	}
}

// scanEntry marks the topics that the requests of an entry may affect. Only applying a request shows
// whether it succeeds.
func (b *base) scanEntry(index uint64, data []byte) error {
	if len(data) == 0 {
		return nil
	}
	k := &b.backlog
	mark := func(topic any) { k.marks[topic] = index }
	batch, err := state.DecodeBatch(data)
	if err != nil {
		mark(allRenewals)
		return nil
	}
	g := b.acquire()
	defer g.release()
	if b.stopped.Load() {
		return ErrStopped
	}
	for _, call := range batch.Calls {
		txn, ok := call.Request.(*state.ConsulTxn)
		if !ok {
			markRequest(call.Request, mark)
			continue
		}
		for i := range txn.Ops {
			if err := k.sessions.Add(index, &txn.Ops[i], g.machine, func(d catalog.Dependency) { mark(d) }); err != nil {
				return err
			}
		}
	}
	return nil
}

// markRequest marks the topics of a request that can make a renewal fail. A request that can only
// make a renewal succeed needs no mark, because a refused renewal is checked again.
func markRequest(r state.Request, mark func(topic any)) {
	switch r := r.(type) {
	case *state.LeaseRevoke:
		for _, id := range r.IDs {
			mark(leaseTopic(id))
		}
	case *state.LeaseCheckpoint:
		for id := range r.Remaining {
			mark(leaseTopic(id))
		}
	case *state.ConsulRestore:
		mark(allSessions)
		mark(allTokens)
	case *state.SetReadOnly:
		if r.On {
			mark(allRenewals)
		}
	case *state.AuthChange:
		switch {
		case r.Op == state.AuthEnable:
			mark(allRenewals)
		case r.Op == state.UserDelete, r.Op == state.UserChangePassword, r.Op == state.UserRevokeRole:
			mark(userTopic(r.User))
		case r.Op == state.RoleDelete, r.Op == state.RoleRevoke, r.Op == state.RoleGrant && !r.Permission.Write:
			mark(roleTopic(r.Role))
		}
	case *state.AccessChange:
		for _, op := range r.Ops {
			markAccess(op, mark)
		}
	}
}

func markAccess(op access.Op, mark func(topic any)) {
	if op.Verb == access.Check || op.Verb == access.Touch || op.Verb == access.Expire {
		return
	}
	switch o := op.Object.(type) {
	case *access.Token, *access.SubjectToken:
		mark(tokenTopic(o.Key()))
		return
	case *access.Subject:
		mark(subjectTopic(o.Name))
	}
	if op.Verb != access.Create {
		mark(allTokens)
	}
}
