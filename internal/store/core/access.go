package core

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/state"
)

// ErrAccessNeedsUpgrade is returned while the cluster's feature level is below state.AccessLevel.
var ErrAccessNeedsUpgrade = fault.New(fault.Unavailable, "access rules are not available while some members run, or could be downgraded to, an earlier version").
	WithHint("upgrade all members; `holdfast upgrade status` shows the progress, and `holdfast upgrade finish` completes the upgrade")

// Access is the part of Core that reads and changes subjects and Consul's ACL objects; callers
// reach it as Core.Access.
type Access struct {
	*base
	lookups blockedReads

	mu      sync.Mutex    // leaf lock
	changed chan struct{} // closed when the access revision changes

	nextAt time.Time // time of the next background work; used only by tick
}

// blockedReads limits the number of blocking reads, and wakes them when permissions change.
type blockedReads interface {
	admit() error
	release()
	rechecked() <-chan struct{}
}

// AccessRequest is a read of the access store. If both MinIndex and Wait are set, the read blocks
// until the revision exceeds MinIndex or Wait elapses.
type AccessRequest struct {
	Serializable bool
	MinIndex     uint64
	Wait         time.Duration
	// Self requires only a valid token. The caller of Read may then reveal only that token and the
	// policies and roles that the token links to.
	Self bool
}

// AccessAnswer is the result of an AccessRequest.
type AccessAnswer struct {
	// View contains all secrets. They may be revealed only if Caller may write ACLs.
	View        *access.View
	Caller      Caller
	KnownLeader bool
	LastContact time.Duration
}

// Read returns the access store. It requires the action policy.AccessRead, which is the permission
// acl:read for a token.
func (a *Access) Read(ctx context.Context, who policy.Principal, r AccessRequest) (AccessAnswer, error) {
	answer, err := a.await(ctx, &who, &r)
	if err != nil {
		a.refused(who, policy.AccessRead.String(), err)
	}
	return answer, err
}

func (a *Access) await(ctx context.Context, who *policy.Principal, r *AccessRequest) (answer AccessAnswer, err error) {
	if err := a.checkRead(ctx, r.Serializable); err != nil {
		return answer, err
	}
	if r.MinIndex == 0 || r.Wait <= 0 {
		return a.readOnce(ctx, who, r)
	}
	if err := a.lookups.admit(); err != nil {
		return answer, err
	}
	defer a.lookups.release()
	var lost <-chan struct{}
	if !r.Serializable {
		lost = a.LeaderLost()
	}
	for deadline := a.clock().Add(min(r.Wait, maxWait)); ; {
		changed, rechecked := a.changes(), a.lookups.rechecked()
		if answer, err = a.readOnce(ctx, who, r); err != nil || answer.View.Revision() > r.MinIndex || !a.clock().Before(deadline) {
			return answer, err
		}
		for woken := false; !woken; {
			select {
			case <-changed:
				woken = true
			case <-rechecked:
				woken = true
			case <-a.leadership.next():
				woken = !a.clock().Before(deadline)
			case <-lost:
				if s := a.replog.Status(); !reachesLeader(&s) {
					return AccessAnswer{}, ErrNoLeader
				}
				lost = nil
			case <-ctx.Done():
				return AccessAnswer{}, ctx.Err()
			}
		}
	}
}

func (a *Access) readOnce(ctx context.Context, who *policy.Principal, r *AccessRequest) (answer AccessAnswer, err error) {
	if err := a.checkRunning(ctx); err != nil {
		return answer, err
	}
	if err := a.resolve(ctx, who); err != nil {
		return answer, err
	}
	err = a.read(*who, func(m *state.Machine, who policy.Principal) error {
		answer.Caller = a.caller(m, who)
		answer.View = answer.Caller.View.Grants.(*access.View)
		if r.Self && who.ACL() != policy.ACLOff {
			return answer.Caller.Check(policy.Browse, policy.Resource{Space: policy.ACL})
		}
		return answer.Caller.Check(policy.Do, policy.Resource{Space: policy.Control, Action: policy.AccessRead})
	})
	if err != nil {
		return AccessAnswer{}, err
	}
	answer.KnownLeader, answer.LastContact = a.leaderContact(r.Serializable)
	return answer, nil
}

