package consulapi

import (
	"context"
	"crypto/subtle"
	"net/http"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/core"
)

// The directory authorizes everything that it stores. This file authorizes the endpoints that the
// agent serves itself, from the permissions that Directory.Identify reports.

const (
	// recheckEvery is how often a blocking query on a local endpoint identifies its caller again.
	// Together with the age of a cached token, it stays below one second.
	recheckEvery = 300 * time.Millisecond
	// confirmTimeout bounds the wait for a leader before a denial is reported.
	confirmTimeout = time.Second
)

// presentToken sets the principal that the directory receives. The query parameter takes precedence
// over the headers, and the agent's default token applies if the request has no token.
func (c *call) presentToken() error {
	slots := c.api.o.Tokens
	if !slots.Used() {
		return nil
	}
	if c.token = c.query.Get("token"); c.token == "" {
		c.token = consultypes.TokenOf(c.r.Header)
	}
	secret := c.token
	if secret == "" {
		secret, c.slot = slots.For(agenttoken.Default)
	}
	// `holdfast server` treats a call without the token of a subject as the agent's own.
	switch {
	case !slots.Enrolled():
	case c.isRecoveryToken(secret): // the host's admin, who can read the agent's key
		c.token, secret = "", ""
	case c.r.Method == http.MethodGet || c.endpoint == reloadPath:
	case !access.IsSubjectSecret(secret):
		return errNoSubjectToken
	default:
		c.shared = true
	}
	c.who = slots.Present(c.who, secret)
	return nil
}

var errNoSubjectToken = refuse(http.StatusForbidden, "Permission denied: an enrolled agent makes changes only for a caller with a token. "+
	"An application needs a token from `holdfast access add NAME --service SERVICE --consul-token`. To manage the agent itself, use its acl.tokens.agent_recovery")

// identify sets c.caller. If serializable is set, the permissions may be slightly out of date.
func (c *call) identify(ctx context.Context, serializable bool) error {
	o, who := &c.api.o, c.who
	if !o.Tokens.Enabled() && !(c.shared && o.Tokens.Used()) {
		// The certificate or the listener determines the permissions of everyone except subjects.
		if who = o.Principal(c.r.Context()); !who.MayBeSubject() || who.OpenWhenAuthOff() {
			c.caller = core.Caller{Who: who}
			return nil
		}
	} else if c.hasRecoveryToken() {
		c.caller = recoveryCaller(who, o.Node)
		return nil
	}
	c.work.Pause()
	caller, err := o.Directory.Identify(ctx, o.Tokens.PresentLocally(who, who.Secret()), serializable)
	if err == nil {
		c.caller = caller
	}
	return err
}

func (c *call) hasRecoveryToken() bool { return c.isRecoveryToken(c.who.Secret()) }

func (c *call) isRecoveryToken(secret string) bool {
	recovery := c.api.o.Tokens.Get(agenttoken.Recovery)
	return recovery != "" && subtle.ConstantTimeCompare([]byte(recovery), []byte(secret)) == 1
}

// recoveryCaller returns the permissions of the recovery token, which may write this agent and read
// all nodes.
func recoveryCaller(who policy.Principal, node string) core.Caller {
	token := &policy.OneToken{Accessor: "agent-recovery:" + node, Grant: &policy.Grant{Rules: policy.NewRules([]policy.Rule{
		{Space: policy.Agent, Name: node, Access: policy.AllowWrite},
		{Space: policy.Node, Prefix: true, Access: policy.AllowRead},
	})}}
	return core.Caller{Who: who.WithSecret("", policy.ACLDeny).WithToken(token.Accessor), View: policy.View{Grants: token}}
}

// hasRules reports whether the caller's permissions depend on the names of services.
func (c *call) hasRules() bool {
	return c.caller.Who.ACL() != policy.ACLOff || c.caller.View.Subject(&c.caller.Who) != nil
}

