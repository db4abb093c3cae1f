package consulagent

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/uuid"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/consul/aclapi"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/consul/agenttls"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// aclState holds the parts of an agent that enforce ACLs.
type aclState struct {
	tokens   *agenttoken.Slots
	resolver *agentapi.Resolver // resolves tokens while this agent has no voting member
	service  *aclapi.Service    // nil on a client agent

	learned  atomic.Pointer[access.ACLSettings] // see learnPolicy
	learning sync.Mutex                         // held while learned is stored

	// prepared is closed once the initial management token exists, or cannot be created. It is
	// closed from the start unless this is a server with ACLs.
	prepared chan struct{}
}

// aclMode returns the ACL mode of a configuration.
func aclMode(c *config.ConsulACL) policy.ACLMode {
	switch {
	case !c.Enabled:
		return policy.ACLOff
	case c.DefaultPolicy == "allow":
		return policy.ACLAllow
	}
	return policy.ACLDeny
}

// defaultPolicy returns the default policy that this agent enforces.
func (a *Agent) defaultPolicy() string {
	if a.acl.tokens.Mode() == policy.ACLDeny {
		return "deny"
	}
	return "allow"
}

// openACLs loads the agent's tokens.
func (a *Agent) openACLs(context.Context) (err error) {
	c := a.config.Consul
	o := agenttoken.Options{Mode: aclMode(&c.ACL), Forwards: !c.Server, Enrolled: c.Identity != "", Configured: c.ACL.Tokens}
	if err := a.loadLearnedPolicy(); err != nil {
		return err
	}
	o.Certified = func() bool { return c.AutoEncrypt.TLS || a.issued != nil && a.issued.Stage() != agenttls.Off }
	if c.Server {
		o.Enforced = a.enforcedMode
	}
	if c.ACL.PersistTokens {
		o.Store = a.data
	}
	if a.acl.tokens, err = agenttoken.Open(o); err != nil {
		return err
	}
	a.warnOverriddenTokens()
	a.acl.prepared = make(chan struct{})
	if !c.Server || !c.ACL.Enabled {
		close(a.acl.prepared)
	}
	if !c.Server {
		return nil
	}
	a.acl.service = aclapi.New(aclapi.Options{
		Core: a.ownCore, Datacenter: c.Datacenter, DataDir: a.data.Root(), Now: a.env.Now, Rand: a.env.Rand, Log: a.log,
		Node: a.config.Name, DownPolicy: a.downPolicy(), NodesByToken: a.nodesByToken, ExportTargets: a.exportTargets,
	})
	return nil
}

func (a *Agent) warnOverriddenTokens() {
	for _, slot := range a.acl.tokens.Overridden() {
		a.log.Warn("a token that was set through the HTTP API replaces the token in the configuration", "slot", string(slot))
	}
}

// agentToken returns the token for the RPCs that this agent makes on its own behalf.
func (a *Agent) agentToken() string {
	secret, _ := a.acl.tokens.For(agenttoken.Agent)
	return secret
}

// reloadTokens applies the tokens in a reloaded configuration. Other ACL settings need a restart,
// and a reload must not appear to have enabled them.
func (a *Agent) reloadTokens(next *config.ConsulACL) {
	c := &a.config.Consul.ACL
	if next.Enabled != c.Enabled || next.DefaultPolicy != c.DefaultPolicy || next.DownPolicy != c.DownPolicy || next.KeyListPolicy != c.KeyListPolicy ||
		next.PersistTokens != c.PersistTokens || next.InitialManagement != c.InitialManagement {
		a.log.Warn("the ACL settings have changed, but a reload applies only the agent's tokens", "hint", "restart the agent to apply the other ACL settings")
	}
	if next.Enabled || !c.Enabled {
		a.acl.tokens.Reload(next.Tokens)
		a.warnOverriddenTokens()
	}
}

// prepareACLs calls enableACLs when this server first has a voting member, and whenever it becomes
// the leader. Followers take part so that ACLs work while the leader has yet to be restarted with
// them.
func (a *Agent) prepareACLs() {
	finish := sync.OnceFunc(func() { close(a.acl.prepared) })
	defer finish()
	due, led, failures, lastLogged := true, false, 0, ""
	for delay := time.Duration(0); wait.For(a.ctx, delay); {
		delay = leaderPeriod
		n := a.voter()
		leads := n != nil && n.IsLeader()
		due, led = due || leads && !led, leads
		if !due || n == nil || n.Raft().Leader == 0 {
			continue
		}
		err := a.enableACLs(n)
		if err == nil {
			due, failures, lastLogged = false, 0, ""
			finish()
			continue
		}
		// Early failures are normal: another server may be creating the same token, or a member
		// may not have published its version yet.
		const quietFailures = 5
		delay = wait.Backoff{First: leaderPeriod, Limit: 5 * time.Second}.Delay(failures)
		if failures++; failures <= quietFailures || a.ctx.Err() != nil {
			continue
		}
		if fault.From(err).Kind != fault.Unavailable {
			finish()
		}
		if err.Error() != lastLogged {
			lastLogged = err.Error()
			a.log.Warn("failed to prepare the cluster for ACLs; retrying", "error", err, "hint", fault.From(err).Hint)
		}
	}
}

