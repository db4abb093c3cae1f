package authority

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/certindex"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// base is embedded in every part. It reads and commits rows of SpaceCA and checks permissions. It
// does not depend on any part.
type base struct {
	o     Options
	space caspace.Space

	byHolder *certindex.Holders
}

// row returns the value of a row, or nil if the row does not exist. The read is linearizable.
func (b *base) row(ctx context.Context, key []byte) ([]byte, error) {
	kv, err := b.space.Get(ctx, key, false)
	if err != nil || kv == nil {
		return nil, err
	}
	return kv.Value, nil
}

// scanPage is the maximum number of rows in one transaction or one page of a listing.
const scanPage = 500

// commit writes rows on behalf of who if the conditions hold. It writes nothing if the certificate
// of who has been revoked in the meantime, or if who has lost its permission; see Transact.
func (b *base) commit(ctx context.Context, who policy.Principal, conditions []state.Compare, puts ...*state.Put) (bool, error) {
	if cert, holds := who.Certificate(); holds {
		conditions = append(slices.Clone(conditions), caspace.Absent(state.RevokedKey(cert)))
	}
	var ops []state.Op
	for _, p := range puts {
		ops = append(ops, state.Op{Put: p})
	}
	if done, err := b.Transact(ctx, conditions, ops); err != nil || done {
		return done, err
	}
	return false, b.checkNotRevoked(ctx, who, actionIssue)
}

// update commits a JSON row, and any other rows, if the JSON row was last written at revision.
func (b *base) update(ctx context.Context, who policy.Principal, key []byte, revision int64, v any, others ...*state.Put) (bool, error) {
	row, err := putJSON(key, v)
	if err != nil {
		return false, err
	}
	return b.commit(ctx, who, []state.Compare{caspace.Unchanged(key, revision)}, append([]*state.Put{row}, others...)...)
}

// commitJSON is like commit for one JSON row.
func (b *base) commitJSON(ctx context.Context, who policy.Principal, key []byte, v any, conditions ...state.Compare) (bool, error) {
	row, err := putJSON(key, v)
	if err != nil {
		return false, err
	}
	return b.commit(ctx, who, conditions, row)
}

// committed returns ErrConcurrentChange for a transaction whose conditions did not hold.
func committed(done bool, err error) error {
	if err == nil && !done {
		return pkitypes.ErrConcurrentChange
	}
	return err
}

// remove deletes the given rows, skipping any that have changed since they were read.
func (b *base) remove(ctx context.Context, rows []*mvcc.KV) error {
	for some := range slices.Chunk(rows, scanPage) {
		var ops []state.Op
		for _, kv := range some {
			ops = append(ops, state.Op{Txn: &state.Txn{
				Space: mvcc.SpaceCA, Compare: []state.Compare{caspace.Unchanged(kv.Key, kv.ModRevision)},
				Success: []state.Op{caspace.Delete(kv.Key)},
			}})
		}
		if _, err := b.Transact(ctx, nil, ops); err != nil {
			return err
		}
	}
	return nil
}

func putJSON(key []byte, v any) (*state.Put, error) {
	data, err := json.Marshal(v)
	return caspace.Put(key, data), err
}

// SecretRow returns the row that describes the cluster secret and its revision, or nil if the row
// does not exist. A serializable read uses this member's local state.
func (b *base) SecretRow(ctx context.Context, serializable bool) (*SecretRow, int64, error) {
	var r *SecretRow
	revision, err := b.space.Load(ctx, []byte(caspace.SecretRotationRow), serializable, &r)
	return r, revision, err
}

func (b *base) source() certs.Source { return certs.Source{Now: b.o.Now(), Rand: b.o.Rand} }

// now returns the current time in UTC and in whole seconds, as most rows store it.
func (b *base) now() time.Time { return b.o.Now().UTC().Truncate(time.Second) }

// Cluster returns the cluster ID.
func (b *base) Cluster() uint64 { return b.o.Cluster }

// agreedTime returns a time that the clocks of most voters have reached, or the zero time.
func (b *base) agreedTime() (reached time.Time) {
	if b.o.AgreedTime != nil {
		reached, _, _ = b.o.AgreedTime()
	}
	return reached
}

// reached reports whether this member's clock and the clocks of most voters have reached t. Steps that
// cannot be undone must not depend on one clock.
func (b *base) reached(t time.Time) bool {
	return !b.o.Now().Before(t) && (b.o.AgreedTime == nil || !b.agreedTime().Before(t))
}

// Premature reports whether c is not valid yet because it was issued by a clock that ran ahead. If
// only this member's clock says so, or if it precedes the issuer, that clock is behind instead.
func (b *base) Premature(c, issuer *x509.Certificate) bool {
	if now := b.o.Now(); !now.Before(c.NotBefore) || now.Before(issuer.NotBefore) || b.o.AgreedTime == nil {
		return false
	}
	_, notPassed, ok := b.o.AgreedTime()
	return ok && notPassed.Before(c.NotBefore)
}

func (b *base) requireLevel(ctx context.Context, level uint32) error {
	s, err := b.o.Core.Status(ctx, b.o.System)
	if err == nil && s.FeatureLevel < level {
		err = state.ErrFeatureLevel.WithHint("upgrade all members to this release and finish the upgrade; see: holdfast upgrade status")
	}
	return err
}

// Actions in the audit log.
const (
	actionIssue = "certificate issue"
	actionRead  = "authority read"
	actionToken = "join token create"
	actionAdmit = "join token use"
)