// check returns an error unless the caller may apply verb to an object of this agent.
func (c *call) check(verb policy.Verb, space policy.Space, name string) error {
	err := c.caller.Check(verb, policy.Resource{Space: space, Name: name, Owner: c.api.o.Node})
	if err != nil {
		c.denial, c.lacks = err, permission{verb, space, name}
	}
	return err
}

// confirmed calls f, which must have no effect if one of its checks fails. In that case, f is called
// again with the leader's current permissions, so that a new permission works at once.
func (c *call) confirmed(f func() error) error {
	err := f()
	if err == nil || c.denial == nil || !c.hasRules() {
		return err
	}
	ctx, cancel := context.WithTimeout(c.r.Context(), confirmTimeout)
	defer cancel()
	if c.identify(ctx, false) != nil {
		return err
	}
	c.denial = nil
	return f()
}

// require is like check, but confirms a denial.
func (c *call) require(verb policy.Verb, space policy.Space, name string) error {
	return c.confirmed(func() error { return c.check(verb, space, name) })
}

// Token implements agent.Requester.
func (c *call) Token() string { return c.token }

// MayWrite implements agent.Requester.
func (c *call) MayWrite(space policy.Space, name string) error {
	return c.check(policy.Write, space, name)
}

// Unverified implements agent.Requester.
func (c *call) Unverified() bool { return c.caller.Assumed }

// IsAdmin implements agent.Requester.
func (c *call) IsAdmin() bool { return c.caller.Who.IsAdmin() }

// needs wraps an endpoint that requires one permission. In spaces that have names, the permission
// applies to this agent's node. With policy.Browse, the endpoint must filter or check its result.
func needs(verb policy.Verb, space policy.Space, do handler) handler {
	return func(c *call) error {
		if err := c.identify(c.r.Context(), true); err != nil {
			return err
		}
		if err := c.require(verb, space, c.api.o.Node); err != nil {
			return err
		}
		return do(c)
	}
}

// shared wraps an endpoint that shows what other agents have gossiped, or whose changes the agent
// writes to the catalog. The caller has the permissions that the servers report, even if this
// agent's configuration does not enable ACLs.
func shared(do handler) handler {
	return func(c *call) error {
		c.shared = true
		return do(c)
	}
}

// needsWithoutACLs wraps an endpoint that requires no token, or whose token a server checks. Without
// ACLs, the caller's certificate must still grant the permission.
func needsWithoutACLs(verb policy.Verb, space policy.Space, do handler) handler {
	checked := needs(verb, space, do)
	return func(c *call) error {
		if c.api.o.Tokens.Enabled() {
			return do(c)
		}
		return checked(c)
	}
}

// registers wraps an endpoint that changes services or checks. The agent checks the permission for
// each object through MayWrite. A caller without rules needs permission to write the whole node.
func registers(do handler) handler {
	return shared(func(c *call) error {
		defer c.submitDenial()
		if err := c.identify(c.r.Context(), true); err != nil {
			return err
		}
		if !c.hasRules() {
			if err := c.check(policy.Write, policy.Node, c.api.o.Node); err != nil {
				return err
			}
		}
		return do(c)
	})
}

// pause waits until changed is closed, ctx is done or the caller is due to be identified again. It
// returns an error if the caller's token is no longer valid.
func (c *call) pause(ctx context.Context, changed <-chan struct{}) error {
	var recheck <-chan time.Time
	if c.hasRules() {
		timer := time.NewTimer(recheckEvery)
		defer timer.Stop()
		recheck = timer.C
	}
	select {
	case <-changed:
	case <-recheck:
	case <-ctx.Done():
	}
	return c.identify(c.r.Context(), true)
}

// isDenied reports whether err is an authentication or authorization failure.
func isDenied(err error) bool {
	f := fault.From(err)
	return f != nil && (f.Kind == fault.Denied || f.Kind == fault.Unauthenticated)
}
