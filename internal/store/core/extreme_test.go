package core

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/store/watch"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// TestExtremeCalls: a call with any number in its fields returns, and the member serves the next call.
func TestExtremeCalls(t *testing.T) {
	m := start(t, nil)
	for _, key := range []string{"a", "b", "c"} {
		_, err := m.Put(m.ctx, m.anon, &state.Put{Space: mvcc.SpaceEtcd, Key: []byte(key), Value: []byte("v")})
		must(t, err)
	}
	_, _, err := m.Leases.LeaseGrant(m.ctx, m.anon, 7, 60)
	must(t, err)
	_, err = m.Discover(m.ctx, m.anon, []catalog.Op{{Verb: catalog.NodeSet, Node: &catalog.Node{Name: "n", Address: "10.0.0.1"}}})
	must(t, err)

	all := storage.Span{Start: []byte("a")}
	asked := struct {
		Range      RangeRequest
		Chunk      int64
		Watch      watch.Request
		Lease, TTL int64
		Hash       int64
		Index      uint64
		Wait       time.Duration
		Revision   int64
		Alarm      state.Alarm
	}{
		Range: RangeRequest{Space: mvcc.SpaceEtcd, Query: mvcc.Query{Span: all, Limit: 2}}, Chunk: 1, Watch: watch.Request{Span: all, StartRevision: 2},
		Lease: 7, TTL: 60, Hash: 3, Index: 1, Revision: 2,
	}
	q := &asked
	what := ""
	defer func() {
		if r := recover(); r != nil {
			t.Fatalf("%s: panic: %v", what, r)
		}
	}()
	fuzztest.Extremes(q, func(path string) {
		what = path
		_, _ = m.Range(m.ctx, m.anon, q.Range)
		pieces := 0
		_ = m.RangeStream(m.ctx, m.anon, q.Range, q.Chunk, func(mvcc.Page, bool) error { pieces++; return nil })
		if pieces > 4 {
			t.Errorf("%s: %d pieces of three keys", path, pieces)
		}
		stream := m.NewWatchStream(m.anon, mvcc.SpaceEtcd)
		if id, err := stream.Watch(q.Watch); err == nil {
			stream.RequestProgress()
			if q.Watch.StartRevision > 0 && q.Watch.StartRevision < 5 && !q.Watch.Span.SingleKey() && q.Watch.Span.Contains([]byte("c")) && !q.Watch.NoPut {
				_, err := stream.Recv(m.ctx)
				must(t, err)
			}
			stream.Cancel(id)
		}
		stream.Close()
		_, _ = m.Leases.LeaseInfo(m.ctx, m.anon, q.Lease, true)
		_, _ = m.Leases.LeaseRenew(m.ctx, m.anon, q.Lease)
		_, _ = m.Checksums.HashKV(m.ctx, m.anon, mvcc.SpaceEtcd, q.Hash)
		_, _ = m.Checksums.Hashes(m.ctx, m.anon, map[mvcc.SpaceID]int64{mvcc.SpaceEtcd: q.Hash, q.Range.Space: q.Hash})
		if q.Index <= 1 || q.Wait <= 0 { // else it waits for a change
			_, _ = m.Lookups.Lookup(m.ctx, m.anon, LookupRequest{Query: catalog.Query{Kind: catalog.QueryNodes}, MinIndex: q.Index, Wait: q.Wait})
		}
		_, _ = m.Alarms.Alarms(m.ctx, m.anon, q.Alarm)
		if q.Lease != 7 || q.TTL != 60 {
			if id, _, err := m.Leases.LeaseGrant(m.ctx, m.anon, q.Lease, q.TTL); err == nil && id != 7 {
				_, err := m.Leases.LeaseInfo(m.ctx, m.anon, id, true)
				must(t, err)
				m.Tick(m.time.Now())
				_, err = m.Leases.LeaseRevoke(m.ctx, m.anon, id)
				must(t, err)
			}
		}
		if q.Revision != 2 {
			_, _ = m.Janitor.Compact(m.ctx, m.anon, &state.Compact{Space: mvcc.SpaceSystem, Revision: q.Revision}, true)
		}
	})
	what = "in the end"
	_, err = m.Put(m.ctx, m.anon, &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("a")})
	must(t, err)
}
