package authority

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// base is embedded in every part. It reads and commits rows of SpaceCA and checks permissions. It
// does not depend on any part.
type base struct {
	o Options
}

// row returns the value of a row, or nil if the row does not exist. The read is linearizable.
func (b *base) row(ctx context.Context, key []byte) ([]byte, error) {
	kv, err := b.kv(ctx, key)
	if err != nil || kv == nil {
		return nil, err
	}
	return kv.Value, nil
}

func (b *base) kv(ctx context.Context, key []byte) (*mvcc.KV, error) {
	return b.getKV(ctx, key, false)
}

// getKV returns a row, or nil if it does not exist.
func (b *base) getKV(ctx context.Context, key []byte, serializable bool) (*mvcc.KV, error) {
	page, err := b.page(ctx, key, serializable)
	if err != nil || len(page.KVs) == 0 {
		return nil, err
	}
	return &page.KVs[0], nil
}

// page reads a single key and returns the whole result, including its revision.
func (b *base) page(ctx context.Context, key []byte, serializable bool) (mvcc.Page, error) {
	return b.o.Core.Range(ctx, b.o.System, core.RangeRequest{
		Space: mvcc.SpaceCA, Serializable: serializable, Query: mvcc.Query{Span: storage.KeySpan(key), Limit: 1, NoCount: true},
	})
}

const scanPage = 500

// scan calls each for every row in span, in key order. It reads the rows one page at a time.
func (b *base) scan(ctx context.Context, span storage.Span, serializable bool, each func(*mvcc.KV) error) error {
	for {
		page, err := b.o.Core.Range(ctx, b.o.System, core.RangeRequest{
			Space: mvcc.SpaceCA, Serializable: serializable, Query: mvcc.Query{Span: span, Limit: scanPage, NoCount: true},
		})
		if err != nil {
			return err
		}
		for i := range page.KVs {
			if err := each(&page.KVs[i]); err != nil {
				return err
			}
		}
		if !page.More || len(page.KVs) == 0 {
			return nil
		}
		span.Start, serializable = append(bytes.Clone(page.KVs[len(page.KVs)-1].Key), 0), true
	}
}

// commit writes rows on behalf of who if the conditions hold. It writes nothing if the certificate
// of who has been revoked in the meantime, or if who has lost its permission; see Transact.
func (b *base) commit(ctx context.Context, who policy.Principal, conditions []state.Compare, puts ...*state.Put) (bool, error) {
	if cert, holds := who.Certificate(); holds {
		conditions = append(slices.Clone(conditions), absent(state.RevokedKey(cert)))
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

// remove deletes the given rows, skipping any that have changed since they were read.
func (b *base) remove(ctx context.Context, rows []*mvcc.KV) error {
	for some := range slices.Chunk(rows, scanPage) {
		var ops []state.Op
		for _, kv := range some {
			ops = append(ops, state.Op{Txn: &state.Txn{
				Space: mvcc.SpaceCA, Compare: []state.Compare{unchanged(kv.Key, kv.ModRevision)},
				Success: []state.Op{{Delete: &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan(kv.Key)}}},
			}})
		}
		if _, err := b.Transact(ctx, nil, ops); err != nil {
			return err
		}
	}
	return nil
}

func absent(key []byte) state.Compare {
	return state.Compare{Span: storage.KeySpan(key), Target: state.CompareCreate, Result: state.CompareEqual, Number: 0}
}

// unchanged returns the condition that a row has not changed since revision. Revision 0 requires
// that the row does not exist.
func unchanged(key []byte, revision int64) state.Compare {
	c := absent(key)
	if revision != 0 {
		c.Target, c.Number = state.CompareMod, revision
	}
	return c
}

func put(key, value []byte) *state.Put {
	return &state.Put{Space: mvcc.SpaceCA, Key: key, Value: value}
}

func putJSON(key []byte, v any) (*state.Put, error) {
	data, err := json.Marshal(v)
	return put(key, data), err
}

func decodeRecord(kv *mvcc.KV, r any) error {
	if err := json.Unmarshal(kv.Value, r); err != nil {
		return fmt.Errorf("read row %s: %w", kv.Key, err)
	}
	return nil
}

// SecretRow returns the row that describes the cluster secret and its revision, or nil if the row
// does not exist. A serializable read uses this member's local state.
func (b *base) SecretRow(ctx context.Context, serializable bool) (*SecretRow, int64, error) {
	kv, err := b.getKV(ctx, []byte(secretRowName), serializable)
	if err != nil || kv == nil {
		return nil, 0, err
	}
	var r SecretRow
	if err := json.Unmarshal(kv.Value, &r); err != nil {
		return nil, 0, fmt.Errorf("read row %s: %w", secretRowName, err)
	}
	return &r, kv.ModRevision, nil
}

// Cluster returns the cluster ID.
func (b *base) Cluster() uint64 { return b.o.Cluster }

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

// prefixSpan returns the span of the rows whose keys begin with prefix.
func prefixSpan(prefix string) storage.Span {
	return storage.Span{Start: []byte(prefix), End: append([]byte(prefix), 0xff)}
}
