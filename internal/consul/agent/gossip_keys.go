package agent

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/memberlist"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/wait"
)

// This file loads and changes the gossip keys of one agent. A key is used only once it is stored.

// storedKeyring is the persisted form of the keyring.
type storedKeyring struct {
	Configured string   // hex SHA-256 of the configured key at the time the keyring was saved
	Keys       [][]byte // primary key first
	Learned    bool     `json:",omitempty"` // the keys came from a migration to TLS
	Replicated bool     `json:",omitempty"` // see Keyring
	Servers    []string `json:",omitempty"` // see RememberedServers
}

func (k storedKeyring) equal(o storedKeyring) bool {
	return k.Configured == o.Configured && k.Learned == o.Learned && k.Replicated == o.Replicated &&
		slices.EqualFunc(k.Keys, o.Keys, bytes.Equal) && slices.Equal(k.Servers, o.Servers)
}

var (
	// errNoKey means that there is no gossip key and plaintext gossip was not explicitly allowed.
	errNoKey     = fault.New(fault.Invalid, "gossip has no key")
	errKeyLength = errors.New("a gossip key must be 16, 24 or 32 bytes long")
)

// ParseGossipKey decodes the "encrypt" configuration value, which must be 16, 24 or 32 bytes in
// base64.
func ParseGossipKey(text string) ([]byte, error) {
	key, err := base64.StdEncoding.DecodeString(text)
	if err != nil || invalidKey(key) { // do not expose err, which may contain part of the key
		return nil, &Error{Kind: fault.Invalid, Text: "Invalid gossip encryption key: it must be 16, 24 or 32 bytes in base64", Hint: "generate a key with: openssl rand -base64 32"}
	}
	return key, nil
}

func invalidKey(key []byte) bool { return memberlist.ValidateKey(key) != nil }

func keyHash(key []byte) string {
	sum := sha256.Sum256(append([]byte("holdfast gossip key\x00"), key...))
	return hex.EncodeToString(sum[:])
}

func hasKey(keys [][]byte, key []byte) bool {
	return slices.ContainsFunc(keys, func(k []byte) bool { return bytes.Equal(k, key) })
}

// withPrimary returns a copy of keys in which key comes first.
func withPrimary(keys [][]byte, key []byte) [][]byte {
	return slices.Insert(slices.DeleteFunc(slices.Clone(keys), func(k []byte) bool { return bytes.Equal(k, key) }), 0, key)
}

// openKeyring creates the stage. The stored keyring is used if the configured key is unchanged or
// no longer set, so a key needs to be configured only once. A different configured key replaces the
// stored keyring.
func (g *gossip) openKeyring() error {
	var kept storedKeyring
	if _, err := g.a.loadDocument(layout.GossipKeys, &kept); err != nil {
		return fmt.Errorf("loading the gossip keyring: %w", err)
	}
	k, given := kept, g.o.Key
	switch {
	case given == nil && len(k.Keys) > 0 && !g.o.Fetched:
		g.a.o.Log.Info("no gossip key is configured; using the key stored by an earlier run")
	case given == nil:
	case len(k.Keys) == 0:
		k.Keys = [][]byte{given}
	case k.Configured == keyHash(given):
		if !bytes.Equal(k.Keys[0], given) {
			g.a.o.Log.Info("the gossip key was rotated; using the keyring's primary key instead of the configured key")
		}
	case hasKey(k.Keys, given):
		k.Keys = withPrimary(k.Keys, given)
	default:
		g.a.o.Log.Warn("the configured gossip key is not in the stored keyring; using the configured key and discarding the keyring")
		k = storedKeyring{Keys: [][]byte{given}}
	}
	if given != nil {
		k.Configured, k.Learned = keyHash(given), false
	}
	if g.o.Level == GossipConfigured && (len(k.Keys) == 0 || k.Learned) && !g.o.Plaintext && !g.o.Fetched {
		return errNoKey.WithHint("set encrypt to the key that the other agents use (`holdfast consul keygen` generates a new key). No key is stored from an earlier run, " +
			"so gossip with other hosts would be unencrypted; to allow that, pass -insecure-allow-plaintext")
	}
	g.stage = &gossipStage{ring: new(memberlist.Keyring), verifyIn: !g.o.AcceptPlaintext, verifyOut: !g.o.SendPlaintext, kept: kept}
	if g.o.Fetched {
		g.stage.standIn = newGossipKey()
	}
	g.stage.fixed = len(k.Keys) > 0 && !k.Learned && g.stage.verifyIn && g.stage.verifyOut
	return g.changeKeys(func(next *storedKeyring, level *GossipLevel) error {
		*next = k
		return g.stage.chooseLevel(next, level, g.o.Level)
	})
}

