package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/serf/serf"

	"holdfast.dev/holdfast/internal/base/fault"
)

func noGossip() *Error {
	return &Error{Kind: fault.Unsupported, Text: "gossip is not running on this agent", Hint: "configure a gossip address for the agent"}
}

// Self returns this agent as a gossip member. If gossip is disabled, the member is derived from the
// node.
func (a *Agent) Self() Member {
	if a.gossip == nil {
		return Member{Name: a.o.Node.Name, Addr: a.o.Node.Address, Tags: map[string]string{"dc": a.o.Node.Datacenter, "id": a.o.Node.ID}, Status: MemberAlive}
	}
	return toMember(a.gossip.serf.LocalMember())
}

// Members returns all gossip members, including this agent, sorted by name.
func (a *Agent) Members() []Member {
	if a.gossip == nil {
		return []Member{a.Self()}
	}
	known := a.gossip.serf.Members()
	members := make([]Member, 0, len(known))
	for _, m := range known {
		members = append(members, toMember(m))
	}
	slices.SortFunc(members, func(x, y Member) int { return strings.Compare(x.Name, y.Name) })
	return members
}

// Encrypted reports whether gossip is enabled, and sends and accepts only encrypted messages.
func (a *Agent) Encrypted() bool {
	in, out := a.GossipVerifies()
	return in && out
}

// GossipVerifies reports whether incoming and outgoing gossip must be encrypted.
func (a *Agent) GossipVerifies() (in, out bool) {
	if a.gossip == nil || a.gossip.stage == nil {
		return a.gossip != nil, a.gossip != nil
	}
	_, in, out = a.gossip.stage.current()
	return in, out
}

// Join contacts other agents and returns the number reached. It returns an error if no agent was
// reached.
func (a *Agent) Join(addrs []string) (int, error) {
	if a.gossip == nil {
		return 0, noGossip()
	}
	n, err := a.gossip.serf.Join(addrs, true)
	if n == 0 && err != nil {
		return 0, &Error{Kind: fault.Unavailable, Text: err.Error(), Hint: "check that the other agent is running and has the same gossip key and datacenter"}
	}
	return n, nil
}

// Leave announces that this agent is leaving and stops anti-entropy, so that the leader can
// deregister the node. Leave returns within a few seconds, even if ctx is never canceled. Run
// continues until its own context is done.
func (a *Agent) Leave(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	a.mu.Lock()
	a.mu.left = true
	a.mu.Unlock()
	if a.gossip == nil {
		return nil
	}
	if leaving := a.gossip.o.OnLeave; leaving != nil {
		leaving(ctx)
	}
	err := a.gossip.leave()
	if !a.gossip.o.Rejoin {
		err = errors.Join(err, a.o.Store.Delete(membersName))
	}
	return err
}

// ForceLeave changes the state of a failed member to left. If prune is true, the member is also
// removed from the member list.
func (a *Agent) ForceLeave(node string, prune bool) error {
	if a.gossip == nil {
		return noGossip()
	}
	if !slices.ContainsFunc(a.gossip.serf.Members(), func(m serf.Member) bool { return m.Name == node }) {
		return &Error{Kind: fault.NotFound, Text: fmt.Sprintf("agent: No node found with name '%s'", node)}
	}
	if prune {
		return a.gossip.serf.RemoveFailedNodePrune(node)
	}
	return a.gossip.serf.RemoveFailedNode(node)
}

// ListKeys returns the gossip keys of every member.
func (a *Agent) ListKeys() (KeyringAnswer, error) {
	return a.keyringOp(func(k *serf.KeyManager) (*serf.KeyResponse, error) { return k.ListKeys() })
}

// InstallKey installs a key (base64) on every member, for decryption.
func (a *Agent) InstallKey(key string) (KeyringAnswer, error) {
	return a.keyringOpWithKey(key, (*serf.KeyManager).InstallKey)
}

// UseKey makes every member encrypt with an installed key.
func (a *Agent) UseKey(key string) (KeyringAnswer, error) {
	return a.keyringOpWithKey(key, (*serf.KeyManager).UseKey)
}

// RemoveKey removes a non-primary key from every member.
func (a *Agent) RemoveKey(key string) (KeyringAnswer, error) {
	return a.keyringOpWithKey(key, (*serf.KeyManager).RemoveKey)
}

// AdoptKey makes key the primary key of this agent only. Call AdoptKey when the agent has missed a
// key rotation.
func (a *Agent) AdoptKey(key []byte) error {
	if a.gossip == nil || a.gossip.checkKeyring() != nil || bytes.Equal(a.gossip.ring.GetPrimaryKey(), key) {
		return nil
	}
	return errors.Join(a.gossip.ring.AddKey(key), a.gossip.ring.UseKey(key))
}

func (a *Agent) keyringOpWithKey(key string, do func(*serf.KeyManager, string) (*serf.KeyResponse, error)) (KeyringAnswer, error) {
	if _, err := ParseGossipKey(key); err != nil {
		return KeyringAnswer{}, err
	}
	return a.keyringOp(func(k *serf.KeyManager) (*serf.KeyResponse, error) { return do(k, key) })
}

// keyringOp runs a keyring operation on all members. If the operation fails on some members,
// keyringOp returns both the responses and an error.
func (a *Agent) keyringOp(do func(*serf.KeyManager) (*serf.KeyResponse, error)) (KeyringAnswer, error) {
	if a.gossip == nil {
		return KeyringAnswer{}, noGossip()
	}
	if err := a.gossip.checkKeyring(); err != nil {
		return KeyringAnswer{}, err
	}
	r, err := do(a.gossip.serf.KeyManager())
	if r == nil {
		return KeyringAnswer{}, err
	}
	answer := KeyringAnswer{Keys: r.Keys, PrimaryKeys: r.PrimaryKeys, Messages: r.Messages, NumNodes: r.NumNodes}
	if err != nil {
		return answer, &Error{Kind: fault.Unavailable, Text: err.Error(), Hint: "retry the operation"}
	}
	return answer, nil
}
