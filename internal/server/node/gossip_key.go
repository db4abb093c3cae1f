package node

import (
	"context"
	"encoding/base64"
	"errors"
	"io"
	"slices"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agent"
)

// errNoGossip is returned by a member that has no part in gossip.
var errNoGossip = fault.New(fault.Conflict, "this member does not gossip")

const gossipKeyBytes = 32

// rotateGossipKey gives every agent a new gossip key and has all use it. The former keys go too, unless an agent is away: it would not find back.
// With finish there is no new key, and the former ones go in any case.
func (n *Node) rotateGossipKey(ctx context.Context, finish bool) (answer admintypes.GossipRotation, err error) {
	d := n.gossiping.Load()
	if d == nil || n.config.Listen.Gossip == "" {
		return answer, errNoGossip.WithHint("ask one that is started with --listen-gossip; without any, there is no gossip key in use")
	}
	defer func() {
		if e, ok := errors.AsType[*agent.Error](err); ok && e.Kind == fault.Unavailable {
			err = admintypes.ErrGossipIncomplete
		}
	}()
	a := d.Agent()
	if !finish {
		next := make([]byte, gossipKeyBytes)
		if _, err := io.ReadFull(n.env.Rand, next); err != nil {
			return answer, err
		}
		text := base64.StdEncoding.EncodeToString(next)
		if _, err := a.InstallKey(text); err != nil {
			return answer, err // those that have it already do not use it
		}
		if err := n.authority.SharedSecrets.NextGossipKey(ctx, next); err != nil {
			return answer, err
		}
		if _, err := a.UseKey(text); err != nil {
			return answer, err
		}
	}
	for _, m := range a.Members() {
		if m.Status == agent.MemberFailed {
			answer.Away = append(answer.Away, m.Name)
		}
	}
	slices.Sort(answer.Away)
	return answer, n.dropGossipKeys(ctx, a, finish, &answer)
}

// dropGossipKeys removes every key but the cluster's.
func (n *Node) dropGossipKeys(ctx context.Context, a *agent.Agent, finish bool, answer *admintypes.GossipRotation) error {
	key, err := n.authority.SharedSecrets.GossipKey(ctx)
	if err != nil {
		return err
	}
	installed, err := a.ListKeys()
	if err != nil {
		return err
	}
	answer.Agents = installed.NumNodes
	for text := range installed.Keys {
		if text == base64.StdEncoding.EncodeToString(key) {
			continue
		}
		if len(answer.Away) > 0 && !finish {
			answer.Former++
			continue
		}
		if _, err := a.RemoveKey(text); err != nil {
			return err
		}
	}
	return nil
}
