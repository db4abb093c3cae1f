package agent

import "holdfast.dev/holdfast/internal/base/layout"

// Documents is the data directory of an agent that is not running.
type Documents interface {
	LoadJSON(name string, v any) (ok bool, err error)
	StoreJSON(name string, v any) error
}

// EnsureGossipKey stores a random gossip key unless a keyring is stored, so that the agent can
// start at GossipRequire. A configured key replaces the random key.
func EnsureGossipKey(d Documents) error {
	if ok, err := d.LoadJSON(layout.GossipKeys, new(storedKeyring)); ok || err != nil {
		return err
	}
	return d.StoreJSON(layout.GossipKeys, storedKeyring{Keys: [][]byte{newGossipKey()}, Learned: true})
}
