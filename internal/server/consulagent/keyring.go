package consulagent

import (
	"context"
	"slices"

	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
)

// This file connects package gossipkeys to the agent.

// newKeyring returns the keyring service of a server.
func (a *Agent) newKeyring() *gossipkeys.Service {
	return gossipkeys.NewService(gossipkeys.Options{
		Core: func() (*core.Core, error) {
			if n := a.voter(); n != nil {
				return n.Core, nil
			}
			return nil, agentapi.ErrNotMember
		},
		Issuer: a.issuer(), Agent: a.gossiper, System: a.system, Now: a.env.Now, Rand: a.env.Rand, Log: a.log,
	})
}

func (a *Agent) gossiper() *agent.Agent { return a.discovery.Load().Agent() }

// followKeyring runs until the agent stops.
func (a *Agent) followKeyring() {
	if a.keyring != nil {
		a.owned.Go(func() { a.keyring.Run(a.ctx) })
	}
	(&gossipkeys.Follower{Agent: a.gossiper, Fetch: a.fetchKeyring, Log: a.log}).Run(a.ctx)
}

func (a *Agent) fetchKeyring(ctx context.Context, q gossipkeys.Query) (gossipkeys.Keyring, error) {
	switch {
	case !a.requiresTLS(): // no server can be authenticated, so keys travel by gossip
		return gossipkeys.Keyring{}, nil
	case a.voter() != nil:
		return a.keyring.FetchKeyring(ctx, a.system, q)
	}
	return a.client.FetchKeyring(ctx, q, a.gossiper().RememberedServers())
}

// issuingServers returns the servers that the agent asks for a certificate. An agent that has missed
// a rotation of the gossip key finds no server in gossip until it has a certificate.
func (a *Agent) issuingServers() []string {
	if servers := a.otherServers(); len(servers) > 0 || !a.requiresTLS() {
		return servers
	}
	return slices.Clone(a.gossiper().RememberedServers())
}

// operateKeyring implements consulapi.Keyring.
func (a *Agent) operateKeyring(ctx context.Context, who policy.Principal, cmd gossipkeys.Command) (gossipkeys.Result, error) {
	return askAny(ctx, a, cmd.Verb != gossipkeys.List, func(d clusterDirectory) (gossipkeys.Result, error) {
		client, ok := d.(*agentapi.Client)
		if !ok {
			return a.keyring.OperateKeyring(ctx, a.underPolicy(who), cmd)
		}
		if !a.requiresTLS() {
			cmd.Key = ""
		}
		return client.OperateKeyring(ctx, who, cmd)
	})
}
