package agent

import (
	"bytes"
	"crypto/rand"
	"errors"
	"slices"
	"sync"

	"github.com/hashicorp/memberlist"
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

// gossipStage holds the keys and the level with which stagedTransport encrypts. memberlist never
// encrypts, because it would share its keys with serf and reads its switches without
// synchronization.
//
// serf answers any query for the keys in its keyring, and lets any query install a key. It gets a
// copy of the keys only while they must travel by gossip: not once they are replicated, and not
// during a migration to TLS, when anyone on the network can send a query.
type gossipStage struct {
	ring                *memberlist.Keyring // serf's keyring; empty or with an unused key unless inRing is set
	verifyIn, verifyOut bool                // from the configuration
	fixed               bool                // the configuration requires encryption, so the level has no effect
	standIn             []byte              // if not nil, used while there are no keys

	mu     sync.RWMutex // leaf lock
	level  GossipLevel
	kept   storedKeyring
	inRing bool
}

// current returns the keys, and whether incoming and outgoing gossip must be encrypted.
func (s *gossipStage) current() (keys [][]byte, in, out bool) {
	k, level := s.state()
	if len(k.Keys) == 0 && s.standIn != nil {
		return [][]byte{s.standIn}, true, true
	}
	configured := len(k.Keys) > 0 && !k.Learned
	return k.Keys, level >= GossipRequire || configured && s.verifyIn, level >= GossipSend || configured && s.verifyOut
}

func (s *gossipStage) state() (storedKeyring, GossipLevel) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.kept, s.level
}

// set applies a keyring that has been stored.
func (s *gossipStage) set(k storedKeyring, level GossipLevel) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	wasInRing, same := s.inRing, slices.EqualFunc(s.kept.Keys, k.Keys, bytes.Equal)
	s.kept, s.level = k, level
	s.inRing = len(k.Keys) > 0 && !k.Replicated && (level == GossipConfigured || level == GossipSettled)
	switch {
	case s.inRing && !(wasInRing && same):
		return fillRing(s.ring, k.Keys)
	case wasInRing && !s.inRing:
		return fillRing(s.ring, [][]byte{newGossipKey()}) // a keyring cannot be emptied
	}
	return nil
}

// chooseLevel is an edit for changeKeys. Learned keys are discarded at GossipConfigured.
func (s *gossipStage) chooseLevel(k *storedKeyring, level *GossipLevel, to GossipLevel) error {
	switch {
	case s.fixed:
		return nil
	case to == GossipConfigured && k.Learned:
		*k = storedKeyring{}
	case to > GossipConfigured && len(k.Keys) == 0 && s.standIn == nil:
		return errNoKey.WithHint("the stored gossip key is missing; set encrypt to the key that `holdfast consul keyring -list` shows on another agent")
	}
	*level = to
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

// GossipKeys returns this agent's gossip keys, primary key first. fixed reports whether the
// configuration requires encrypted gossip, in which case SetGossipLevel has no effect.
func (a *Agent) GossipKeys() (keys [][]byte, fixed bool) {
	return a.Keyring().Keys, a.gossip.stage.fixed
}

// LearnGossipKey durably makes key the primary key, and raises the level to at least GossipAccept.
// If key is nil, the agent keeps its primary key, or generates a key if it has none.
func (a *Agent) LearnGossipKey(key []byte) error {
	return a.gossip.changeKeys(func(k *storedKeyring, level *GossipLevel) error {
		switch {
		case a.gossip.stage.fixed:
			return nil
		case key == nil && len(k.Keys) > 0:
			key = k.Keys[0]
		case key == nil:
			key = newGossipKey()
		}
		k.Learned = k.Learned || len(k.Keys) == 0
		k.Keys, *level = withPrimary(k.Keys, key), max(*level, GossipAccept)
		return nil
	})
}

// SetGossipLevel changes the use of encryption while gossip runs. The caller persists the level and
// passes it in GossipOptions.Level at the next start.
func (a *Agent) SetGossipLevel(to GossipLevel) error {
	return a.gossip.changeKeys(func(k *storedKeyring, level *GossipLevel) error { return a.gossip.stage.chooseLevel(k, level, to) })
}

// announcementName is the name of the serf event that Announce sends. It lacks eventPrefix, so
// users can neither fire nor see it.
const announcementName = "holdfast-tls"

// Announce passes text to GossipOptions.OnAnnouncement on all agents. Delivery is not guaranteed.
func (a *Agent) Announce(text string) error {
	return a.gossip.serf.UserEvent(announcementName, []byte(text), false)
}