// Change applies a change and writes it to the audit log. Subjects require the action
// policy.AccessManage, and ACL objects require the permission acl:write. The caller must not modify
// ch afterwards.
func (a *Access) Change(ctx context.Context, who policy.Principal, ch access.Change) (*access.Result, error) {
	r := &state.AccessChange{Change: ch}
	err := a.resolve(ctx, &who)
	if err == nil {
		err = a.awaitLevel(ctx)
	}
	if err == nil {
		err = a.confirmRefusal(ctx, func() error { return a.precheck(who, r) })
	}
	if err != nil {
		a.refused(who, state.Name(r), err)
		return nil, err
	}
	logout := len(ch.Ops) == 1 && ch.Ops[0].Verb == access.Logout
	if !logout { // workloads log out at a high rate, so a logout does not wait for the audit log
		if err := a.commitAudit(who, state.Name(r), describeChange(&ch)); err != nil {
			return nil, err
		}
	}
	if err := a.recordFirstDeletion(ctx, &ch); err != nil {
		return nil, err
	}
	result, err := call[*access.Result](a.base, ctx, who, r)
	if err == nil && logout {
		a.RecordUse(who, "acl logout", describeChange(&ch))
	}
	if err == nil {
		if record := result.View.MissingRevocations(&ch, a.clock().UnixMilli()); len(record.Ops) > 0 {
			_, err = call[*access.Result](a.base, ctx, a.system, &state.AccessChange{Change: record})
		}
	}
	return result, err
}

// recordFirstDeletion records the time if ch is the first deletion of a token. The record comes first,
// because the caller can disconnect once ch is proposed.
func (a *Access) recordFirstDeletion(ctx context.Context, ch *access.Change) error {
	if a.accessView().FirstDeletion(ch, 0) == nil {
		return nil
	}
	err := a.checkRead(ctx, false) // this member may not have applied an earlier record yet
	if ops := a.accessView().FirstDeletion(ch, a.clock().UnixMilli()); err == nil && ops != nil {
		_, err = call[*access.Result](a.base, ctx, a.system, &state.AccessChange{Ops: ops})
	}
	return err
}

// precheck evaluates a change against this member's state. Any caller may request a bootstrap or a
// logout, so such a request must not reach the audit log or the Raft log unless it can succeed.
func (a *Access) precheck(who policy.Principal, r *state.AccessChange) error {
	if err := a.checkPermissions(who, r); err != nil {
		return err
	}
	if !a.Supports(r.Change) {
		return ErrAccessNeedsUpgrade
	}
	if err := state.Validate(r); err != nil {
		return err
	}
	if _, f := a.accessView().Apply(&r.Change, a.clock().UnixMilli()); f != nil {
		return f
	}
	return nil
}

// Supports reports whether the cluster's feature level allows ch.
func (a *Access) Supports(ch access.Change) bool {
	g := a.acquire()
	defer g.release()
	return g.machine.Supports(&state.AccessChange{Change: ch})
}

// Enforcement returns this member's copy of the record of the cluster's ACL policy.
func (a *Access) Enforcement() access.Enforcement { return a.accessView().Enforcement() }

// Login creates the token of a login that the caller has verified. ch must also check the auth
// method and the binding rules that the login was verified with. who is used only for the audit
// log.
func (a *Access) Login(ctx context.Context, who policy.Principal, ch access.Change) (*access.Result, error) {
	result, err := call[*access.Result](a.base, ctx, a.system, &state.AccessChange{Change: ch})
	if err == nil {
		a.RecordUse(who, "acl login", describeChange(&ch))
	}
	return result, err
}

