package authority

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// checkMajority returns an error unless a majority of the voters would be reachable and have a peer
// certificate. gone has the serial numbers that are about to be revoked.
func (rv *Revoker) checkMajority(ctx context.Context, issuers []string, gone map[string]bool) error {
	members, err := rv.o.Core.Membership.Members(ctx, rv.o.System, true)
	if err != nil {
		return err
	}

	voters := 0
	names := map[uint64]string{}
	var kept []uint64 // the voters that keep their certificates
	affected := false
	for _, m := range members {
		if m.Learner {
			continue
		}
		voters++
		names[m.ID] = cmp.Or(m.Name, memberName(m.ID))

		serials, err := rv.currentPeerSerials(ctx, m.ID, issuers)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(serials, func(serial string) bool { return gone[serial] }) {
			affected = true
		} else if len(serials) > 0 {
			kept = append(kept, m.ID)
		}
	}
	if !affected {
		return nil
	}

	needed := voters/2 + 1
	if len(kept) < needed {
		return pkitypes.ErrQuorum.WithHint("%d of %d voting members would still have a certificate, but %d are needed; use --force to revoke anyway, which may stop the cluster permanently", len(kept), voters, needed)
	}

	var down []string
	for _, id := range rv.o.Core.Membership.Unresponsive(ctx, kept) {
		down = append(down, names[id])
	}
	if left := len(kept) - len(down); left < needed {
		return pkitypes.ErrQuorum.WithHint("%d of %d voting members would be reachable and have a certificate, but %d are needed; start or reconnect %s first, or use --force to revoke anyway, which stops the cluster until then",
			left, voters, needed, strings.Join(down, ", "))
	}
	return nil
}

// currentPeerSerials returns the serial number of the newest valid peer certificate of a member, or
// several if they were recorded together. Older certificates do not count, because the member
// no longer has their keys.
func (rv *Revoker) currentPeerSerials(ctx context.Context, member uint64, issuers []string) (serials []string, err error) {
	var newest int64
	err = rv.space.Scan(ctx, heldBySpan(member), false, func(kv *mvcc.KV) error {
		c, _, ok := parseHeldBy(kv.Key)
		if !ok || !slices.Contains(issuers, c.Issuer) {
			return nil
		}
		var r issuedRecord
		if _, err := rv.space.Load(ctx, issuedKey(c.Issuer, c.Serial), true, &r); err != nil || r.Profile != profilePeer {
			return err
		}
		if valid, err := rv.isValid(ctx, c.Issuer, c.Serial, &r); err != nil || !valid || kv.CreateRevision < newest {
			return err
		}

		if kv.CreateRevision > newest {
			newest = kv.CreateRevision
			serials = nil
		}
		serials = append(serials, c.Serial)
		return nil
	})
	return serials, err
}
