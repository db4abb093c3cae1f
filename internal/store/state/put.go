package state

import (
	"bytes"
	"encoding/binary"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const kindPut requestKind = 1

// Put writes one key.
type Put struct {
	Space       mvcc.SpaceID
	Key, Value  []byte
	Lease       int64
	PrevKV      bool // return the previous version
	IgnoreValue bool // keep the current value; the key must exist
	IgnoreLease bool // keep the current lease; the key must exist
}

// PutResult is the result of Put.
type PutResult struct {
	Revision int64
	Prev     *mvcc.KV
}

func (*Put) kind() requestKind     { return kindPut }
func (*Put) level() uint32         { return FirstLevel }
func (*Put) name() string          { return "put" }
func (p *Put) space() mvcc.SpaceID { return p.Space }

func (p *Put) size() int { return 32 + len(p.Key) + len(p.Value) }

func (p *Put) encode(b []byte) ([]byte, error) { return p.encodeOp(append(b, byte(p.Space))), nil }

func (p *Put) decode(d *decoder) Request {
	p.Space = mvcc.SpaceID(d.Byte())
	p.decodeOp(d)
	return p
}

const (
	putPrevKV = 1 << iota
	putIgnoreValue
	putIgnoreLease
	putLease
	putFlags = putPrevKV | putIgnoreValue | putIgnoreLease | putLease
)

// encodeOp encodes everything except the space, which operations in a transaction do not have.
func (p *Put) encodeOp(b []byte) []byte {
	b = append(b, wire.Flag(p.PrevKV, putPrevKV)|wire.Flag(p.IgnoreValue, putIgnoreValue)|wire.Flag(p.IgnoreLease, putIgnoreLease)|
		wire.Flag(p.Lease != 0, putLease))
	b = wire.AppendBytes(wire.AppendBytes(b, p.Key), p.Value)
	if p.Lease != 0 {
		b = binary.AppendVarint(b, p.Lease)
	}
	return b
}

func (p *Put) decodeOp(d *decoder) {
	flags := d.Flags(putFlags)
	p.PrevKV, p.IgnoreValue, p.IgnoreLease = flags&putPrevKV != 0, flags&putIgnoreValue != 0, flags&putIgnoreLease != 0
	p.Key, p.Value = d.Bytes(), d.Bytes()
	if flags&putLease != 0 {
		if p.Lease = d.Varint(); p.Lease == 0 {
			d.Fail()
		}
	}
}

// ErrSecretsRefused is returned for a write of a replicated secret in a cluster whose peers do not
// authenticate each other.
var ErrSecretsRefused = fault.New(fault.Denied, "cluster without authenticated peers keeps no replicated secrets")

func (p *Put) authorize(a authorizer, who policy.Principal) (*fault.Error, error) {
	return a.put(&who, p.Space, p)
}

func (a *authorizer) put(who *policy.Principal, space mvcc.SpaceID, p *Put) (*fault.Error, error) {
	if f := a.key(who, space, p.Key, policy.Write); f != nil {
		return f, nil
	}
	if space == mvcc.SpaceCA && !a.secure && bytes.HasPrefix(p.Key, []byte(secretPrefix)) {
		return ErrSecretsRefused, nil
	}
	if p.Lease != 0 && space == mvcc.SpaceEtcd {
		// Attaching a key to a lease, like revoking the lease, requires write permission on all
		// keys attached to the lease.
		if f, err := a.attached(who, p.Lease, policy.Write); f != nil || err != nil {
			return f, err
		}
	}
	if p.PrevKV {
		return a.key(who, space, p.Key, policy.Read), nil
	}
	return nil, nil
}

func (p *Put) validate() *fault.Error {
	if f := checkSpace(p.Space); f != nil {
		return f
	}
	return p.validateOp()
}

// validateOp validates everything except the space, which operations in a transaction do not have.
func (p *Put) validateOp() *fault.Error {
	switch {
	case len(p.Key) == 0:
		return ErrEmptyKey
	case p.IgnoreValue && len(p.Value) != 0:
		return ErrValueProvided
	case p.IgnoreLease && p.Lease != 0:
		return ErrLeaseProvided
	}
	return nil
}

// kvOverhead is etcd's estimate of the size of a version, excluding its key and value.
const kvOverhead = 256

func (p *Put) cost() int64 { return kvOverhead + int64(len(p.Key)) + int64(len(p.Value)) }

func (p *Put) apply(a *application) (any, *fault.Error, error) {
	w := a.writer(p.Space)
	if f, err := checkLease(w, p.Space, p.Lease); f != nil || err != nil {
		return nil, f, err
	}
	w.Begin()
	prev, err := w.Put(p.Key, p.Value, putOptions(p))
	revision := w.End()
	if err != nil {
		f, err := refusal(err)
		return nil, f, err
	}
	a.wrote(p.Space, p.Key)
	result := a.putResult()
	result.Revision, result.Prev = revision, prev
	return result, nil, nil
}

// putResult returns the next preallocated result, which reduces allocations for a batch of puts.
func (a *application) putResult() *PutResult {
	if len(a.puts) == 0 {
		a.puts = make([]PutResult, min(max(a.remaining, 1), 128))
	}
	r := &a.puts[0]
	a.puts = a.puts[1:]
	return r
}

func putOptions(p *Put) mvcc.PutOptions {
	return mvcc.PutOptions{Lease: p.Lease, PrevKV: p.PrevKV, IgnoreValue: p.IgnoreValue, IgnoreLease: p.IgnoreLease}
}

// checkLease rejects a lease that does not exist. Only SpaceEtcd has leases.
func checkLease(w *mvcc.Writer, space mvcc.SpaceID, id int64) (*fault.Error, error) {
	if id == 0 {
		return nil, nil
	}
	if space != mvcc.SpaceEtcd {
		return mvcc.ErrLeaseNotFound, nil
	}
	_, ok, err := w.Lease(id)
	if err != nil {
		return nil, err
	}
	if !ok {
		return mvcc.ErrLeaseNotFound, nil
	}
	return nil, nil
}
