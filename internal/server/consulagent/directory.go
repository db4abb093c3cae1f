package consulagent

import (
	"context"
	"errors"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// holdTime is how long a server without a cluster holds a request. holdTime corresponds to Consul's
// rpc_hold_timeout.
const holdTime = 7 * time.Second

// clusterDirectory is the subset of directory methods that require a cluster.
type clusterDirectory interface {
	Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error)
	Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (core.Answer, error)
	RenewSession(ctx context.Context, who policy.Principal, id string) (catalog.Session, error)
}

// askMember calls a member. If the request fails because there is no leader, askMember returns the
// corresponding Consul error, which causes clients to retry. A write keeps its original error if a
// leader may have received the write.
func askMember[T any](ctx context.Context, a *Agent, n *node.Node, write bool, call func(clusterDirectory) (T, error)) (T, error) {
	began := a.env.Now()
	result, err := onceReady(ctx, a, func() (T, error) { return call(n.Core.Directory()) })
	if err != nil && fault.From(err).Kind == fault.Unavailable {
		if s := n.Raft(); s.Leader == 0 && !(write && s.NoLeaderSince.After(began)) {
			err = core.ErrNoLeader
		}
	}
	return result, err
}

// askAny calls this server's member if it is a voter, and another server otherwise.
func askAny[T any](ctx context.Context, a *Agent, write bool, call func(clusterDirectory) (T, error)) (result T, err error) {
	server := a.config.Consul.Server
	for waited := time.Duration(0); ; waited += leaderPeriod {
		if n := a.voter(); n != nil {
			return askMember(ctx, a, n, write, call)
		}
		if !server || a.member.Load() != nil || a.leaderSeen.Load() {
			break
		}
		if waited >= holdTime {
			return result, core.ErrNoLeader
		}
		if !wait.For(ctx, leaderPeriod) {
			return result, context.Cause(ctx)
		}
	}
	result, err = call(a.client)
	if n := a.voter(); n != nil && errors.Is(err, agentapi.ErrNotMember) { // no other server began the call
		return askMember(ctx, a, n, write, call)
	}
	if errors.Is(err, agentapi.ErrNotMember) || server && errors.Is(err, agentapi.ErrNoServers) {
		err = core.ErrNoLeader
	}
	return result, err
}

// askOwn calls this server's member, unless it is still a learner.
func askOwn[T any](ctx context.Context, a *Agent, write bool, call func(clusterDirectory) (T, error)) (result T, err error) {
	if n := a.voter(); n != nil {
		return askMember(ctx, a, n, write, call)
	}
	return result, agentapi.ErrNotMember
}

// agentDirectory is the directory of a Consul agent. agentDirectory uses the local member if that
// member can serve requests, and other servers otherwise.
type agentDirectory struct{ a *Agent }

// Discover implements consulapi.Directory.
func (s agentDirectory) Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error) {
	return askAny(ctx, s.a, true, func(d clusterDirectory) (catalog.Outcome, error) { return d.Discover(ctx, s.a.underPolicy(who), ops) })
}

// Lookup implements consulapi.Directory.
func (s agentDirectory) Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (core.Answer, error) {
	return askAny(ctx, s.a, false, func(d clusterDirectory) (core.Answer, error) {
		return d.Lookup(ctx, s.a.underPolicy(who), s.a.withListPolicy(r))
	})
}

// RenewSession implements consulapi.Directory.
func (s agentDirectory) RenewSession(ctx context.Context, who policy.Principal, id string) (catalog.Session, error) {
	return askAny(ctx, s.a, false, func(d clusterDirectory) (catalog.Session, error) {
		return d.RenewSession(ctx, s.a.underPolicy(who), id)
	})
}

// Servers implements consulapi.Directory. Servers never waits for a cluster, and returns an empty
// list if there is none.
func (s agentDirectory) Servers(ctx context.Context, who policy.Principal) ([]core.Server, error) {
	if !s.a.config.Consul.Server {
		return s.a.client.ServersNow(ctx)
	}
	servers, err := serverDirectory(s).Servers(ctx, who)
	if errors.Is(err, agentapi.ErrNotMember) || errors.Is(err, core.ErrNoLeader) {
		return nil, nil
	}
	return servers, err
}

// serverDirectory is the directory that serves queries from other agents. serverDirectory uses only
// the local member, so that queries are never forwarded in a loop.
type serverDirectory struct{ a *Agent }

// Discover implements agentapi.Directory.
func (o serverDirectory) Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error) {
	outcome, err := askOwn(ctx, o.a, true, func(d clusterDirectory) (catalog.Outcome, error) { return d.Discover(ctx, o.a.underPolicy(who), ops) })
	if err == nil && len(outcome.Failures) == 0 {
		o.a.noteAccess(ctx, o.a.underPolicy(who), ops)
	}
	return outcome, err
}

// Lookup implements agentapi.Directory.
func (o serverDirectory) Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (core.Answer, error) {
	return askOwn(ctx, o.a, false, func(d clusterDirectory) (core.Answer, error) {
		return d.Lookup(ctx, o.a.underPolicy(who), o.a.withListPolicy(r))
	})
}

// RenewSession implements agentapi.Directory.
func (o serverDirectory) RenewSession(ctx context.Context, who policy.Principal, id string) (catalog.Session, error) {
	return askOwn(ctx, o.a, false, func(d clusterDirectory) (catalog.Session, error) {
		return d.RenewSession(ctx, o.a.underPolicy(who), id)
	})
}

// Servers implements agentapi.Directory. Servers also works on a learner, because other servers
// call the method to determine whether this server belongs to a cluster. ErrNotMember allows a
// leader to replace the member at this address, and allows a server of an earlier release to
// bootstrap. A server that has seen a cluster therefore returns ErrNotMember only while requesting
// admission from a leader.
func (o serverDirectory) Servers(ctx context.Context, who policy.Principal) ([]core.Server, error) {
	if n := o.a.member.Load(); n != nil {
		return n.Core.Servers(ctx, who)
	}
	if p := o.a.formation.Load(); p != nil && p.Seen && !o.a.leaderSeen.Load() {
		return nil, core.ErrNoLeader
	}
	return nil, agentapi.ErrNotMember
}

func isLeader(s core.Server) bool { return s.Leader }
