package agentapi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

const pathIdentify = "/agent/1/identify"

// Limits for resolving tokens.
const (
	// identifyTime is shorter than quickCallTimeout, so that a server without a leader still responds.
	identifyTime = 2 * time.Second
	openPatience = time.Second            // wait for servers that last reported that they have no ACLs
	freshFor     = 500 * time.Millisecond // age after which a cached token is resolved again
	maxCached    = 16 << 20               // total size of the cached tokens, in bytes
	cachedBytes  = 1 << 10                // size of a cached token without its rules
	maxResolving = 512                    // distinct tokens that are resolved concurrently
)

// ErrTokenUnresolved is returned if no server responds and the down policy denies the request.
var ErrTokenUnresolved = fault.New(fault.Denied, "no server is available to resolve the token").
	WithHint("acl.down_policy denies the request; the agent's own endpoints still accept acl.tokens.agent_recovery")

// identity is a server's description of a token.
type identity struct {
	mode       policy.ACLMode // if ACLOff, token is empty
	token      policy.OneToken
	size       int       // of the encoding
	leaderless bool      // the server knew no leader
	asked      time.Time // when the call began
}

func (s *Server) identify(ctx context.Context, from caller, body []byte) (result []byte, err error) {
	r := reader{wire.Reader{B: body}}
	serializable := r.flag()
	switch {
	case !r.Done():
		return nil, refusal{ErrMalformed}
	case from.who.ACL() == policy.ACLOff && s.o.ACL == nil:
		return []byte{byte(policy.ACLOff)}, nil
	}
	err = s.work(ctx, s.slots(serializable), func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, identifyTime)
		defer cancel()
		caller, err := s.o.Identify(ctx, from.who, serializable)
		if err != nil {
			return err
		}
		if caller.Who.ACL() == policy.ACLOff { // only a server that has the state may say so
			result = []byte{byte(policy.ACLOff)}
			return nil
		}
		grant := caller.View.Grants.OfToken(caller.Who.Token())
		if grant == nil { // deleted since it was resolved
			return state.ErrTokenNotFound
		}
		result = access.AppendGrant(wire.AppendBytes([]byte{byte(caller.Who.ACL()), flagByte(caller.Leaderless)}, caller.Who.Token()), grant)
		return nil
	})
	return result, err
}

func decodeIdentity(b []byte) (*identity, error) {
	r := reader{wire.Reader{B: b}}
	id := &identity{mode: policy.ACLMode(r.Byte()), size: cachedBytes + len(b)}
	if id.mode == policy.ACLOff && r.Done() {
		return id, nil
	}
	id.leaderless, id.token.Accessor = r.flag(), r.text()
	if r.Bad || id.mode != policy.ACLDeny && id.mode != policy.ACLAllow || id.token.Accessor == "" {
		return nil, ErrBadAnswer
	}
	var err error
	if id.token.Grant, err = access.DecodeGrant(r.B); err != nil {
		return nil, ErrBadAnswer
	}
	return id, nil
}

// identify asks each server at most once about the token of who. A server without a leader may have
// missed a revocation, so its answer is used only if no other server has a leader. answered is false
// if no server that belongs to a cluster has responded.
func (c *Client) identify(ctx context.Context, who policy.Principal, serializable bool) (id *identity, answered bool, err error) {
	var outdated *identity
	err = ErrNoServers
	for _, address := range c.choice.order(c.o.Servers()) {
		limited, cancel := context.WithTimeout(ctx, quickCallTimeout)
		body, failed := c.attempt(limited, address, rpcRequest{path: pathIdentify, who: who, body: []byte{flagByte(serializable)}})
		cancel()
		switch {
		case failed == nil:
			id, err = decodeIdentity(body)
			if err == nil && id.token.Grant != nil { // the encoding of a grant omits its kind
				id.token.Grant.Subject = access.IsSubjectSecret(who.Secret())
			}
			c.choice.observed(address, conditionOf(err != nil || !id.leaderless))
			if err == nil && id.leaderless {
				outdated = cmp.Or(outdated, id)
				continue
			}
			if outdated != nil {
				c.choice.prefer(address)
			}
			return id, true, err
		case errors.Is(failed, errUnknownCall): // a release without ACLs
			return &identity{size: cachedBytes}, true, nil
		case !retryable(failed, false):
			return nil, true, callerError(ctx, failed)
		}
		c.choice.failed(address, failed)
		silent := errors.Is(failed, ErrNoAnswer) || errors.Is(failed, ErrNotMember) || errors.Is(failed, ErrStopping)
		if !silent || !answered {
			answered, err = !silent, callerError(ctx, failed)
		}
	}
	if outdated != nil {
		return outdated, true, nil
	}
	return nil, answered, err
}