// changeKeys stores and then applies the changes that edit makes. edit must not modify the elements
// of a slice.
func (g *gossip) changeKeys(edit func(*storedKeyring, *GossipLevel) error) error {
	g.keysMu.Lock()
	defer g.keysMu.Unlock()
	g.acceptQueriesLocked()
	k, level := g.stage.state()
	if err := edit(&k, &level); err != nil {
		return err
	}
	if err := g.storeKeysLocked(k); err != nil {
		return err
	}
	return g.stage.set(k, level)
}

func (g *gossip) storeKeysLocked(k storedKeyring) (err error) {
	switch old, _ := g.stage.state(); {
	case slices.ContainsFunc(k.Keys, invalidKey):
		return errKeyLength
	case k.equal(old):
	case len(k.Keys) == 0:
		err = g.a.o.Store.Remove(layout.GossipKeys)
	default:
		err = g.a.save(layout.GossipKeys, k)
	}
	if err != nil {
		return fmt.Errorf("storing the gossip keyring: %w", err)
	}
	return nil
}

// acceptQueries stores and applies what serf's key queries have changed. It undoes a change that it
// cannot store, which the agent that sent the query then finds missing.
func (g *gossip) acceptQueries() {
	g.keysMu.Lock()
	defer g.keysMu.Unlock()
	g.acceptQueriesLocked()
}

func (g *gossip) acceptQueriesLocked() {
	s := g.stage
	old, _ := s.state()
	if !s.exposed() || slices.EqualFunc(s.ring.GetKeys(), old.Keys, bytes.Equal) {
		return
	}
	k := old
	k.Keys = slices.Clone(s.ring.GetKeys())
	if err := g.storeKeysLocked(k); err != nil {
		g.a.o.Log.Error("rejected a change of the gossip keyring", "error", errors.Join(err, fillRing(s.ring, old.Keys)))
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.kept = k
	wait.Signal(g.queried)
}

// KeysQueried returns a channel that receives a value after a query has changed this agent's keys.
func (a *Agent) KeysQueried() <-chan struct{} { return a.gossip.queried }

// ConfiguredKey returns GossipOptions.Key, which a rotation may have replaced.
func (a *Agent) ConfiguredKey() []byte { return a.gossip.o.Key }

// Keyring holds the gossip keys of an agent.
type Keyring struct {
	Keys [][]byte // primary key first
	// Replicated means that the servers provide the keys, and gossip can neither list nor change them.
	Replicated bool
}

// Keyring returns the keys that this agent has stored.
func (a *Agent) Keyring() Keyring {
	k, _ := a.gossip.stage.state()
	return Keyring{k.Keys, k.Replicated}
}

// SetKeyring durably replaces the keyring of this agent only. If next has no keys, the agent keeps
// its keys. An agent that lacked the primary key joins the pool again.
func (a *Agent) SetKeyring(next Keyring) error {
	g, missed := a.gossip, false
	err := g.changeKeys(func(k *storedKeyring, _ *GossipLevel) error {
		if len(next.Keys) > 0 {
			missed = !hasKey(k.Keys, next.Keys[0]) || !hasKey(next.Keys, k.Keys[0])
			k.Keys = slices.Clone(next.Keys)
		}
		k.Replicated = next.Replicated
		return nil
	})
	if err == nil && missed {
		a.o.Log.Info("this agent lacked the current gossip key, and received it from the servers")
		wait.Signal(g.rekeyed)
	}
	return err
}

// AdoptKey makes key the primary key of a server that has missed a rotation by gossip. It has no
// effect on a replicated keyring.
func (a *Agent) AdoptKey(key []byte) error {
	return a.gossip.changeKeys(func(k *storedKeyring, _ *GossipLevel) error {
		switch {
		case k.Replicated:
		case hasKey(k.Keys, key) || a.gossip.serf.Memberlist().NumMembers() > 1:
			k.Keys = withPrimary(k.Keys, key)
		default: // no live agent needs the previous keys, and their holders could list the new key
			k.Keys = [][]byte{key}
		}
		return nil
	})
}

// RememberedServers returns the RPC addresses of the servers that were last seen in encrypted
// gossip. They outlast a restart and Leave, and the caller must not modify them.
func (a *Agent) RememberedServers() []string {
	k, _ := a.gossip.stage.state()
	return k.Servers
}
