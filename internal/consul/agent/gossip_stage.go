package agent

import (
	"bytes"
	"crypto/rand"
	"errors"
	"slices"
	"sync"

	"github.com/hashicorp/memberlist"

	"holdfast.dev/holdfast/internal/base/fault"
)

// GossipLevel is the minimum use of encryption that a migration to TLS has set. The configuration
// can only add to it.
type GossipLevel uint8

// Levels, in the order of a migration.
const (
	GossipConfigured GossipLevel = iota // only the configuration applies
	GossipAccept                        // accept encrypted gossip
	GossipSend                          // also send only encrypted gossip
	GossipRequire                       // also reject plaintext gossip
	GossipSettled                       // all agents reject plaintext, so keyring operations are safe
)

// gossipStage holds the keys and the level of an agent that does not always encrypt. memberlist
// reads its own switches without synchronization, so they stay off, and stagedTransport encrypts.
//
// serf answers any query for the keys in its keyring, and lets any query install a key. While some
// agent accepts plaintext, anyone on the network can send such a query. During a migration, the
// keys are therefore kept in private, and serf's keyring is empty or holds an unused key.
type gossipStage struct {
	ring                *memberlist.Keyring
	verifyIn, verifyOut bool // from the configuration

	mu      sync.RWMutex // leaf lock
	level   GossipLevel
	learned bool     // the keys came from the servers, not from the configuration
	private [][]byte // primary key first; used unless inRing is set
	inRing  bool
}

// current returns the keys, and whether incoming and outgoing gossip must be encrypted.
func (s *gossipStage) current() (keys [][]byte, in, out bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	keys = s.keysLocked()
	configured := len(keys) > 0 && !s.learned
	return keys, s.level >= GossipRequire || configured && s.verifyIn, s.level >= GossipSend || configured && s.verifyOut
}

func (s *gossipStage) keysLocked() [][]byte {
	if s.inRing {
		return s.ring.GetKeys()
	}
	return s.private
}

// setLevel changes the level. Learned keys are discarded at GossipConfigured.
func (s *gossipStage) setLevel(level GossipLevel) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	keys := slices.Clone(s.keysLocked())
	if level == GossipConfigured && s.learned {
		keys, s.learned = nil, false
	}
	if len(keys) == 0 && level > GossipConfigured {
		return errNoKey.WithHint("the stored gossip key is missing; set encrypt to the key that `holdfast consul keyring -list` shows on another agent")
	}
	wasInRing := s.inRing
	s.level, s.private, s.inRing = level, keys, len(keys) > 0 && (level == GossipConfigured || level == GossipSettled)
	switch {
	case s.inRing == wasInRing:
		return nil
	case s.inRing:
		return fillRing(s.ring, keys)
	}
	return fillRing(s.ring, [][]byte{newGossipKey()}) // a keyring cannot be emptied
}

// learn makes key the primary key. It stays out of serf's keyring.
func (s *gossipStage) learn(key []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	keys, wasInRing := slices.Clone(s.keysLocked()), s.inRing
	s.learned = s.learned || len(keys) == 0
	s.private, s.inRing = slices.Insert(slices.DeleteFunc(keys, func(k []byte) bool { return bytes.Equal(k, key) }), 0, key), false
	if wasInRing {
		return fillRing(s.ring, [][]byte{newGossipKey()})
	}
	return nil
}

// exposed reports whether serf has the keys.
func (s *gossipStage) exposed() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.inRing
}

// fillRing replaces the keys of ring. It removes keys from the end, because removing any other key
// modifies the slice that memberlist may be reading.
func fillRing(ring *memberlist.Keyring, keys [][]byte) error {
	err := errors.Join(ring.AddKey(keys[0]), ring.UseKey(keys[0]))
	for _, old := range slices.Backward(ring.GetKeys()[1:]) {
		err = errors.Join(err, ring.RemoveKey(old))
	}
	for _, key := range keys[1:] {
		err = errors.Join(err, ring.AddKey(key))
	}
	return err
}

func newGossipKey() []byte {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails
	return key
}