// requirePolicy keeps a server from forwarding the call of who to a server with a weaker ACL mode.
// A server forwards calls only until it votes, so the additional round trip does not matter.
func (c *Client) requirePolicy(ctx context.Context, address string, who policy.Principal) error {
	if c.suffices(policy.ACLOff) || who.Kind() == policy.System || who.Kind() == policy.Nobody {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, quickCallTimeout)
	defer cancel()
	body, err := c.attempt(ctx, address, rpcRequest{path: pathIdentify, body: []byte{flagByte(true)}})
	if err == nil {
		if id, err := decodeIdentity(body); err == nil && c.suffices(id.mode) {
			return nil
		}
	}
	return &failure{err: ErrNotMember, notStarted: true} // the caller tries the next server, or its own member
}

// requireList applies the key list policy of a forwarding server, which its peer may not have.
func (c *Client) requireList(ctx context.Context, who policy.Principal, r *core.LookupRequest) error {
	prefix, required := r.Listed()
	if !required || c.suffices(policy.ACLOff) || who.Kind() == policy.System {
		return nil
	}
	id, _, err := c.identify(ctx, who, r.Serializable)
	if err != nil {
		return err
	}
	caller, err := id.caller(who, c.o.Now())
	if err != nil {
		return err
	}
	return caller.Check(policy.List, prefix)
}

// suffices reports whether mode is at least as strict as the mode that this agent enforces.
func (c *Client) suffices(mode policy.ACLMode) bool {
	return c.o.Enforced == nil || c.o.Enforced().Stricter(access.ACLSettings{Mode: mode}).Mode == mode
}

// ResolverOptions configure a Resolver.
type ResolverOptions struct {
	Client *Client
	// DownPolicy applies while no server responds: "extend-cache" or "async-cache" keeps using
	// cached tokens, "allow" allows everything, and any other value denies everything.
	DownPolicy string
	// Unconfigured is set if the agent's configuration does not enable ACLs. Unless the servers are
	// known to enforce ACLs, no failure of a server then keeps the agent from serving its endpoints.
	Unconfigured bool
	// Last is the ACL mode that a server reported before the agent was restarted. ACLOff counts as
	// no report, because the servers may have enabled ACLs while the agent was stopped.
	// Learned, if not nil, is called whenever a server reports another mode.
	Last    policy.ACLMode
	Learned func(policy.ACLMode)
}

// Resolver resolves tokens for the endpoints of an agent that has no replicated state. It caches a
// token for half a second, and never caches that a token is unknown.
type Resolver struct {
	o    ResolverOptions
	log  *slog.Logger
	seen atomic.Int32 // the last ACL mode that a server reported, plus one

	mu      sync.Mutex
	cached  map[tokenKey]*identity
	bytes   int
	pending map[tokenKey]*resolution
	running int
}

// tokenKey is the digest of a secret, so that the time of a lookup reveals nothing about secrets.
type tokenKey [sha256.Size]byte

// resolution is a call that concurrent requests with the same token share.
type resolution struct {
	done         chan struct{}
	asked        time.Time
	serializable bool

	id       *identity
	answered bool
	err      error
}

// NewResolver returns a resolver with an empty cache.
func NewResolver(o ResolverOptions) *Resolver {
	r := &Resolver{o: o, log: o.Client.o.Log, cached: map[tokenKey]*identity{}, pending: map[tokenKey]*resolution{}}
	if o.Last != policy.ACLOff {
		r.seen.Store(int32(o.Last) + 1)
	}
	return r
}

// Informed reports whether a server has reported its ACL mode.
func (r *Resolver) Informed() bool { return r.seen.Load() != 0 }

// learn records the ACL mode of a server.
func (r *Resolver) learn(mode policy.ACLMode) {
	if r.seen.Swap(int32(mode)+1) == int32(mode)+1 {
		return
	}
	if mode == policy.ACLOff && !r.o.Unconfigured {
		r.log.Warn("ACLs are enabled on this agent but disabled on a server, so this agent allows all requests", "hint", "set acl.enabled on every server")
	}
	if r.o.Learned != nil {
		r.o.Learned(mode)
	}
}

