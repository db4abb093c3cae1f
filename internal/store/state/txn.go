package state

import (
	"encoding/binary"
	"fmt"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const kindTxn requestKind = 3

const maxDepth = 1000 // maximum nesting depth of transactions

// Txn is an etcd transaction. If every Compare is true, Success runs; otherwise Failure runs. A
// transaction creates at most one revision.
type Txn struct {
	Space            mvcc.SpaceID
	Compare          []Compare
	Success, Failure []Op
}

// Op is one operation of a Txn. Exactly one field is set. Nested operations use the Space of the
// outermost Txn.
type Op struct {
	Range  *mvcc.Query
	Put    *Put
	Delete *Delete
	Txn    *Txn
}

// CompareTarget is the field that a Compare reads.
type CompareTarget uint8

const (
	CompareVersion CompareTarget = iota
	CompareCreate
	CompareMod
	CompareValue
	CompareLease
)

// CompareResult is the relation that must hold.
type CompareResult uint8

const (
	CompareEqual CompareResult = iota
	CompareGreater
	CompareLess
	CompareNotEqual
)

// Compare is true if every key in Span satisfies the relation. If Span contains no keys, a zero KV
// is compared instead, except that a value comparison is always false.
type Compare struct {
	Span   storage.Span
	Target CompareTarget
	Result CompareResult
	Number int64  // operand for version, create, mod and lease comparisons
	Value  []byte // operand for value comparisons
}

// TxnResult is the result of Txn.
type TxnResult struct {
	Revision  int64
	Succeeded bool
	Results   []OpResult
}

// OpResult is the result of one Op. The field that corresponds to the Op is set.
type OpResult struct {
	Range  *mvcc.Page
	Put    *PutResult
	Delete *DeleteResult
	Txn    *TxnResult
}

// ReadOnly reports whether no branch of t can write. As in etcd, a transaction that contains a
// nested transaction counts as a write.
func (t *Txn) ReadOnly() bool {
	for _, ops := range [...][]Op{t.Success, t.Failure} {
		for i := range ops {
			if ops[i].Range == nil {
				return false
			}
		}
	}
	return true
}

func (*Txn) kind() requestKind     { return kindTxn }
func (*Txn) level() uint32         { return FirstLevel }
func (*Txn) name() string          { return "txn" }
func (t *Txn) space() mvcc.SpaceID { return t.Space }

func (t *Txn) size() int { return t.sizeAt(0) }

func (t *Txn) sizeAt(depth int) int {
	n := 32
	for i := range t.Compare {
		n += 32 + spanSize(t.Compare[i].Span) + len(t.Compare[i].Value)
	}
	for _, ops := range [...][]Op{t.Success, t.Failure} {
		for i := range ops {
			switch op := &ops[i]; {
			case op.Range != nil:
				n += 96 + spanSize(op.Range.Span)
			case op.Put != nil:
				n += op.Put.size()
			case op.Delete != nil:
				n += op.Delete.size()
			case op.Txn != nil && depth < maxDepth:
				n += op.Txn.sizeAt(depth + 1)
			default:
				n++
			}
		}
	}
	return n
}

func (t *Txn) encode(b []byte) ([]byte, error) { return t.encodeOp(append(b, byte(t.Space)), 0) }

func (t *Txn) decode(d *decoder) Request {
	t.Space = mvcc.SpaceID(d.Byte())
	t.decodeOp(d, 0)
	return t
}

// Type numbers of the operations in a transaction.
const (
	opNone = iota
	opRange
	opPut
	opDelete
	opTxn
)

// encodeOp encodes everything except the space, which nested transactions do not have.
func (t *Txn) encodeOp(b []byte, depth int) ([]byte, error) {
	if depth >= maxDepth {
		return nil, fmt.Errorf("%w: transaction is nested too deeply", ErrEncode)
	}
	b = binary.AppendUvarint(b, uint64(len(t.Compare)))
	for i := range t.Compare {
		c := &t.Compare[i]
		b = appendSpan(append(b, byte(c.Target), byte(c.Result)), c.Span)
		if c.Target == CompareValue {
			b = wire.AppendBytes(b, c.Value)
		} else {
			b = binary.AppendVarint(b, c.Number)
		}
	}
	var err error
	for _, ops := range [...][]Op{t.Success, t.Failure} {
		b = binary.AppendUvarint(b, uint64(len(ops)))
		for i := range ops {
			if b, err = ops[i].encode(b, depth); err != nil {
				return nil, err
			}
		}
	}
	return b, nil
}

func (t *Txn) decodeOp(d *decoder, depth int) {
	if depth >= maxDepth {
		d.Fail()
		return
	}
	const smallestCompare = 5
	if n := d.Count(smallestCompare); n > 0 {
		t.Compare = make([]Compare, n)
		for i := range t.Compare {
			t.Compare[i].decode(d)
		}
	}
	t.Success = d.ops(t.Space, depth)
	t.Failure = d.ops(t.Space, depth)
}

func (c *Compare) decode(d *decoder) {
	c.Target, c.Result = CompareTarget(d.Byte()), CompareResult(d.Byte())
	c.Span = d.span()
	if c.Target == CompareValue {
		c.Value = d.Bytes()
	} else {
		c.Number = d.Varint()
	}
}

func (op *Op) encode(b []byte, depth int) ([]byte, error) {
	if op.fields() > 1 {
		return nil, fmt.Errorf("%w: operation has more than one field set", ErrEncode)
	}
	switch {
	case op.Range != nil:
		return appendQuery(append(b, opRange), op.Range), nil
	case op.Put != nil:
		return op.Put.encodeOp(append(b, opPut)), nil
	case op.Delete != nil:
		return op.Delete.encodeOp(append(b, opDelete)), nil
	case op.Txn != nil:
		return op.Txn.encodeOp(append(b, opTxn), depth+1)
	default:
		return append(b, opNone), nil
	}
}

func (d *decoder) ops(space mvcc.SpaceID, depth int) []Op {
	n := d.Count(1)
	if n == 0 {
		return nil
	}
	// An operation can take as little as one byte in the log but takes 32 bytes in memory. Grow the
	// slice as operations are decoded, so that a small input cannot cause a large allocation.
	ops := make([]Op, 0, min(n, 16))
	for range n {
		if d.Bad {
			return nil
		}
		ops = append(ops, d.op(space, depth))
	}
	return ops
}

func (d *decoder) op(space mvcc.SpaceID, depth int) (op Op) {
	switch d.Byte() {
	case opNone:
	case opRange:
		op.Range = d.query()
	case opPut:
		op.Put = &Put{Space: space}
		op.Put.decodeOp(d)
	case opDelete:
		op.Delete = &Delete{Space: space}
		op.Delete.decodeOp(d)
	case opTxn:
		op.Txn = &Txn{Space: space}
		op.Txn.decodeOp(d, depth+1)
	default:
		d.Fail()
	}
	return op
}

// fields counts the fields that are set.
func (op *Op) fields() int {
	n := 0
	for _, set := range [...]bool{op.Range != nil, op.Put != nil, op.Delete != nil, op.Txn != nil} {
		if set {
			n++
		}
	}
	return n
}

func (t *Txn) authorize(a authorizer, who policy.Principal) (*fault.Error, error) {
	return a.txn(&who, t.Space, t)
}

func (a *authorizer) txn(who *policy.Principal, space mvcc.SpaceID, t *Txn) (*fault.Error, error) {
	for i := range t.Compare {
		if f := a.keys(who, space, t.Compare[i].Span, policy.Read); f != nil {
			return f, nil
		}
	}
	for _, ops := range [...][]Op{t.Success, t.Failure} {
		for i := range ops {
			if f, err := a.op(who, space, &ops[i]); f != nil || err != nil {
				return f, err
			}
		}
	}
	if len(t.Compare) == 0 && len(t.Success) == 0 && len(t.Failure) == 0 {
		return a.empty(who, space), nil
	}
	return nil, nil
}

// empty authorizes a transaction without operations, whose result still reveals the revision.
func (a *authorizer) empty(who *policy.Principal, space mvcc.SpaceID) *fault.Error {
	if space == mvcc.SpaceEtcd {
		return a.control(who, policy.StatusRead)
	}
	return a.internal(who)
}

func (a *authorizer) op(who *policy.Principal, space mvcc.SpaceID, op *Op) (*fault.Error, error) {
	// Check every field that is set, even though Validate rejects more than one, so that security
	// does not depend on the order of the checks.
	if op.Range != nil {
		if f := a.keys(who, space, op.Range.Span, policy.Read); f != nil {
			return f, nil
		}
	}
	if op.Put != nil {
		if f, err := a.put(who, space, op.Put); f != nil || err != nil {
			return f, err
		}
	}
	if op.Delete != nil {
		if f := a.delete(who, space, op.Delete); f != nil {
			return f, nil
		}
	}
	if op.Txn != nil {
		return a.txn(who, space, op.Txn)
	}
	return nil, nil
}

func (t *Txn) validate() *fault.Error {
	if f := checkSpace(t.Space); f != nil {
		return f
	}
	if f := t.validateOp(0); f != nil {
		return f
	}
	return checkOverlaps(t)
}

func (t *Txn) validateOp(depth int) *fault.Error {
	if depth >= maxDepth {
		return ErrTooManyOps
	}
	for i := range t.Compare {
		c := &t.Compare[i]
		if f := checkSpan(c.Span); f != nil {
			return f
		}
		if c.Target > CompareLease || c.Result > CompareNotEqual {
			return ErrMalformed
		}
	}
	for _, ops := range [...][]Op{t.Success, t.Failure} {
		for i := range ops {
			if f := ops[i].validate(depth); f != nil {
				return f
			}
		}
	}
	return nil
}

func (op *Op) validate(depth int) *fault.Error {
	if op.fields() > 1 {
		return ErrMalformed
	}
	switch {
	case op.Range != nil:
		return checkQuery(op.Range)
	case op.Put != nil:
		return op.Put.validateOp()
	case op.Delete != nil:
		return checkSpan(op.Delete.Span)
	case op.Txn != nil:
		return op.Txn.validateOp(depth + 1)
	default:
		return ErrKeyNotFound
	}
}

// CheckOps returns ErrTooManyOps if t has more than limit operations. As in etcd, the longest of
// the three lists counts at each level, and nested transactions get the remainder of the limit.
func CheckOps(t *Txn, limit int) error {
	longest := max(len(t.Compare), len(t.Success), len(t.Failure))
	if longest > limit {
		return ErrTooManyOps
	}
	for _, ops := range [...][]Op{t.Success, t.Failure} {
		for i := range ops {
			if ops[i].Txn == nil {
				continue
			}
			if err := CheckOps(ops[i].Txn, limit-longest); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *Txn) cost() int64 { return max(opsCost(t.Success), opsCost(t.Failure)) }

func opsCost(ops []Op) int64 {
	sum := int64(0)
	for i := range ops {
		if p := ops[i].Put; p != nil {
			sum += p.cost()
		} else if t := ops[i].Txn; t != nil {
			sum += t.cost()
		}
	}
	return sum
}

// apply selects the branches based on the state before the transaction, validates all selected
// operations, and then runs the operations. After the first write, only storage errors can occur.
func (t *Txn) apply(a *application) (any, *fault.Error, error) {
	w := a.writer(t.Space)
	path, err := choose(w, t, nil)
	if err != nil {
		return nil, nil, err
	}
	return a.applyPath(w, t, path)
}