// openStage takes over encryption from memberlist, unless the configuration always requires it.
func (g *gossip) openStage(learned bool) (err error) {
	if g.ring != nil && !learned && !g.o.AcceptPlaintext && !g.o.SendPlaintext {
		return nil
	}
	s := &gossipStage{verifyIn: !g.o.AcceptPlaintext, verifyOut: !g.o.SendPlaintext, learned: learned}
	if g.ring != nil {
		s.private = g.ring.GetKeys()
	}
	if s.ring, err = memberlist.NewKeyring(nil, nil); err != nil {
		return err
	}
	g.ring, g.stage = s.ring, s
	if learned && g.o.Level == GossipConfigured {
		if !g.o.Plaintext {
			return errNoKey.WithHint("set encrypt to the key that the other agents use, or pass -insecure-allow-plaintext")
		}
		if err := g.a.o.Store.Delete(keysName); err != nil {
			return err
		}
	}
	return s.setLevel(g.o.Level)
}

// keys returns the keys that gossip uses, primary key first.
func (g *gossip) keys() (keys [][]byte, learned bool) {
	if g.stage == nil {
		return g.ring.GetKeys(), false
	}
	g.stage.mu.RLock()
	defer g.stage.mu.RUnlock()
	return g.stage.keysLocked(), g.stage.learned
}

// GossipKeys returns this agent's gossip keys, primary key first. fixed reports whether the
// configuration requires encrypted gossip, in which case SetGossipLevel has no effect.
func (a *Agent) GossipKeys() (keys [][]byte, fixed bool) {
	keys, _ = a.gossip.keys()
	return keys, a.gossip.stage == nil
}

// LearnGossipKey durably makes key the primary key, without changing the level. If key is nil, the
// agent keeps its primary key, or generates a key if it has none.
func (a *Agent) LearnGossipKey(key []byte) error {
	g := a.gossip
	keys, fixed := a.GossipKeys()
	switch {
	case fixed:
		return nil
	case key == nil && len(keys) > 0:
		key = keys[0]
	case key == nil:
		key = newGossipKey()
	}
	if memberlist.ValidateKey(key) != nil {
		return errors.New("a gossip key must be 16, 24 or 32 bytes long")
	}
	if err := g.stage.learn(key); err != nil {
		return err
	}
	g.persistKeys()
	g.keysMu.Lock()
	defer g.keysMu.Unlock()
	if g.persistFailed {
		return errors.New("failed to persist the gossip key")
	}
	return nil
}

// SetGossipLevel changes the use of encryption while gossip runs. The caller persists the level and
// passes it in GossipOptions.Level at the next start.
func (a *Agent) SetGossipLevel(level GossipLevel) error {
	g := a.gossip
	if g.stage == nil {
		return nil
	}
	g.keysMu.Lock()
	defer g.keysMu.Unlock()
	if err := g.stage.setLevel(level); err != nil {
		return err
	}
	if keys, _ := g.keys(); len(keys) > 0 || g.storedKeys == nil {
		return nil
	}
	g.storedKeys = nil
	return a.o.Store.Delete(keysName)
}

// checkKeyring returns an error unless serf's keyring holds the keys that gossip uses.
func (g *gossip) checkKeyring() error {
	if keys, _ := g.keys(); len(keys) == 0 {
		return &Error{Kind: fault.Conflict, Text: "Keyring is empty (encryption not enabled)", Hint: "start the agents with a gossip key"}
	}
	if g.stage != nil && !g.stage.exposed() {
		return &Error{Kind: fault.Conflict, Text: "the keyring is not available during a migration to TLS", Hint: "finish the migration with `holdfast consul tls migrate`"}
	}
	return nil
}

// announcementName is the name of the serf event that Announce sends. It lacks eventPrefix, so
// users can neither fire nor see it.
const announcementName = "holdfast-tls"

// Announce passes text to GossipOptions.OnAnnouncement on all agents. Delivery is not guaranteed.
func (a *Agent) Announce(text string) error {
	return a.gossip.serf.UserEvent(announcementName, []byte(text), false)
}
