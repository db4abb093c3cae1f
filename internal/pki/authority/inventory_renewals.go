package authority

import (
	"context"
	"errors"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file decides which certificates and grants can still obtain another certificate.

// maxExaminedOfGrant limits the work for one grant. A grant with more certificates is listed, because
// one of the others may renew.
const maxExaminedOfGrant = 1000

// stillRenews reports whether a certificate that was issued under g can be renewed.
func (in *Inventory) stillRenews(ctx context.Context, g *pkitypes.Grant) (bool, error) {
	if g.Revoked != nil || g.OIDC != nil {
		return false, nil
	}

	prefix := caspace.GrantedRows + g.ID + "/"
	var n *CA
	found, seen := false, 0
	err := in.space.Scan(ctx, caspace.Prefix(prefix), true, func(kv *mvcc.KV) (err error) {
		if n == nil { // many grants were never used
			if n, err = in.directory.lookup(ctx, g.Authority, true); err != nil {
				return err
			}
		}
		if found, err = in.canRenew(ctx, n, parseName(string(kv.Key[len(prefix):]))); err != nil {
			return err
		}

		seen++
		found = found || seen > maxExaminedOfGrant
		if found {
			return caspace.ErrStop
		}
		return nil
	})
	if errors.Is(err, pkitypes.ErrNoSuchAuthority) {
		return false, nil // A restore has kept the grant of a CA that was set up later.
	}
	return found, err
}

// canRenew reports whether the holder of a certificate of n can renew it now.
func (in *Inventory) canRenew(ctx context.Context, n *CA, c policy.Certificate) (bool, error) {
	r, err := in.records.issued(ctx, c, true)
	if errors.Is(err, pkitypes.ErrNoSuchCertificate) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if renews, err := in.renews(ctx, n, r); err != nil || !renews {
		return false, err
	}
	if revoked, err := in.revoked(ctx, c); err != nil || revoked {
		return false, err
	}
	chain, err := in.records.chain(ctx, renewalChainOf(c, r), true)
	return err == nil && !chain.Ended, err
}

// leadsChain reports whether c is the certificate of its renewal chain that the holder would renew. The
// revocation of a superseded renewal leaves its predecessors renewable.
func (in *Inventory) leadsChain(ctx context.Context, c policy.Certificate, r *issuedRecord) (bool, error) {
	chain, err := in.records.chain(ctx, renewalChainOf(c, r), true)
	if err != nil || chain.Ended {
		return false, err
	}
	for _, renewal := range slices.Backward(chain.Live) {
		if renewal.Serial == c.Serial {
			break
		}
		revoked, err := in.revoked(ctx, policy.Certificate{Issuer: renewal.Issuer, Serial: renewal.Serial})
		if err != nil || !revoked {
			return false, err
		}
	}
	return true, nil
}

// revoked reads this member's local state.
func (in *Inventory) revoked(ctx context.Context, c policy.Certificate) (bool, error) {
	kv, err := in.space.Get(ctx, state.RevokedKey(c), true)
	return kv != nil, err
}

// ofSwarmManager reports whether the certificate can request the certificates of swarm nodes.
func (r *issuedRecord) ofSwarmManager() bool {
	return r.Profile == profileSwarmNode && strings.Contains(r.DN, "/OU=swarm-manager/")
}