// Identify returns the permissions of who, which must carry a secret. If serializable is set, the
// result may come from the cache.
func (r *Resolver) Identify(ctx context.Context, who policy.Principal, serializable bool) (core.Caller, error) {
	if who.ACL() == policy.ACLOff {
		return core.Caller{Who: who}, nil
	}
	key, began := tokenKey(sha256.Sum256([]byte(who.Secret()))), r.o.Client.o.Now()
	for {
		id, call, err := r.lookUp(ctx, key, who, serializable)
		if err != nil {
			return core.Caller{}, err
		}
		if id != nil {
			return r.caller(who, id)
		}
		var impatient <-chan time.Time
		if r.o.Unconfigured && r.seen.Load() == int32(policy.ACLOff)+1 && !access.IsSubjectSecret(who.Secret()) {
			impatient = r.o.Client.o.After(openPatience)
		}
		select {
		case <-call.done:
		case <-impatient:
			return r.down(key, who)
		case <-ctx.Done():
			return core.Caller{}, context.Cause(ctx)
		}
		switch {
		case call.err == nil:
			return r.caller(who, call.id)
		case !call.answered, r.o.Unconfigured && fault.From(call.err).Kind == fault.Unavailable:
			return r.down(key, who)
		case !errors.Is(call.err, state.ErrTokenNotFound) || !call.asked.Before(began):
			return core.Caller{}, call.err
		}
		// The shared call began before this request, and the token may have been created since.
	}
}

// lookUp returns a fresh cached token, or else the call that resolves the token.
func (r *Resolver) lookUp(ctx context.Context, key tokenKey, who policy.Principal, serializable bool) (*identity, *resolution, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.o.Client.o.Now()
	if id := r.cached[key]; id != nil && serializable && r.o.Client.suffices(id.mode) && now.Sub(id.asked) < freshFor {
		return id, nil, nil
	}
	if call := r.pending[key]; call != nil && (serializable || !call.serializable) {
		return nil, call, nil
	}
	if r.running >= maxResolving && r.cached[key] == nil { // unknown tokens must not crowd out known tokens
		return nil, nil, ErrBusy.WithHint("this agent is already resolving %d tokens", maxResolving)
	}
	call := &resolution{done: make(chan struct{}), asked: now, serializable: serializable}
	r.pending[key] = call
	r.running++
	go r.resolve(context.WithoutCancel(ctx), key, who, call) // ends after one attempt per server, or when the client is closed
	return nil, call, nil
}

func (r *Resolver) resolve(ctx context.Context, key tokenKey, who policy.Principal, call *resolution) {
	defer close(call.done)
	call.id, call.answered, call.err = r.o.Client.identify(ctx, who, call.serializable)
	if call.err == nil && !access.IsSubjectSecret(who.Secret()) {
		r.learn(call.id.mode)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.running--; r.pending[key] == call {
		delete(r.pending, key)
	} else if call.err == nil { // a later call has replaced this one
		return
	}
	if call.err == nil || errors.Is(call.err, state.ErrTokenNotFound) {
		r.forget(key)
	}
	if call.err != nil {
		return
	}
	for other := range r.cached {
		if r.bytes+call.id.size <= maxCached {
			break
		}
		r.forget(other)
	}
	call.id.asked = call.asked
	r.cached[key], r.bytes = call.id, r.bytes+call.id.size
}

func (r *Resolver) forget(key tokenKey) {
	if id := r.cached[key]; id != nil {
		r.bytes -= id.size
		delete(r.cached, key)
	}
}

// down applies the down policy. An uncached token gets the default policy, which is deny if either
// this agent or the last server that responded says so.
func (r *Resolver) down(key tokenKey, who policy.Principal) (core.Caller, error) {
	switch r.o.DownPolicy {
	case "allow":
		return r.caller(who, &identity{})
	case "extend-cache", "async-cache":
		r.mu.Lock()
		id := r.cached[key]
		r.mu.Unlock()
		seen := r.seen.Load()
		switch denies := seen == int32(policy.ACLDeny)+1 || !r.o.Client.suffices(policy.ACLAllow); {
		case id != nil && (id.mode == policy.ACLDeny || !denies):
			return r.caller(who, id)
		case who.ACL() == policy.ACLAllow && !denies && !access.IsSubjectSecret(who.Secret()):
			caller, err := r.caller(who, &identity{})
			caller.Assumed = seen == 0
			return caller, err
		}
	}
	return core.Caller{}, ErrTokenUnresolved
}

func (r *Resolver) caller(who policy.Principal, id *identity) (core.Caller, error) {
	return id.caller(who, r.o.Client.o.Now())
}

// caller returns who with the permissions of id. Without ACLs, the caller may do everything except
// manage ACLs, which only a server can authorize.
func (id *identity) caller(who policy.Principal, at time.Time) (core.Caller, error) {
	mode, token := id.mode, &id.token
	if mode == policy.ACLOff {
		mode, token = policy.ACLAllow, &policy.OneToken{Accessor: access.AnonymousID, Grant: &policy.Grant{}}
	}
	now := at.UnixMilli()
	if expires := token.Grant.Expires; expires != 0 && expires <= now {
		return core.Caller{}, state.ErrTokenNotFound
	}
	return core.Caller{Who: who.WithSecret(who.Secret(), mode).WithToken(token.Accessor), View: policy.View{Grants: token, Now: now}}, nil
}
