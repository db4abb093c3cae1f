package gossipkeys

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
)

const (
	keySize    = 32  // of a generated key
	maxKeys    = 64  // an agent tries every key on a packet that it cannot decrypt
	maxRetired = 256 // IDs of removed keys
)

// ring is the keyring in the replicated state.
type ring struct {
	Keys []key `json:"keys"` // primary key first
	// Cluster is the cluster that wrote the row, and Retired identifies removed keys. They let a
	// restored server tell whether its configured key is newer than the backup.
	Cluster uint64   `json:"cluster,string"`
	Retired []string `json:"retired,omitempty"`

	replicated bool // otherwise, Keys is empty or holds the key with which members start
	revision   int64
}

type key struct {
	Secret []byte `json:"secret"`
	// After is the latest revocation before the key was added. Hosts that were revoked later may
	// know the key.
	After Moment `json:"after,omitzero"`
	// Excludes is the last removed member, if that member could no longer create a certificate when
	// the key was added.
	Excludes string `json:"excludes,omitempty"`
	// Pending is the start of the unfinished rotation that created the key.
	Pending time.Time `json:"pending,omitzero"`
}

var (
	errBadRing  = errors.New("the cluster's gossip keyring is malformed")
	errNoSuch   = fault.New(fault.Unavailable, "requested key is not in the keyring").WithHint("install the key first")
	errPrimary  = fault.New(fault.Unavailable, "removing the primary key is not allowed").WithHint("make another key the primary key first")
	errFullRing = fault.New(fault.Invalid, "the gossip keyring is full").WithHint("remove the keys that are no longer in use")
)

func decodeRing(value []byte) (r ring, err error) {
	switch len(value) {
	case 0:
		return r, nil
	case keySize:
		return ring{Keys: []key{{Secret: value}}}, nil
	}
	if json.Unmarshal(value, &r) != nil || len(r.Keys) == 0 {
		return ring{}, errBadRing
	}
	r.replicated = true
	return r, nil
}

// idOf identifies a key without revealing it.
func idOf(secret []byte) string {
	return hex.EncodeToString(mac(secret, "holdfast gossip key ID")[:12])
}

// proofOf shows that the agent with the given node name knows a key.
func proofOf(secret []byte, node string) []byte {
	return mac(secret, "holdfast gossip keyring\x00"+node)
}

func mac(secret []byte, text string) []byte {
	h := hmac.New(sha256.New, secret)
	h.Write([]byte(text))
	return h.Sum(nil)
}

func idsOf(secrets [][]byte) (ids []string) {
	for _, secret := range secrets {
		ids = append(ids, idOf(secret))
	}
	return ids
}

func keysOf(secrets [][]byte) (keys []key) {
	for _, secret := range secrets {
		keys = append(keys, key{Secret: secret})
	}
	return keys
}

func (r *ring) secrets() (out [][]byte) {
	for _, k := range r.Keys {
		out = append(out, k.Secret)
	}
	return out
}

func (r *ring) index(secret []byte) int {
	return slices.IndexFunc(r.Keys, func(k key) bool { return bytes.Equal(k.Secret, secret) })
}

func (r *ring) pending() int {
	return slices.IndexFunc(r.Keys, func(k key) bool { return !k.Pending.IsZero() })
}

func (r *ring) install(k key) error {
	switch {
	case r.index(k.Secret) >= 0:
		return nil
	case len(r.Keys) >= maxKeys:
		return errFullRing
	case slices.Contains(r.Retired, idOf(k.Secret)):
		k.After, k.Excludes = Moment{}, ""
	}
	r.Keys = append(r.Keys, k)
	return nil
}

func (r *ring) use(secret []byte) error {
	i := r.index(secret)
	if i < 0 {
		return errNoSuch
	}
	r.Keys[0], r.Keys[i] = r.Keys[i], r.Keys[0]
	return nil
}

func (r *ring) remove(secret []byte) error {
	switch i := r.index(secret); {
	case i == 0:
		return errPrimary
	case i > 0:
		r.drop(i)
	}
	return nil
}

func (r *ring) drop(i int) {
	r.Retired = append(r.Retired[max(0, len(r.Retired)+1-maxRetired):], idOf(r.Keys[i].Secret))
	r.Keys = slices.Delete(r.Keys, i, i+1)
}
