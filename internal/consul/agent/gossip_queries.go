package agent

import (
	"encoding/base64"
	"fmt"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"holdfast.dev/holdfast/internal/base/fault"
)

// This file contains serf's key queries, by which keys travel unless the keyring is replicated.

// serfQuery is the first byte of a query in serf's protocol.
const serfQuery = 4

// queryFilter drops queries while serf does not have the keys, so that serf neither confirms nor
// relays them. Agents use queries only for keys.
type queryFilter struct {
	memberlist.Delegate
	stage *gossipStage
}

// NotifyMsg implements memberlist.Delegate.
func (f queryFilter) NotifyMsg(message []byte) {
	if len(message) > 0 && (message[0] != serfQuery || f.stage.exposed()) {
		f.Delegate.NotifyMsg(message)
	}
}

// JustFailed reports whether a member has failed so recently that queries are still sent to it. A
// suspended process reads them when it resumes.
func (a *Agent) JustFailed(name string) bool {
	value, _ := a.gossip.failedAt.Load(name)
	at, ok := value.(time.Time)
	return ok && a.o.Now().Sub(at) <= memberlist.DefaultLANConfig().GossipToTheDeadTime+time.Second
}

// ListKeys returns the gossip keys of every member.
func (a *Agent) ListKeys() (KeyringAnswer, error) { return a.keyringOp((*serf.KeyManager).ListKeys) }

// InstallKey installs a key (base64) on every member, for decryption.
func (a *Agent) InstallKey(key string) (KeyringAnswer, error) {
	return a.changeEverywhere(key, (*serf.KeyManager).InstallKey, func(l KeyringAnswer, key string) int { return l.NumNodes - l.Keys[key] })
}

// UseKey makes every member encrypt with an installed key.
func (a *Agent) UseKey(key string) (KeyringAnswer, error) {
	return a.changeEverywhere(key, (*serf.KeyManager).UseKey, func(l KeyringAnswer, key string) int { return l.NumNodes - l.PrimaryKeys[key] })
}

// RemoveKey removes a non-primary key from every member.
func (a *Agent) RemoveKey(key string) (KeyringAnswer, error) {
	return a.changeEverywhere(key, (*serf.KeyManager).RemoveKey, func(l KeyringAnswer, key string) int { return l.Keys[key] })
}

// changeEverywhere changes the keyring of every member, and returns the resulting keys. serf
// confirms a change before it is stored, so missing counts the members that have undone it.
func (a *Agent) changeEverywhere(text string, do func(*serf.KeyManager, string) (*serf.KeyResponse, error), missing func(KeyringAnswer, string) int) (KeyringAnswer, error) {
	key, err := ParseGossipKey(text)
	if err != nil {
		return KeyringAnswer{}, err
	}
	text = base64.StdEncoding.EncodeToString(key)
	answer, err := a.keyringOp(func(k *serf.KeyManager) (*serf.KeyResponse, error) { return do(k, text) })
	if err == nil {
		answer, err = a.ListKeys()
	}
	if n := missing(answer, text); err == nil && n > 0 {
		err = &Error{
			Kind: fault.Unavailable, Text: fmt.Sprintf("%d/%d nodes did not store the change", n, answer.NumNodes),
			Hint: "check the logs and the free disk space of the agents, and retry the operation",
		}
	}
	return answer, err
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

// checkKeyring returns an error unless serf's keyring holds the keys that gossip uses.
func (g *gossip) checkKeyring() error {
	switch k, _ := g.stage.state(); {
	case len(k.Keys) == 0:
		return &Error{Kind: fault.Conflict, Text: "Keyring is empty (encryption not enabled)", Hint: "start the agents with a gossip key"}
	case k.Replicated:
		return &Error{Kind: fault.Unavailable, Text: "this agent takes its gossip keys from the servers", Hint: "retry the operation"}
	case !g.stage.exposed():
		return &Error{Kind: fault.Conflict, Text: "the keyring is not available during a migration to TLS", Hint: "finish the migration with `holdfast consul tls migrate`"}
	}
	return nil
}
