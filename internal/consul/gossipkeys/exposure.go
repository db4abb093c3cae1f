package gossipkeys

import (
	"context"
	"slices"
)

// Exposure tells who should no longer know a key of the replicated keyring, but may.
type Exposure struct {
	Hosts  []string // hosts that were revoked after a key was added
	Member string   // a removed member that could fetch a key
	// CAFirst means that Member can also fetch the next key, until the cluster CA has been rotated.
	CAFirst bool
}

// Exposure reads the local state. The result is empty while keys travel by gossip, because the age
// of such keys is not recorded.
func (s *Service) Exposure(ctx context.Context) (e Exposure, err error) {
	if s.o.Agent() == nil {
		return e, nil
	}
	n, err := s.load(ctx, true)
	if err != nil || !n.replicated {
		return e, err
	}
	member, knowsCA, err := s.lastRemoved(ctx)
	if err != nil {
		return e, err
	}
	if member != "" && (knowsCA || slices.ContainsFunc(n.Keys, func(k key) bool { return k.Excludes != member })) {
		return Exposure{Member: member, CAFirst: knowsCA}, nil
	}
	hosts, err := s.o.Issuer.Hosts(ctx)
	return Exposure{Hosts: hosts.knowing(n.Keys...)}, err
}

func (s *Service) lastRemoved(ctx context.Context) (member string, knowsCA bool, err error) {
	if s.o.LastRemoved == nil {
		return "", false, nil
	}
	return s.o.LastRemoved(ctx)
}

// excluded returns key.Excludes for a key that is added now.
func (s *Service) excluded(ctx context.Context) (string, error) {
	member, knowsCA, err := s.lastRemoved(ctx)
	if knowsCA {
		member = ""
	}
	return member, err
}

// Knowing returns the hosts that were revoked after a key in row, a value of caspace.PlainGossipKeyRow, was added.
func (hs Hosts) Knowing(row []byte) ([]string, error) {
	r, err := decodeRing(row)
	return hs.knowing(r.Keys...), err
}
