package state

import (
	"bytes"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// checkOverlaps rejects a transaction that puts the same key twice, or both puts and deletes a key.
// As in etcd, deletes may overlap, and the two branches of a transaction may use the same keys
// because only one branch runs.
func checkOverlaps(t *Txn) *fault.Error {
	if _, f := writesOf(t.Success); f != nil {
		return f
	}
	_, f := writesOf(t.Failure)
	return f
}

// writes holds the keys that a list of operations may write.
type writes struct {
	puts [][]byte // sorted, without duplicates
	dels []policy.Span
}

func writesOf(ops []Op) (writes, *fault.Error) {
	var w writes
	nested := false
	for i := range ops {
		switch op := &ops[i]; {
		case op.Delete != nil:
			// As in etcd, a delete with no upper bound is not checked, because clients may delete
			// and rewrite all keys in one transaction.
			if op.Delete.Span.End != nil {
				w.dels = append(w.dels, policy.Span(op.Delete.Span))
			}
		case op.Put != nil:
			w.puts = append(w.puts, op.Put.Key)
		case op.Txn != nil:
			nested = true
		}
	}
	if len(w.puts) > 1 {
		slices.SortFunc(w.puts, bytes.Compare)
		for i := 1; i < len(w.puts); i++ {
			if bytes.Equal(w.puts[i-1], w.puts[i]) {
				return w, ErrDuplicateKey
			}
		}
	}
	if !nested {
		return w, disjoint(w.puts, policy.NewPermissionSet(w.dels...))
	}
	return w.withNested(ops)
}

// withNested adds the keys that the nested transactions in ops may write. As in etcd, the puts of a
// nested transaction are checked against the deletes at this level and in the preceding
// transactions.
func (w writes) withNested(ops []Op) (writes, *fault.Error) {
	own := w.puts
	earlier := []policy.PermissionSet{policy.NewPermissionSet(w.dels...)}
	var puts map[string]struct{}
	for i := range ops {
		t := ops[i].Txn
		if t == nil {
			continue
		}
		then, f := writesOf(t.Success)
		if f != nil {
			return w, f
		}
		otherwise, f := writesOf(t.Failure)
		if f != nil {
			return w, f
		}
		both := slices.Concat(then.puts, otherwise.puts)
		for _, key := range both {
			if _, ok := puts[string(key)]; ok {
				return w, ErrDuplicateKey
			}
		}
		for _, set := range earlier {
			if f := disjoint(both, set); f != nil {
				return w, f
			}
		}
		if puts == nil {
			puts = make(map[string]struct{}, len(both))
		}
		for _, key := range both {
			puts[string(key)] = struct{}{}
		}
		dels := slices.Concat(then.dels, otherwise.dels)
		if len(dels) > 0 {
			earlier = append(earlier, policy.NewPermissionSet(dels...))
			w.dels = append(w.dels, dels...)
		}
		w.puts = append(w.puts, both...)
	}
	for _, key := range own {
		if _, ok := puts[string(key)]; ok {
			return w, ErrDuplicateKey
		}
	}
	all := policy.NewPermissionSet(w.dels...)
	if f := disjoint(own, all); f != nil {
		return w, f
	}
	slices.SortFunc(w.puts, bytes.Compare)
	w.puts = slices.CompactFunc(w.puts, bytes.Equal)
	w.dels = all.Spans()
	return w, nil
}

func disjoint(puts [][]byte, dels policy.PermissionSet) *fault.Error {
	for _, key := range puts {
		if dels.ContainsKey(key) {
			return ErrDuplicateKey
		}
	}
	return nil
}
