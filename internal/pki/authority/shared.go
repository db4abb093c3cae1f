package authority

import (
	"context"
	"fmt"
	"io"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/store/state"
)

// The gossip key is a random secret that all members share.
const (
	gossipPurpose = "gossip key"
	gossipPlace   = "gossip"
	gossipKeySize = 32
)

// SetGossipKey replaces the cluster's gossip key with next, which every agent must already have
// installed.
func (s *SharedSecrets) SetGossipKey(ctx context.Context, next []byte) error {
	kv, err := s.kv(ctx, secretKey(gossipPlace))
	if err != nil {
		return err
	}
	wrapped, err := s.o.Secrets.Seal(gossipPurpose, gossipPlace, next)
	if err != nil {
		return err
	}
	done, err := s.commit(ctx, s.o.System, []state.Compare{unchanged(secretKey(gossipPlace), revisionOf(kv))}, put(secretKey(gossipPlace), wrapped))
	if err == nil && !done {
		err = pkitypes.ErrConcurrentChange
	}
	return err
}

// GossipKey returns the cluster's gossip key. The first call creates it.
func (s *SharedSecrets) GossipKey(ctx context.Context) ([]byte, error) {
	for {
		wrapped, err := s.row(ctx, secretKey(gossipPlace))
		if err != nil {
			return nil, err
		}
		if wrapped != nil {
			key, err := s.o.Secrets.Open(gossipPurpose, gossipPlace, wrapped)
			if err == nil && len(key) != gossipKeySize {
				err = fmt.Errorf("the cluster's gossip key has an invalid length of %d bytes", len(key))
			}
			return key, err
		}
		key := make([]byte, gossipKeySize)
		if _, err := io.ReadFull(s.o.Rand, key); err != nil {
			return nil, err
		}
		if wrapped, err = s.o.Secrets.Seal(gossipPurpose, gossipPlace, key); err != nil {
			return nil, err
		}
		// If another member commits first, the next iteration reads its key.
		if _, err := s.commit(ctx, s.o.System, []state.Compare{unchanged(secretKey(gossipPlace), 0)}, put(secretKey(gossipPlace), wrapped)); err != nil {
			return nil, err
		}
	}
}
