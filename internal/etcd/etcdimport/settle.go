package etcdimport

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// etcd 3.4 records the index of an entry only if the entry changes a key or a user. After a clean
// shutdown, the log can therefore end with entries that appear to be unapplied, such as lease
// requests, deletions of missing keys, and transactions whose comparison failed. This file checks
// whether the database reflects these entries.

// settle returns the index up to which all entries are reflected in the database, and the index of
// the last later entry that may change data, or 0 if there is none.
func (d *Database) settle(t *tail) (applied, unapplied uint64, err error) {
	applied = t.applied
	if t.base > t.applied {
		unapplied = t.base
	} else if t.commit > applied {
		committed := t.requests[:min(t.commit-applied, uint64(len(t.requests)))]
		reflected, err := d.reflects(committed)
		if err != nil {
			return 0, 0, err
		}
		if reflected {
			applied += uint64(len(committed))
		}
	}
	for i, request := range t.requests {
		if index := t.base + uint64(i) + 1; request != nil && index > applied {
			unapplied = index
		}
	}
	return applied, unapplied, nil
}

// reflects reports whether applying requests would leave the database unchanged. As long as no
// request changes a key, every request can be evaluated against the database's current keys.
func (d *Database) reflects(requests [][]byte) (reflected bool, err error) {
	granted := map[int64]bool{} // whether each lease exists after the last request for it
	var mentioned []int64       // leases that may have existed at some point
	var ops []*pb.RequestOp
	for _, data := range requests {
		if data == nil {
			continue
		}
		switch r, err := decodeRequest(data); {
		case err != nil:
			return false, nil
		case r.LeaseGrant != nil:
			if exists, known := granted[r.LeaseGrant.ID]; known && !exists {
				return false, nil // the database may still hold the revoked lease with that ID, and its keys
			}
			granted[r.LeaseGrant.ID], mentioned = true, append(mentioned, r.LeaseGrant.ID)
		case r.LeaseRevoke != nil:
			granted[r.LeaseRevoke.ID], mentioned = false, append(mentioned, r.LeaseRevoke.ID)
		case r.Put != nil:
			ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: r.Put}})
		case r.DeleteRange != nil:
			ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r.DeleteRange}})
		case r.Txn != nil:
			ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: r.Txn}})
		default:
			return false, nil
		}
	}
	err = d.view(func(tx *bolt.Tx) error {
		stored := func(id int64) bool {
			b := tx.Bucket(bucketLeases)
			return b != nil && b.Get(binary.BigEndian.AppendUint64(nil, uint64(id))) != nil
		}
		for id, want := range granted {
			if stored(id) != want {
				return nil
			}
		}
		keys, err := liveKeys(tx, spansRead(ops))
		v := view{keys: keys, leased: func(id int64) bool { return stored(id) || slices.Contains(mentioned, id) }}
		reflected = !v.changedBy(ops)
		return err
	})
	return reflected, err
}

func decodeRequest(data []byte) (*pb.InternalRaftRequest, error) {
	r := new(pb.InternalRaftRequest)
	return r, proto.Unmarshal(data, r)
}

// spansRead lists the keys on which the outcome of ops depends.
func spansRead(ops []*pb.RequestOp) (spans []storage.Span) {
	for _, op := range ops {
		if r := op.GetRequestDeleteRange(); r != nil {
			spans = append(spans, spanOf(r.Key, r.RangeEnd))
		}
		if r := op.GetRequestTxn(); r != nil {
			for _, c := range r.Compare {
				spans = append(spans, spanOf(c.Key, c.RangeEnd))
			}
			spans = slices.Concat(spans, spansRead(r.Success), spansRead(r.Failure))
		}
	}
	return spans
}

// liveKeys returns the current versions of the keys in spans.
func liveKeys(tx *bolt.Tx, spans []storage.Span) (map[string]mvcc.Version, error) {
	keys := map[string]mvcc.Version{}
	if len(spans) == 0 {
		return keys, nil
	}
	return keys, eachVersion(tx, func(v mvcc.Version) error {
		if v.Deleted {
			delete(keys, string(v.Key))
		} else if slices.ContainsFunc(spans, func(s storage.Span) bool { return s.Contains(v.Key) }) {
			v.Key, v.Value = slices.Clone(v.Key), slices.Clone(v.Value)
			keys[string(v.Key)] = v
		}
		return nil
	})
}

// view is the part of a database that some requests read.
type view struct {
	keys   map[string]mvcc.Version
	leased func(id int64) bool
}

func (v view) in(key, end []byte) (found []mvcc.Version) {
	span := spanOf(key, end)
	for _, kv := range v.keys {
		if span.Contains(kv.Key) {
			found = append(found, kv)
		}
	}
	return found
}

// changedBy reports whether one of ops may change a key.
func (v view) changedBy(ops []*pb.RequestOp) bool {
	return slices.ContainsFunc(ops, func(op *pb.RequestOp) bool {
		switch r := op.GetRequest().(type) {
		case *pb.RequestOp_RequestRange:
			return false
		case *pb.RequestOp_RequestPut:
			return r.RequestPut.GetLease() == 0 || v.leased(r.RequestPut.GetLease())
		case *pb.RequestOp_RequestDeleteRange:
			return len(v.in(r.RequestDeleteRange.GetKey(), r.RequestDeleteRange.GetRangeEnd())) > 0
		case *pb.RequestOp_RequestTxn:
			if slices.ContainsFunc(r.RequestTxn.GetCompare(), v.fails) {
				return v.changedBy(r.RequestTxn.GetFailure())
			}
			return v.changedBy(r.RequestTxn.GetSuccess())
		}
		return true
	})
}

// fails reports whether a comparison is false. A missing key has no value, and all its numeric
// fields are zero.
func (v view) fails(c *pb.Compare) bool {
	found := v.in(c.Key, c.RangeEnd)
	if len(found) == 0 {
		if c.Target == pb.Compare_VALUE {
			return true
		}
		found = []mvcc.Version{{}}
	}
	return slices.ContainsFunc(found, func(kv mvcc.Version) bool {
		order := 0
		switch c.Target {
		case pb.Compare_VALUE:
			order = bytes.Compare(kv.Value, c.GetValue())
		case pb.Compare_VERSION:
			order = cmp.Compare(kv.Version, c.GetVersion())
		case pb.Compare_CREATE:
			order = cmp.Compare(kv.CreateRevision, c.GetCreateRevision())
		case pb.Compare_MOD:
			order = cmp.Compare(kv.ModRevision, c.GetModRevision())
		case pb.Compare_LEASE:
			order = cmp.Compare(kv.Lease, c.GetLease())
		}
		switch c.Result {
		case pb.Compare_EQUAL:
			return order != 0
		case pb.Compare_NOT_EQUAL:
			return order == 0
		case pb.Compare_GREATER:
			return order <= 0
		case pb.Compare_LESS:
			return order >= 0
		}
		return false
	})
}
