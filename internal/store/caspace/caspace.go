// Package caspace declares the rows of the keyspace "ca", and reads and writes them on behalf of the
// cluster. A Space refuses to write a row that rows.go does not declare.
//
// The package checks no permissions and knows no row format. A read is linearizable unless its
// argument local is true, in which case it uses the state that this member has applied.
package caspace

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Secrets encrypts the secrets in rows with the cluster secret. A ciphertext can be decrypted only
// for the same purpose and place.
type Secrets interface {
	Seal(purpose, place string, secret []byte) ([]byte, error)
	Open(purpose, place string, sealed []byte) ([]byte, error)
}

// Space is the keyspace of a running member.
type Space struct {
	Core   *core.Core
	System policy.Principal // the cluster's own principal
}

// Range returns the rows that match q.
func (s Space) Range(ctx context.Context, q mvcc.Query, local bool) (mvcc.Page, error) {
	return s.Core.Range(ctx, s.System, core.RangeRequest{Space: mvcc.SpaceCA, Serializable: local, Query: q})
}

// Get returns a row, or nil if it does not exist.
func (s Space) Get(ctx context.Context, key []byte, local bool) (*mvcc.KV, error) {
	page, err := s.Range(ctx, Key(key), local)
	if err != nil || len(page.KVs) == 0 {
		return nil, err
	}
	return &page.KVs[0], nil
}

// Load decodes a JSON row into v and returns its revision. If the row does not exist, v is
// unchanged and the revision is 0.
func (s Space) Load(ctx context.Context, key []byte, local bool, v any) (int64, error) {
	kv, err := s.Get(ctx, key, local)
	if err != nil || kv == nil {
		return 0, err
	}
	return kv.ModRevision, Decode(kv, v)
}

// ErrStop is returned by the callback of a scan to end the scan without an error.
var ErrStop = errors.New("stop")

// Scan calls each for every row in span, in key order. Later pages may be of later revisions.
func (s Space) Scan(ctx context.Context, span storage.Span, local bool, each func(*mvcc.KV) error) error {
	return scan(span, each, func(q mvcc.Query) (mvcc.Page, error) {
		page, err := s.Range(ctx, q, local)
		local = true // the member has caught up for the first page
		return page, err
	})
}

// ScanState is like Scan for a state that no member is running.
func ScanState(m *state.Machine, span storage.Span, each func(*mvcc.KV) error) error {
	return scan(span, each, func(q mvcc.Query) (mvcc.Page, error) { return m.Space(mvcc.SpaceCA).Read(m.Engine(), q) })
}

func scan(span storage.Span, each func(*mvcc.KV) error, read func(mvcc.Query) (mvcc.Page, error)) error {
	for {
		page, err := read(mvcc.Query{Span: span, Limit: 500, NoCount: true})
		for i := 0; i < len(page.KVs) && err == nil; i++ {
			err = each(&page.KVs[i])
		}
		if errors.Is(err, ErrStop) {
			return nil
		}
		if err != nil || !page.More || len(page.KVs) == 0 {
			return err
		}
		span.Start = append(bytes.Clone(page.KVs[len(page.KVs)-1].Key), 0)
	}
}

// JSON returns a callback for a scan that decodes every row and passes it to each.
func JSON[T any](each func(*mvcc.KV, T) error) func(*mvcc.KV) error {
	return func(kv *mvcc.KV) error {
		var v T
		if err := Decode(kv, &v); err != nil {
			return err
		}
		return each(kv, v)
	}
}

// Write writes one row unconditionally.
func (s Space) Write(ctx context.Context, key, value []byte) error {
	put := Put(key, value)
	if err := checkDeclared(state.Op{Put: put}); err != nil {
		return err
	}
	_, err := s.Core.Put(ctx, s.System, put)
	return err
}

// Store is like Write for a JSON row.
func (s Space) Store(ctx context.Context, key []byte, v any) error {
	value, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return s.Write(ctx, key, value)
}

// Txn applies ops atomically if all conditions hold, and reports whether they held.
func (s Space) Txn(ctx context.Context, conditions []state.Compare, ops ...state.Op) (bool, error) {
	if err := checkDeclared(ops...); err != nil {
		return false, err
	}
	res, err := s.Core.Txn(ctx, s.System, &state.Txn{Space: mvcc.SpaceCA, Compare: conditions, Success: ops}, false)
	return err == nil && res.Succeeded, err
}

// Key returns the query for one row.
func Key(key []byte) mvcc.Query {
	return mvcc.Query{Span: storage.KeySpan(key), Limit: 1, NoCount: true}
}

// Prefix returns the span of the keys that begin with prefix, which must end in an ASCII character.
func Prefix(prefix string) storage.Span {
	end := []byte(prefix)
	end[len(end)-1]++
	return storage.Span{Start: []byte(prefix), End: end}
}

// PrefixFrom is like Prefix, but the span begins at the key prefix+from.
func PrefixFrom(prefix, from string) storage.Span {
	return storage.Span{Start: []byte(prefix + from), End: Prefix(prefix).End}
}

// Decode decodes a JSON row into v.
func Decode(kv *mvcc.KV, v any) error {
	if err := json.Unmarshal(kv.Value, v); err != nil {
		return fmt.Errorf("cannot decode row %s: %w", kv.Key, err)
	}
	return nil
}

// Revision returns the revision at which a row was last written, or 0 if kv is nil.
func Revision(kv *mvcc.KV) int64 {
	if kv == nil {
		return 0
	}
	return kv.ModRevision
}

// Absent returns the condition that a row does not exist.
func Absent(key []byte) state.Compare {
	return state.Compare{Span: storage.KeySpan(key), Target: state.CompareCreate, Result: state.CompareEqual}
}

// Unchanged returns the condition that a row was last written at revision. Revision 0 requires that
// the row does not exist.
func Unchanged(key []byte, revision int64) state.Compare {
	c := Absent(key)
	if revision != 0 {
		c.Target, c.Number = state.CompareMod, revision
	}
	return c
}

// Put returns the request that writes a row.
func Put(key, value []byte) *state.Put {
	return &state.Put{Space: mvcc.SpaceCA, Key: key, Value: value}
}

// Delete returns the operation that deletes a row.
func Delete(key []byte) state.Op {
	return state.Op{Delete: &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan(key)}}
}

// RowsOf returns a function that reads SpaceCA directly from m, for use while no member is running.
func RowsOf(m *state.Machine) func(storage.Span) ([]mvcc.KV, error) {
	return func(span storage.Span) ([]mvcc.KV, error) {
		page, err := m.Space(mvcc.SpaceCA).Read(m.Engine(), mvcc.Query{Span: span, NoCount: true})
		return page.KVs, err
	}
}

// ValuesOf returns a function that reads the value of a row of m, or nil if there is no such row.
func ValuesOf(m *state.Machine) func(key []byte) ([]byte, error) {
	return ValuesIn(RowsOf(m))
}

// ValuesIn is like ValuesOf, for any source of rows.
func ValuesIn(rows func(storage.Span) ([]mvcc.KV, error)) func(key []byte) ([]byte, error) {
	return func(key []byte) ([]byte, error) {
		kvs, err := rows(storage.KeySpan(key))
		if err != nil || len(kvs) == 0 {
			return nil, err
		}
		return kvs[0].Value, nil
	}
}
