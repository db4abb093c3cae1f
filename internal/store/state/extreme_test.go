package state

import (
	"fmt"
	"math"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// extremeRequests has every kind of request, so written that each of its fields matters.
func extremeRequests(t *testing.T) []Request {
	all := storage.Span{Start: []byte("a")}
	list := []Request{
		&Txn{Space: mvcc.SpaceEtcd, Success: []Op{{Put: etcdPut("c", "3")}, {Range: &mvcc.Query{Span: all, Limit: 1}}}},
		&Txn{Space: mvcc.SpaceEtcd, Success: []Op{
			{Delete: &Delete{Space: mvcc.SpaceEtcd, Span: storage.KeySpan([]byte("b")), PrevKV: true}}, {Range: &mvcc.Query{Span: all, Limit: 2, Order: mvcc.SortDescend}},
		}},
		&Txn{Space: mvcc.SpaceEtcd, Compare: []Compare{{Span: all, Target: CompareVersion, Result: CompareGreater}}, Success: []Op{{Range: &mvcc.Query{Span: all, Limit: 1}}}},
		&Compact{Space: mvcc.SpaceEtcd, Revision: 3},
		&LeaseRevoke{IDs: []int64{1}},
		&LeaseCheckpoint{Remaining: map[int64]int64{1: 2}},
		&Encrypted{Request: etcdPut("e", "v")},
		&Encrypted{Request: &Txn{Space: mvcc.SpaceEtcd, Success: []Op{{Put: etcdPut("e", "v")}, {Range: &mvcc.Query{Span: all, Limit: 1}}}}},
	}
	for op := AuthEnable; op <= RoleRevoke; op++ {
		list = append(list, &AuthChange{Op: op, User: "u", Role: "r", Hash: []byte("h"), Permission: Permission{Span: all, Read: true}})
	}
	discovery, _ := sampleDiscovery(t)
	for _, c := range append(sampleCalls(), discovery...) {
		list = append(list, c.Request)
	}
	kinds := map[requestKind]bool{}
	for _, r := range list {
		kinds[r.kind()] = true
	}
	for k := kindPut; k <= kindEncrypted; k++ {
		if !kinds[k] {
			t.Errorf("no request of kind %d", k)
		}
	}
	return list
}

// TestExtremeRequests: the machine answers every request, with any values in it. A request that it cannot apply would stop every
// member, and again at each start.
func TestExtremeRequests(t *testing.T) {
	b := encryptedBench(t)
	what := ""
	defer func() {
		if r := recover(); r != nil || t.Failed() {
			t.Fatalf("%s: panic: %v", what, r)
		}
	}()
	for _, r := range extremeRequests(t) {
		call := Call{Request: r}
		fuzztest.Extremes(&call, func(path string) {
			what = fmt.Sprintf("%T%s", r, path)
			valid := Validate(call.Request) == nil
			if call.Request == nil {
				return
			}
			for _, who := range []string{"admin", "open/u@1"} {
				_ = b.machine.Authorize(principal(who), call.Request)
			}
			if t, ok := call.Request.(*Txn); ok && valid && t.ReadOnly() {
				_, _ = b.machine.ReadTxn(t, nil)
			}
			data, err := EncodeBatch(Proposal{Member: 1, Boot: 2, Seq: b.seq + 1}, []Call{{policy.NewSystem("x"), call.Request}})
			if err == nil {
				_, err = DecodeBatch(data) // as the leader does before it appends
			}
			if err != nil {
				if valid {
					t.Errorf("%s: valid, and has no form: %v", what, err)
				}
				return
			}
			entries := []Entry{b.encode(calls("sys alarm lower any 0\nsys auth-off\nsys grant 1 60\nsys put a 1 lease=1\nsys put b 2\nsys put bb 3\nsys put c 4")...)}
			b.index++
			b.apply(append(entries, Entry{Index: b.index, Term: 2, Data: data})...)
		})
	}
}

// TestExtremeBatches does the same for the other fields of a batch, and for changes of the membership.
func TestExtremeBatches(t *testing.T) {
	b := newBench(t)
	p := Proposal{Member: 1, Boot: 2, Seq: 3}
	what := ""
	defer func() {
		if r := recover(); r != nil || t.Failed() {
			t.Fatalf("%s: panic: %v", what, r)
		}
	}()
	fuzztest.Extremes(&p, func(path string) {
		for _, time := range []int64{math.MinInt64, -1, 0, math.MaxInt64} {
			what = fmt.Sprint("proposal", path, " at ", time)
			for _, seq := range []uint64{p.Seq, p.Seq - 3, p.Seq} {
				data, err := EncodeBatch(Proposal{p.Member, p.Boot, seq}, calls("sys put a 1"))
				if err != nil {
					continue // nobody can send it
				}
				StampBatch(data, time)
				b.index++
				b.apply(Entry{Index: b.index, Term: 2, Data: data})
			}
		}
	})
	for op := ConfAdd; op <= ConfPromote; op++ {
		c := sampleConf()
		c.Change.Op, c.Change.Member.ID = op, uint64(op)
		fuzztest.Extremes(&c, func(path string) {
			what = fmt.Sprintf("change %d: %s", op, path)
			b.seq++
			c.Proposal.Seq += b.seq
			data, err := EncodeConf(c)
			if err != nil {
				return
			}
			b.index++
			b.apply(Entry{Index: b.index, Term: 2, Conf: data})
		})
	}
}
