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

// errNoGossip is returned by a member that does not participate in gossip.
var errNoGossip = fault.New(fault.Conflict, "gossip is not enabled on this member")

const gossipKeyBytes = 32

// rotateGossipKey installs a new gossip key on every agent and makes it the primary key.
// rotateGossipKey also removes the previous keys, unless an agent is unreachable and would be
// unable to rejoin. If finish is set, no key is created and the previous keys are always removed.
func (n *Node) rotateGossipKey(ctx context.Context, finish bool) (answer admintypes.GossipRotation, err error) {
	d := n.discoveryServer.Load()
	if d == nil || n.config.Listen.Gossip == "" {
		return answer, errNoGossip.WithHint("use a member that was started with --listen-gossip; if there is none, no gossip key is in use")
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
			return answer, err // agents that already installed the key do not use it
		}
		if err := n.authority.SharedSecrets.SetGossipKey(ctx, next); err != nil {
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

// dropGossipKeys removes all gossip keys except the cluster's current key.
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
