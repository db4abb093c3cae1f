package etcdimport

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	compareBytes  = 4 << 20 // maximum size of the keys and values in one request
	compareKeys   = 10_000
	maxCompareLag = 20_000 // keys are compared only while the copy lags by fewer revisions than this
	compareOps    = 100    // reads per transaction; etcd allows 128
)

// compare checks the copy against etcd at the latest copied revision. The first call compares every
// key, and later calls compare only the changed keys. Every call also compares the key count. done
// is false if etcd has already compacted that revision.
func (m *Mirror) compare(ctx context.Context) (done bool, err error) {
	rev := m.f.l.Revision()
	if m.compared == 0 {
		err = m.compareAll(ctx, rev)
	} else {
		err = m.compareChanged(ctx, rev)
	}
	if err == nil {
		err = m.compareCount(ctx, rev)
	}
	switch {
	case errors.Is(err, rpctypes.ErrCompacted):
		return false, nil
	case err != nil:
		return false, err
	}
	m.compared = rev
	return true, nil
}

func (m *Mirror) compareCount(ctx context.Context, rev int64) error {
	got, err := m.Client.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly(), clientv3.WithRev(rev))
	if err != nil {
		return fmt.Errorf("counting etcd's keys: %w", err)
	}
	if n := m.f.l.Space().Keys(); got.Count != n {
		return ErrDifferent.WithHint("the copy has %d keys at revision %d, but etcd has %d; %s", n, rev, got.Count, hintStartOver)
	}
	return nil
}

func (m *Mirror) compareAll(ctx context.Context, rev int64) error {
	start := []byte{0}
	for {
		page, err := m.f.l.Space().Read(m.f.e, mvcc.Query{Span: storage.Span{Start: start}, Revision: rev, Limit: compareKeys, MaxBytes: compareBytes, NoCount: true})
		if err != nil {
			return err
		}
		end := "\x00" // last page: read to the end to detect extra keys in etcd
		if page.More {
			end = string(page.KVs[len(page.KVs)-1].Key) + "\x00"
		}
		got, err := m.Client.Get(ctx, string(start), clientv3.WithRange(end), clientv3.WithRev(rev), clientv3.WithLimit(int64(len(page.KVs))+1))
		if err != nil {
			return fmt.Errorf("comparing with etcd: %w", err)
		}
		if len(got.Kvs) != len(page.KVs) {
			return ErrDifferent.WithHint("the key count differs from etcd at revision %d; %s", rev, hintStartOver)
		}
		for i := range page.KVs {
			if !same(&page.KVs[i], got.Kvs[i]) {
				return different(&page.KVs[i], rev)
			}
		}
		if !page.More {
			return nil
		}
		start = []byte(end)
	}
}

func same(kv *mvcc.KV, other *mvccpb.KeyValue) bool {
	return bytes.Equal(kv.Key, other.Key) && bytes.Equal(kv.Value, other.Value) && kv.CreateRevision == other.CreateRevision &&
		kv.ModRevision == other.ModRevision && kv.Version == other.Version && kv.Lease == other.Lease
}

func different(kv *mvcc.KV, rev int64) error {
	return ErrDifferent.WithHint("the key written at revision %d differs between the copy and etcd at revision %d; %s", kv.ModRevision, rev, hintStartOver)
}

// compareChanged compares the keys that have changed since the last comparison. It runs repeatedly,
// so that few keys remain to be compared at cutover.
func (m *Mirror) compareChanged(ctx context.Context, rev int64) error {
	changed := map[string]bool{}
	for next := m.compared + 1; next <= rev; {
		events, n, err := m.f.l.Space().Events(m.f.e, storage.Span{}, next, rev, 0, compareBytes)
		if err != nil {
			return err
		}
		for _, r := range events {
			for i := range r.Events {
				changed[string(r.Events[i].KV.Key)] = true
			}
		}
		next = n
	}
	var ops []clientv3.Op
	var keys []string
	ask := func() error {
		got, err := m.Client.Txn(ctx).Then(ops...).Commit()
		if err != nil {
			return fmt.Errorf("comparing with etcd: %w", err)
		}
		for i, r := range got.Responses {
			if err := m.compareKey(keys[i], r.GetResponseRange().Kvs, rev); err != nil {
				return err
			}
		}
		ops, keys = ops[:0], keys[:0]
		return nil
	}
	for key := range changed {
		ops, keys = append(ops, clientv3.OpGet(key, clientv3.WithRev(rev))), append(keys, key)
		if len(ops) == compareOps {
			if err := ask(); err != nil {
				return err
			}
		}
	}
	if len(ops) == 0 {
		return nil
	}
	return ask()
}

func (m *Mirror) compareKey(key string, remote []*mvccpb.KeyValue, rev int64) error {
	page, err := m.f.l.Space().Read(m.f.e, mvcc.Query{Span: storage.KeySpan([]byte(key)), Revision: rev})
	if err != nil {
		return err
	}
	switch {
	case len(page.KVs) != len(remote):
		return ErrDifferent.WithHint("a key is missing from either the copy or etcd at revision %d; %s", rev, hintStartOver)
	case len(remote) == 1 && !same(&page.KVs[0], remote[0]):
		return different(&page.KVs[0], rev)
	}
	return nil
}