// enableACLs records the datacenter and creates the initial management token if it is missing.
func (a *Agent) enableACLs(n *node.Node) error {
	c := a.config.Consul
	var management *access.Token
	if c.ACL.InitialManagement != "" {
		accessor, err := uuid.New(a.env.Rand)
		if err != nil {
			return err
		}
		management = &access.Token{
			AccessorID: accessor, SecretID: c.ACL.InitialManagement,
			Description: "Initial Management Token", Policies: []access.Link{{ID: access.ManagementPolicyID}},
		}
	}
	ctx, cancel := context.WithTimeout(a.ctx, holdTime)
	defer cancel()
	return n.Core.Access.EnableACLs(ctx, a.system, c.Datacenter, management)
}

func (a *Agent) aclsPrepared() bool { return wait.Closed(a.acl.prepared) }

// awaitACLs waits until prepareACLs has finished for the first time.
func (a *Agent) awaitACLs(ctx context.Context) error {
	select {
	case <-a.acl.prepared:
		return nil
	case <-time.After(holdTime):
		if n := a.voter(); n != nil && n.Raft().Leader != 0 {
			return errACLsStarting
		}
		return core.ErrNoLeader
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

var errACLsStarting = fault.New(fault.Unavailable, "the ACL system is not ready").WithHint("retry the request; if the error persists, see the server's log and `holdfast upgrade status`")

// onceReady returns the result of call. If the token is unknown only because the initial management
// token may not exist yet, onceReady waits for that token and repeats the call.
func onceReady[T any](ctx context.Context, a *Agent, call func() (T, error)) (T, error) {
	ready := a.aclsPrepared()
	result, err := call()
	if ready || fault.From(err) == nil || fault.From(err).Kind != fault.Unauthenticated {
		return result, err
	}
	if err := a.awaitACLs(ctx); err != nil {
		return result, err
	}
	return call()
}

// readyStore applies the server's ACL policy to the save or restore of a snapshot.
type readyStore struct {
	consulapi.Store
	a *Agent
}

// CopyConsul implements consulapi.Store. A token is refused before read is called.
func (s readyStore) CopyConsul(ctx context.Context, who policy.Principal, stale bool, read func(context.Context, *state.ConsulCopy) error) error {
	if err := s.a.awaitPolicy(ctx); err != nil {
		return err
	}
	_, err := onceReady(ctx, s.a, func() (any, error) { return nil, s.Store.CopyConsul(ctx, s.a.underPolicy(who), stale, read) })
	return err
}

// MayRestoreConsul implements consulapi.Store.
func (s readyStore) MayRestoreConsul(ctx context.Context, who policy.Principal) error {
	if err := s.a.awaitPolicy(ctx); err != nil {
		return err
	}
	_, err := onceReady(ctx, s.a, func() (any, error) { return nil, s.Store.MayRestoreConsul(ctx, s.a.underPolicy(who)) })
	return err
}

// RestoreConsul implements consulapi.Store.
func (s readyStore) RestoreConsul(ctx context.Context, who policy.Principal, r *state.ConsulRestore, taken time.Time) (state.OmittedTokens, error) {
	return s.Store.RestoreConsul(ctx, s.a.underPolicy(who), r, taken)
}

// identifyOn resolves the token of who on this server's member.
func (a *Agent) identifyOn(ctx context.Context, n *node.Node, who policy.Principal, serializable bool) (core.Caller, error) {
	return askMember(ctx, a, n, false, func(clusterDirectory) (core.Caller, error) {
		return n.Core.Identify(ctx, a.underPolicy(who), serializable)
	})
}

// resolved returns who with its token resolved, for the calls of package core that expect that.
func (a *Agent) resolved(ctx context.Context, n *node.Node, who policy.Principal, serializable bool) (policy.Principal, error) {
	if who = a.underPolicy(who); who.ACL() == policy.ACLOff {
		return who, nil
	}
	caller, err := a.identifyOn(ctx, n, who, serializable)
	return caller.Who, err
}

// Identify implements consulapi.Directory.
func (s agentDirectory) Identify(ctx context.Context, who policy.Principal, serializable bool) (core.Caller, error) {
	if n := s.a.voter(); n != nil {
		return s.a.identifyOn(ctx, n, who, serializable)
	}
	return s.a.acl.resolver.Identify(ctx, who, serializable)
}

// Identify resolves a token for another agent.
func (o serverDirectory) Identify(ctx context.Context, who policy.Principal, serializable bool) (core.Caller, error) {
	if n := o.a.voter(); n != nil {
		return o.a.identifyOn(ctx, n, who, serializable)
	}
	return core.Caller{}, agentapi.ErrNotMember
}

// ServeACL implements consulapi.ACLs.
func (s agentDirectory) ServeACL(ctx context.Context, who policy.Principal, r aclapi.Request) (aclapi.Response, error) {
	return askAny(ctx, s.a, r.Method != "GET", func(d clusterDirectory) (aclapi.Response, error) {
		if client, ok := d.(*agentapi.Client); ok {
			return client.ServeACL(ctx, who, r)
		}
		return s.a.serveACL(ctx, who, r)
	})
}

// ServeACL implements agentapi.ACLs.
func (o serverDirectory) ServeACL(ctx context.Context, who policy.Principal, r aclapi.Request) (aclapi.Response, error) {
	return askOwn(ctx, o.a, r.Method != "GET", func(clusterDirectory) (aclapi.Response, error) { return o.a.serveACL(ctx, who, r) })
}

// serveACL serves a request with this server's member. A bootstrap request must not overtake the
// initial management token, so only stale reads are served before the cluster is prepared.
func (a *Agent) serveACL(ctx context.Context, who policy.Principal, r aclapi.Request) (aclapi.Response, error) {
	if n := a.voter(); !a.aclsPrepared() && (r.Method != "GET" || n != nil && n.Raft().Leader != 0) {
		if err := a.awaitACLs(ctx); err != nil {
			return aclapi.Response{}, err
		}
	}
	if r.Blocks() {
		a.metrics.Gauge(float64(a.blocking.Add(1)), "rpc.queries_blocking")
		defer func() { a.metrics.Gauge(float64(a.blocking.Add(-1)), "rpc.queries_blocking") }()
	}
	return a.acl.service.Serve(ctx, a.underPolicy(who), r)
}

// recordRefusal writes a denial of one of this agent's endpoints to the audit log of its member.
func (a *Agent) recordRefusal(who policy.Principal, action string, err error) {
	if n := a.member.Load(); n != nil {
		n.Core.RecordRefusal(who, action, err)
	}
}

// knownToGossip reports whether a server with the name, ID and address in j has announced itself.
// A join request has no token, so with ACLs the gossip key is what authorizes it.
func (a *Agent) knownToGossip(j agentapi.JoinRequest) bool {
	return slices.ContainsFunc(append(a.serversSeen(), a.claims.list(a.env.Now())...), func(c contact) bool {
		return c.Name == j.Name && c.NodeID == j.NodeID && c.Address == j.Address
	})
}

// insecureACLSettings lists the ACL settings that are less secure than Holdfast's defaults.
func (a *Agent) insecureACLSettings() (out []string) {
	c := a.config.Consul
	if mismatch := a.policyMismatch(); mismatch != "" {
		out = append(out, "acl: "+mismatch)
	}
	if !c.Server && !c.ACL.Enabled && a.enforcedPolicy().Mode != policy.ACLOff {
		return append(out, "acl: the servers enforce ACLs, but acl.enabled is not set here, so any client of the HTTP API can inspect, reload and stop this agent")
	}
	if !a.acl.tokens.Enabled() {
		if c.Identity != "" {
			return append(out, "any client that can reach the HTTP API can read the catalog")
		}
		return append(out, "Consul's access rules apply: ACLs are disabled, so any client that can reach the HTTP API or the RPC port has full access")
	}
	if c.Server && a.acl.tokens.Mode() == policy.ACLAllow {
		out = append(out, "acl: default_policy is allow, so a request without a token may do everything that no rule denies, except manage ACLs")
	}
	if c.ACL.DownPolicy == "allow" {
		out = append(out, "acl: down_policy is allow, so this agent's own endpoints accept every request while no server responds")
	}
	const bypass = " can bypass ACLs and replicate all data, including every token"
	switch {
	case !c.Server, a.rpc == nil && a.requiresTLS():
	case a.rpc == nil || !c.RPCFiles.VerifyIncoming:
		out = append(out, "acl: the RPC port does not authenticate other servers, so any host that can reach it"+bypass)
	case c.RPCFiles.ServerName == "":
		out = append(out, "acl: verify_server_hostname is not set, so any host with a certificate from ca_file"+bypass)
	}
	return out
}

// withListPolicy applies this server's enable_key_list_policy to a query.
func (a *Agent) withListPolicy(r core.LookupRequest) core.LookupRequest {
	r.ListPolicy = a.enforcedPolicy().KeyList
	return r
}

// removeWithoutToken removes n through the peer protocol, because the agent RPC would require a
// token. The leader's response may be lost when n is removed, so the end of n counts as success.
func (a *Agent) removeWithoutToken(ctx context.Context, n *node.Node) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	a.owned.Go(func() {
		select {
		case <-n.Done():
			cancel(errStopped)
		case <-ctx.Done():
		}
	})
	err := n.Core.Membership.RemoveServer(ctx, a.system, n.MemberID())
	if errors.Is(context.Cause(ctx), errStopped) {
		return nil
	}
	return err
}

// downPolicy returns the configured down policy, or Consul's default.
func (a *Agent) downPolicy() string { return cmp.Or(a.config.Consul.ACL.DownPolicy, "extend-cache") }
