package core

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/state"
)

// Caller is a principal together with the permissions that were current when it was identified. An
// agent uses a Caller to authorize its own endpoints. A Caller must not be kept beyond one request,
// and a request that waits must identify its caller again. The zero Caller has no permissions.
type Caller struct {
	Who  policy.Principal // if ACLs apply, its token has been resolved
	View policy.View
	// Leaderless reports that the member knew no leader, so the permissions may be outdated.
	Leaderless bool
	// Assumed reports that an agent assumed these permissions, because no server has told it yet
	// whether the cluster has ACLs.
	Assumed bool
}

// Decide calls policy.Decide.
func (c *Caller) Decide(verb policy.Verb, r policy.Resource) policy.Decision {
	return policy.Decide(&c.View, &c.Who, verb, &r)
}

// Check returns an error unless the caller may apply verb to r. The error names the token or
// subject and the missing permission.
func (c *Caller) Check(verb policy.Verb, r policy.Resource) error {
	if d := policy.Decide(&c.View, &c.Who, verb, &r); !d.Allowed {
		return state.Denial(&c.View, &c.Who, verb, &r, d)
	}
	return nil
}

// MayRead reports whether the caller may read an object in one of Consul's spaces.
func (c *Caller) MayRead(space policy.Space, name string) bool {
	return c.Decide(policy.Read, policy.Resource{Space: space, Name: name}).Allowed
}

// readsAll reports whether the caller may read every object whose name has the given prefix.
func (c *Caller) readsAll(space policy.Space, prefix string) bool {
	return c.Decide(policy.Read, policy.Resource{Space: space, Name: prefix, Prefix: true}).Allowed
}

// LearnsOfFiltering reports whether the caller may be told that a result was filtered. A caller
// without a token must not learn that hidden objects exist.
func (c *Caller) LearnsOfFiltering() bool { return c.Who.Token() != access.AnonymousID }

// Identify returns the current permissions of who, and resolves its ACL secret if it has one.
// Unless serializable is set, the result reflects every change that was acknowledged before the
// call. An unknown or expired secret causes state.ErrTokenNotFound.
func (c *Core) Identify(ctx context.Context, who policy.Principal, serializable bool) (caller Caller, err error) {
	if err = c.checkRead(ctx, serializable); err == nil {
		err = c.resolveRead(ctx, &who, serializable)
	}
	if err == nil {
		err = c.read(who, func(m *state.Machine, who policy.Principal) error {
			caller = c.caller(m, who)
			return nil
		})
	}
	if err != nil {
		c.refused(who, "token", err)
		return Caller{}, err
	}
	known, _ := c.leaderContact(serializable)
	caller.Leaderless = !known
	return caller, nil
}

func (b *base) caller(m *state.Machine, who policy.Principal) Caller {
	c := Caller{Who: who, View: m.PolicyView()}
	if who.ACL() != policy.ACLOff {
		c.View.Now = b.clock().UnixMilli()
	}
	return c
}

func (b *base) accessView() *access.View {
	g := b.acquire()
	defer g.release()
	return g.machine.Access()
}

// resolve sets the token of who to the token that its ACL secret identifies. For a principal that
// has been resolved before, resolve checks that the token is still valid. It does nothing unless
// ACLs apply.
//
// An unknown secret is looked up again after this member has caught up with the leader, so a new
// token works at once, and an outage is never reported as an unknown token.
func (b *base) resolve(ctx context.Context, who *policy.Principal) error {
	if who.ACL() == policy.ACLOff {
		return nil
	}
	token, supported := b.findACLToken(who)
	if !supported {
		if err := b.awaitLevel(ctx); err != nil {
			return err
		}
		token, _ = b.findACLToken(who)
	}
	if token.Accessor == "" && who.Token() == "" {
		if err := b.linearize(ctx); err != nil {
			return err
		}
		if token, _ = b.findACLToken(who); token.Accessor == "" {
			b.delay.hold(ctx)
		}
	}
	now := b.clock().UnixMilli()
	if token.Accessor == "" || token.Expires != 0 && token.Expires <= now {
		return state.ErrTokenNotFound
	}
	if now-token.LastUsed >= usePrecision.Milliseconds() {
		b.usage.note(token.Accessor)
	}
	*who = who.WithToken(token.Accessor)
	noteToken(ctx, token.Accessor)
	return nil
}

// resolveRead is like resolve, but a stale read with an unknown secret fails at once if no leader is
// known. Otherwise, retries of such reads would use up the capacity that DNS needs in an outage.
func (b *base) resolveRead(ctx context.Context, who *policy.Principal, serializable bool) error {
	if serializable && who.ACL() != policy.ACLOff && b.lastStatus.Load().Leader == 0 {
		if token, supported := b.findACLToken(who); supported && token.Accessor == "" && who.Token() == "" {
			return ErrNoLeader
		}
	}
	return b.resolve(ctx, who)
}

// findACLToken returns the token of who, and reports whether the cluster supports ACLs.
func (b *base) findACLToken(who *policy.Principal) (_ access.Bearer, supported bool) {
	g := b.acquire()
	view, level := g.machine.Access(), g.machine.FeatureLevel()
	g.release()
	return view.Bearer(who.Token(), who.Secret()), level >= state.AccessLevel
}

// awaitLevel returns once the cluster has reached state.AccessLevel. A new cluster reaches that
// level shortly after its first election, so awaitLevel waits for up to the request timeout unless
// some member is known to run an earlier version.
func (b *base) awaitLevel(ctx context.Context) error {
	for deadline := b.clock().Add(b.timeout); ; {
		tick := b.leadership.next()
		g := b.acquire()
		level := g.machine.FeatureLevel()
		upgrade, _, err := readUpgrade(g.machine)
		g.release()
		switch {
		case level >= state.AccessLevel:
			return nil
		case err != nil:
			return err
		case upgrade.Level >= state.AccessLevel || !b.clock().Before(deadline):
			if err := b.linearize(ctx); err != nil {
				return err
			}
			if _, supported := b.findACLToken(&b.system); !supported {
				return ErrAccessNeedsUpgrade
			}
			return nil
		}
		select {
		case <-tick:
		case <-ctx.Done():
			return ctx.Err()
		}
		if err := b.checkRunning(ctx); err != nil {
			return err
		}
	}
}

// The last use of a token is recorded at most once per usePrecision. One proposal records at most
// maxUses tokens, and a member makes at most one such proposal per useInterval.
const (
	usePrecision = 10 * time.Minute
	useInterval  = time.Second
	maxUses      = 1024
)

// tokenUsage collects the tokens whose use has yet to be recorded. Requests do not wait for that
// write, and do not depend on a quorum because of it.
type tokenUsage struct {
	mu     sync.Mutex // leaf lock
	used   map[string]struct{}
	nextAt time.Time
}

func (u *tokenUsage) note(accessor string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.used == nil {
		u.used = map[string]struct{}{}
	}
	if len(u.used) < maxUses {
		u.used[accessor] = struct{}{}
	}
}

func (u *tokenUsage) take(now time.Time) []string {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.used) == 0 || now.Before(u.nextAt) {
		return nil
	}
	u.nextAt = now.Add(useInterval)
	accessors := slices.Sorted(maps.Keys(u.used))
	clear(u.used)
	return accessors
}
