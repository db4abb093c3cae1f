package loadgen

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"holdfast.dev/holdfast/internal/base/ordered"
)

// maxKeys is the maximum number of keys.
const maxKeys = 1_000_000_000

// minValue is the minimum value size. The watch workload stores the scheduled time of each write at
// the start of its value.
const minValue = 16

// digits is the number of digits in a key's numeric suffix.
const digits = 10

// keySpace generates the keys of one workload. A key consists of the prefix, the workload name, a
// slash and ten digits.
type keySpace struct{ prefix string }

func (s *session) prefix() string { return s.Prefix + s.Load + "/" }

func (s *session) keySpace() keySpace { return keySpace{s.prefix()} }

// key returns key n.
func (k keySpace) key(n int) []byte {
	b := append([]byte(k.prefix), "0000000000"...)
	setKey(b, n)
	return b
}

// setKey writes n into the last digits of key.
func setKey(key []byte, n int) {
	for i := len(key) - 1; i >= len(key)-digits; i-- {
		key[i] = byte('0' + n%10)
		n /= 10
	}
}

// end returns the range end for the prefix.
func (k keySpace) end() []byte { return prefixEnd([]byte(k.prefix)) }

func prefixEnd(prefix []byte) []byte {
	if end := ordered.PrefixEnd(prefix); end != nil {
		return end
	}
	return []byte{0}
}

// random returns the random source for one client's keys and values.
func (s *session) random(client int) *rand.Rand {
	return rand.New(rand.NewPCG(s.Seed, uint64(client)))
}

// fill fills b with random bytes, because compressible values would favour servers that compress.
func fill(b []byte, r *rand.Rand) {
	for len(b) >= 8 {
		v := r.Uint64()
		_ = b[7]
		b[0], b[1], b[2], b[3], b[4], b[5], b[6], b[7] = byte(v), byte(v>>8), byte(v>>16), byte(v>>24), byte(v>>32), byte(v>>40), byte(v>>48), byte(v>>56)
		b = b[8:]
	}
	for i := range b {
		b[i] = byte(r.Uint32())
	}
}

func (s *session) conn(i int) *grpc.ClientConn { return s.conns[i%len(s.conns)] }

// preparers is the number of concurrent requests used to write the initial keys.
const preparers = 8

// eachBatch splits [0, n) into batches, calls do for several batches concurrently, and returns the
// first error.
func eachBatch(ctx context.Context, n, batch int, do func(ctx context.Context, from, to int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var next atomic.Int64
	var wg sync.WaitGroup
	for range preparers {
		wg.Go(func() {
			for ctx.Err() == nil {
				from := int(next.Add(1)-1) * batch
				if from >= n {
					return
				}
				if err := do(ctx, from, min(from+batch, n)); err != nil {
					cancel(err)
				}
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// writeKeys writes keys [0, n) in batched transactions.
func (s *session) writeKeys(ctx context.Context, n int) (string, error) {
	k := s.keySpace()
	const ops, bytes = 100, 512 << 10 // etcd's default limits are 128 operations and 1.5 MiB
	batch := min(ops, max(1, bytes/(s.ValueSize+len(k.prefix)+digits)))
	err := eachBatch(ctx, n, batch, func(ctx context.Context, from, to int) error {
		r := s.random(-1 - from)
		txn := &pb.TxnRequest{}
		for i := from; i < to; i++ {
			value := make([]byte, s.ValueSize)
			fill(value, r)
			txn.Success = append(txn.Success, putOp(k.key(i), value, 0))
		}
		ctx, cancel := context.WithTimeout(ctx, max(s.Timeout, firstResponseTimeout))
		defer cancel()
		return s.conn(from/batch).Invoke(ctx, pb.KV_Txn_FullMethodName, txn, &pb.TxnResponse{}, s.call...)
	})
	return fmt.Sprintf("%d keys with %d-byte values under %q", n, s.ValueSize, k.prefix), err
}

func putOp(key, value []byte, lease int64) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value, Lease: lease}}}
}

func getOp(key []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}
}

// ownRange returns the range of the workload's keys, all of which have a digit after the prefix.
func (s *session) ownRange() (key, end []byte) {
	return []byte(s.prefix() + "0"), prefixEnd([]byte(s.prefix() + "9"))
}

// ownKey matches what follows the prefix: an optional group, and a number below maxKeys.
var ownKey = regexp.MustCompile(`^(0\d{7}/)?0\d{9}$`)

// refuseForeignKeys returns an error if removeKeys would delete a key that no benchmark has written.
// Its result is the revision at which the check began, or 0 if no check is needed.
func (s *session) refuseForeignKeys(ctx context.Context) (revision int64, _ error) {
	if s.Keep || !s.SharedPrefix {
		return 0, nil
	}
	req := &pb.RangeRequest{KeysOnly: true, Limit: 10_000}
	req.Key, req.RangeEnd = s.ownRange()
	for {
		page := new(pb.RangeResponse)
		ctx, cancel := context.WithTimeout(ctx, max(s.Timeout, firstResponseTimeout))
		err := s.conn(0).Invoke(ctx, pb.KV_Range_FullMethodName, req, page, s.call...)
		cancel()
		if err != nil {
			return 0, fmt.Errorf("checking for other clients' keys under %q (--keep skips this check): %w", s.prefix(), err)
		}
		revision = cmp.Or(revision, page.GetHeader().GetRevision())
		for _, kv := range page.Kvs {
			if rest, ok := strings.CutPrefix(string(kv.Key), s.prefix()); ok && !ownKey.MatchString(rest) {
				return 0, fmt.Errorf("the benchmark would delete the key %q, which it has not written; choose another --prefix", kv.Key)
			}
			req.Key = append(kv.Key, 0)
		}
		if !page.More || len(page.Kvs) == 0 {
			return revision, nil
		}
	}
}

// removeKeys deletes the workload's keys, unless Options.Keep is set.
func (s *session) removeKeys(ctx context.Context) error {
	if s.Keep {
		return nil
	}
	req := new(pb.DeleteRangeRequest)
	req.Key, req.RangeEnd = s.ownRange()
	if !s.SharedPrefix {
		return s.conn(0).Invoke(ctx, pb.KV_DeleteRange_FullMethodName, req, &pb.DeleteRangeResponse{}, s.call...)
	}
	for range 3 { // the workload's own canceled writes may still arrive
		checked, err := s.refuseForeignKeys(ctx)
		if err != nil {
			return err
		}
		unchanged := &pb.Compare{Key: req.Key, RangeEnd: req.RangeEnd, Target: pb.Compare_MOD, Result: pb.Compare_LESS, TargetUnion: &pb.Compare_ModRevision{ModRevision: checked + 1}}
		txn := &pb.TxnRequest{Compare: []*pb.Compare{unchanged}, Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: req}}}}
		resp := new(pb.TxnResponse)
		if err := s.conn(0).Invoke(ctx, pb.KV_Txn_FullMethodName, txn, resp, s.call...); err != nil || resp.Succeeded {
			return err
		}
	}
	return fmt.Errorf("another client is writing under %q", s.prefix())
}

func selfPID() int { return os.Getpid() }
