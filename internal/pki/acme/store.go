package acme

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// timeKey returns Unix time as 10 hexadecimal digits, so that expired rows form a contiguous span.
func timeKey(t time.Time) string { return fmt.Sprintf("%010x", max(t.Unix(), 0)) }

// row is the key and revision of a row as it was read, for use in a later conditional write.
type row struct {
	key      string
	revision int64 // 0 if the row does not exist
}

// read decodes a row into v.
func (s *Server) read(ctx context.Context, key string, v any) (row, error) {
	revision, err := s.space.Load(ctx, []byte(key), false, v)
	return row{key, revision}, err
}

// count returns the number of rows whose keys begin with prefix.
func (s *Server) count(ctx context.Context, prefix string) (int64, error) {
	page, err := s.space.Range(ctx, mvcc.Query{Span: caspace.Prefix(prefix), CountOnly: true}, true)
	return page.Count, err
}

// change is a conditional update of one row.
type change struct {
	row   row
	value any // nil only checks that the row is unchanged
}

var errConcurrentUpdate = fault.New(fault.Unavailable, "the resource was modified concurrently; try again")

// write applies the changes atomically, provided that none of the rows has changed since it was
// read.
func (s *Server) write(ctx context.Context, changes ...change) error {
	txn := &state.Txn{Space: mvcc.SpaceCA}
	for _, c := range changes {
		txn.Compare = append(txn.Compare, caspace.Unchanged([]byte(c.row.key), c.row.revision))
		if c.value == nil {
			continue
		}
		data, err := json.Marshal(c.value)
		if err != nil {
			return err
		}
		txn.Success = append(txn.Success, state.Op{Put: caspace.Put([]byte(c.row.key), data)})
	}
	done, err := s.o.Authority.Transact(ctx, txn.Compare, txn.Success)
	if err == nil && !done {
		err = errConcurrentUpdate
	}
	return err
}

// remove deletes the rows in a span. It skips the write if the span is empty.
func (s *Server) remove(ctx context.Context, gone storage.Span) error {
	page, err := s.space.Range(ctx, mvcc.Query{Span: gone, Limit: 1, NoCount: true, KeysOnly: true}, true)
	if err != nil || len(page.KVs) == 0 {
		return err
	}
	_, err = s.o.Core.Txn(ctx, s.o.System, &state.Txn{Space: mvcc.SpaceCA, Success: []state.Op{{Delete: &state.Delete{Space: mvcc.SpaceCA, Span: gone}}}}, false)
	return err
}

// Clean deletes expired rows. The leader calls it every second, but it runs at most once per
// minute.
func (s *Server) Clean(ctx context.Context) error {
	now := s.o.Now()
	if last := s.lastClean.Load(); now.Unix()-last < 60 && now.Unix() >= last {
		return nil
	}
	s.lastClean.Store(now.Unix())
	for prefix, until := range map[string]time.Time{caspace.ACMEOrderRows: now, caspace.ACMEIssuedRows: now, caspace.ACMENonceRows: now.Add(-nonceTTL - nonceAhead)} {
		if err := s.remove(ctx, storage.Span{Start: []byte(prefix), End: []byte(prefix + timeKey(until))}); err != nil {
			return err
		}
	}
	if last := s.lastIdleScan.Load(); now.Unix()-last < int64(idleScanInterval/time.Second) && now.Unix() >= last {
		return nil
	}
	s.lastIdleScan.Store(now.Unix())
	return s.deleteIdleAccounts(ctx)
}
