package authority

import (
	"context"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// expiredRowsPerTxn limits the number of rows that one transaction of blockExpired writes.
const expiredRowsPerTxn = 500

// blockExpired completes the revocation of a name for the expired and superseded certificates of one
// issuer. After a compromise, it blocks their keys. In a named CA, it ends their renewal chains, which
// a longer grace period or an import would otherwise continue. An old name can have thousands of
// them, so the caller first revokes the certificates that can still be used.
func (rv *Revoker) blockExpired(ctx context.Context, who policy.Principal, n *CA, name string, reason int) error {
	for range 10 {
		rows, revisions, err := rv.planExpired(ctx, n, name, reason)
		if err != nil || len(rows) == 0 {
			return err
		}
		event := fmt.Sprintf("expired or superseded certificates of %q from %s, %s", name, n.Name, certs.Reasons()[reason])
		if err := rv.o.Core.RecordControl(who, actionRevoke, event); err != nil {
			return err
		}
		for some := range slices.Chunk(rows, expiredRowsPerTxn) {
			var conditions []state.Compare
			for _, row := range some {
				conditions = append(conditions, caspace.Unchanged(row.Key, revisions[string(row.Key)]))
			}
			// The caller may just have revoked its own certificate. The next plan repeats what conflicts.
			if _, err := rv.commit(ctx, rv.o.System, conditions, some...); err != nil {
				return err
			}
		}
	}
	return pkitypes.ErrConcurrentChange
}

// planExpired returns the rows that blockExpired must write, and their current revisions by key.
func (rv *Revoker) planExpired(ctx context.Context, n *CA, name string, reason int) (rows []*state.Put, revisions map[string]int64, err error) {
	endChains := !n.builtin() && n.allowsRenewal()
	if !endChains && reason != reasonCompromised {
		return nil, nil, nil
	}
	issuer, revisions := certs.KeyDigest(n.Certificate()), map[string]int64{}
	add := func(row *state.Put, revision int64) {
		if _, ok := revisions[string(row.Key)]; !ok {
			rows, revisions[string(row.Key)] = append(rows, row), revision
		}
	}
	err = rv.records.eachNamed(ctx, issuer, name, "", func(serial string, r *issuedRecord) (bool, error) {
		if !rv.o.Now().After(r.NotAfter) {
			var old revokedRecord
			_, err := rv.space.Load(ctx, state.RevokedKey(policy.Certificate{Issuer: issuer, Serial: serial}), true, &old)
			if err != nil || old.Reason != reasonSuperseded || reason == reasonSuperseded {
				return true, err
			}
		}
		if reason == reasonCompromised {
			keys, err := rv.records.compromisedKeyRows(ctx, r.DER)
			if err != nil {
				return false, err
			}
			for _, row := range keys {
				add(row, 0)
			}
		}
		if !endChains || !r.renewable(n) {
			return true, nil
		}
		l, err := rv.records.chain(ctx, renewalChainOf(policy.Certificate{Issuer: issuer, Serial: serial}, r), true)
		if err != nil || l.hasEnded(reason) {
			return true, err
		}
		l.end(reason)
		row, err := putJSON(renewalChainKey(l.name), l)
		if err == nil {
			add(row, l.revision)
		}
		return true, err
	})
	return rows, revisions, err
}
