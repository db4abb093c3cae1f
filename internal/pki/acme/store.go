package acme

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// The rows, JSON each, in SpaceCA. TIME is seconds since 1970 in 10 hexadecimal digits: what has ended is one span.
const (
	settingsRows = "acme/settings/" // AUTHORITY
	externalRows = "acme/external/" // AUTHORITY/ID: secrets of external accounts
	accountRows  = "acme/account/"  // AUTHORITY/ID
	keyRows      = "acme/key/"      // AUTHORITY/THUMBPRINT: the account of a key
	orderRows    = "acme/order/"    // TIME-RANDOM: until when
	nonceRows    = "acme/nonce/"    // TIME/HASH: used nonces, by when they were made
	issuedRows   = "acme/issued/"   // TIME/ISSUER/SERIAL: who ordered a certificate, by its end
)

func moment(t time.Time) string { return fmt.Sprintf("%010x", max(t.Unix(), 0)) }

func span(prefix string) storage.Span {
	return storage.Span{Start: []byte(prefix), End: append([]byte(prefix[:len(prefix)-1]), prefix[len(prefix)-1]+1)}
}

// row is what was read of a row, for a later write that must not overwrite another one.
type row struct {
	key      string
	revision int64 // 0: there is none
}

// read decodes a row into v.
func (s *Server) read(ctx context.Context, key string, v any) (row, error) {
	page, err := s.o.Core.Range(ctx, s.o.System, core.RangeRequest{
		Space: mvcc.SpaceCA, Query: mvcc.Query{Span: storage.KeySpan([]byte(key)), Limit: 1, NoCount: true},
	})
	if err != nil || len(page.KVs) == 0 {
		return row{key: key}, err
	}
	if err := json.Unmarshal(page.KVs[0].Value, v); err != nil {
		return row{}, fmt.Errorf("the row %s: %w", key, err)
	}
	return row{key, page.KVs[0].ModRevision}, nil
}

// count returns the number of rows whose keys begin with prefix.
func (s *Server) count(ctx context.Context, prefix string) (int64, error) {
	page, err := s.o.Core.Range(ctx, s.o.System, core.RangeRequest{Space: mvcc.SpaceCA, Serializable: true, Query: mvcc.Query{Span: span(prefix), CountOnly: true}})
	return page.Count, err
}

// change is one row of a write.
type change struct {
	row   row
	value any // nil: the row has to be as it was, and stays so
}

var errMeanwhile = fault.New(fault.Unavailable, "somebody else has changed the same meanwhile; try again")

// write writes rows together, if none of them has changed since it was read.
func (s *Server) write(ctx context.Context, changes ...change) error {
	txn := &state.Txn{Space: mvcc.SpaceCA}
	for _, c := range changes {
		condition := state.Compare{Span: storage.KeySpan([]byte(c.row.key)), Target: state.CompareMod, Result: state.CompareEqual, Number: c.row.revision}
		if c.row.revision == 0 {
			condition.Target = state.CompareCreate
		}
		txn.Compare = append(txn.Compare, condition)
		if c.value == nil {
			continue
		}
		data, err := json.Marshal(c.value)
		if err != nil {
			return err
		}
		txn.Success = append(txn.Success, state.Op{Put: &state.Put{Space: mvcc.SpaceCA, Key: []byte(c.row.key), Value: data}})
	}
	res, err := s.o.Core.Txn(ctx, s.o.System, txn, false)
	if err == nil && !res.Succeeded {
		err = errMeanwhile
	}
	return err
}

// remove deletes a span, if there is something in it.
func (s *Server) remove(ctx context.Context, gone storage.Span) error {
	page, err := s.o.Core.Range(ctx, s.o.System, core.RangeRequest{Space: mvcc.SpaceCA, Serializable: true, Query: mvcc.Query{Span: gone, Limit: 1, NoCount: true, KeysOnly: true}})
	if err != nil || len(page.KVs) == 0 {
		return err
	}
	_, err = s.o.Core.Txn(ctx, s.o.System, &state.Txn{Space: mvcc.SpaceCA, Success: []state.Op{{Delete: &state.Delete{Space: mvcc.SpaceCA, Span: gone}}}}, false)
	return err
}

// Clean deletes what has ended, once a minute. The leader calls it every second.
func (s *Server) Clean(ctx context.Context) error {
	now := s.o.Now()
	if last := s.cleaned.Load(); now.Unix()-last < 60 && now.Unix() >= last {
		return nil
	}
	s.cleaned.Store(now.Unix())
	for prefix, until := range map[string]time.Time{orderRows: now, issuedRows: now, nonceRows: now.Add(-nonceLife - nonceAhead)} {
		if err := s.remove(ctx, storage.Span{Start: []byte(prefix), End: []byte(prefix + moment(until))}); err != nil {
			return err
		}
	}
	if last := s.looked.Load(); now.Unix()-last < int64(idleLook/time.Second) && now.Unix() >= last {
		return nil
	}
	s.looked.Store(now.Unix())
	return s.forgetIdle(ctx)
}