// describeChange describes a change for the audit log. The description contains no secrets.
func describeChange(ch *access.Change) string {
	verbs := map[access.Verb]string{access.Create: "create", access.Update: "update", access.Delete: "delete", access.Bootstrap: "bootstrap", access.Logout: "delete"}
	var parts []string
	for _, op := range ch.Ops {
		if verbs[op.Verb] == "" {
			continue
		}
		text := fmt.Sprintf("%s %s %s", verbs[op.Verb], op.Object.Kind(), op.Object.Key())
		switch o := op.Object.(type) {
		case *access.Policy:
			text += " " + o.Name
		case *access.Role:
			text += " " + o.Name
		case *access.Token:
			if o.AuthMethod != "" {
				text += " of auth method " + o.AuthMethod
			}
		case *access.Enforcement:
			text += ": " + o.Policy.String()
		case *access.Subject:
			if op.Verb != access.Delete {
				text += fmt.Sprintf(" roles %v rules %v", o.Roles, o.Rules)
			}
		}
		parts = append(parts, strings.TrimSpace(text))
	}
	return strings.Join(parts, "; ")
}

// EnableACLs prepares the cluster for a server on which ACLs are enabled. If all members support
// ACLs, it raises the feature level without waiting for the downgrade window, because no earlier
// release starts with such a configuration. It then records the datacenter, and creates the token
// management unless a token with that secret exists. management may be nil. EnableACLs is
// idempotent, and only the system may call it.
func (a *Access) EnableACLs(ctx context.Context, who policy.Principal, datacenter string, management *access.Token) error {
	if who.Kind() != policy.System {
		return state.ErrPermissionDenied
	}
	if err := a.checkRead(ctx, false); err != nil {
		return err
	}
	g := a.acquire()
	level, lowest := g.machine.FeatureLevel(), g.machine.LowestLevel()
	g.release()
	if level < state.AccessLevel {
		if lowest < state.AccessLevel {
			return ErrAccessNeedsUpgrade
		}
		if _, err := a.propose(ctx, who, &state.RaiseLevel{Level: state.AccessLevel}); err != nil && !errors.Is(err, state.ErrLevelLocked) {
			return err
		}
	}
	view, ch := a.accessView(), access.Change{Datacenter: datacenter}
	if management != nil && view.TokenBySecret(management.SecretID) == nil {
		ch.Ops = []access.Op{{Verb: access.Bootstrap, Index: view.BootstrapIndex(), Object: management}}
	}
	if len(ch.Ops) == 0 && view.Datacenter() == datacenter {
		return nil
	}
	_, err := a.Change(ctx, who, ch)
	return err
}

// changes returns a channel that is closed when the access revision next changes.
func (a *Access) changes() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.changed
}

func (a *Access) notify() {
	a.mu.Lock()
	defer a.mu.Unlock()
	close(a.changed)
	a.changed = make(chan struct{})
}

// accessInterval is the interval of the background work.
const accessInterval = 500 * time.Millisecond

// tick records the use of tokens. On the leader, it also deletes expired tokens, which ends their
// blocking queries.
func (a *Access) tick(now time.Time, leads bool) {
	if now.Before(a.nextAt) || a.readOnly.Load() {
		return
	}
	a.nextAt = now.Add(accessInterval)
	var ch access.Change
	for _, accessor := range a.usage.take(now) {
		kind := access.KindToken
		if access.Get[*access.SubjectToken](a.accessView(), accessor) != nil {
			kind = access.KindSubjectToken
		}
		ch.Ops = append(ch.Ops, access.Op{Verb: access.Touch, Object: access.Named(kind, accessor)})
	}
	g := a.acquire()
	v, upgrading := g.machine.Access(), g.machine.FeatureLevel() < state.RevocationLevel
	g.release()
	if leads && v.ExpiryDue(now.UnixMilli()) {
		ch.Ops = append(ch.Ops, access.Op{Verb: access.Expire})
	}
	if leads {
		ch.Ops = append(ch.Ops, v.AssumeEarlierDeletions(upgrading)...)
	}
	if len(ch.Ops) > 0 {
		a.proposeInternal(&state.AccessChange{Change: ch}, func(state.Result) {}) // a later tick repeats the work
	}
}
