package state

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/storage"
)

// ErrDecode is returned for data that is not a valid command, or whose version this build does not
// support.
var ErrDecode = errors.New("malformed command")

// Batch is the decoded form of a batch. Its byte slices alias the entry.
type Batch struct {
	Proposal   Proposal
	Time       int64              // Unix milliseconds; 0 if never stamped
	Principals []policy.Principal // without duplicates
	Calls      []BatchCall
}

// BatchCall is a request together with the index of its principal in Batch.Principals.
type BatchCall struct {
	Who     int
	Request Request
}

// DecodeBatch decodes the output of EncodeBatch. Only the canonical encoding is accepted, so
// encoding the result reproduces the input. Allocations are bounded by a small multiple of
// len(data).
func DecodeBatch(data []byte) (Batch, error) {
	if len(data) < timeEnd {
		return Batch{}, fmt.Errorf("%w: invalid batch size of %d bytes", ErrDecode, len(data))
	}
	if data[0] != batchVersion {
		return Batch{}, fmt.Errorf("%w: unsupported batch version %d", ErrDecode, data[0])
	}
	d := decoder{B: data[timeEnd:]}
	batch := Batch{Time: int64(binary.BigEndian.Uint64(data[timeOffset:timeEnd])), Proposal: d.proposal()}
	const smallestPrincipal, smallestCall = 8, 3
	principals := d.Count(smallestPrincipal)
	batch.Principals = make([]policy.Principal, principals)
	for i := range batch.Principals {
		batch.Principals[i] = d.principal()
	}
	if !distinct(batch.Principals) {
		return Batch{}, fmt.Errorf("%w: duplicate principal", ErrDecode)
	}
	calls := d.Count(smallestCall)
	batch.Calls = make([]BatchCall, calls)
	next := uint64(0) // principals appear in the order of their first call
	for i := range batch.Calls {
		who := d.Uvarint()
		if d.Bad || who > next || who >= uint64(principals) {
			return Batch{}, fmt.Errorf("%w: invalid principal in request %d", ErrDecode, i)
		}
		next = max(next, who+1)
		d.remaining = calls - i
		batch.Calls[i] = BatchCall{Who: int(who), Request: d.request()}
		if d.Bad {
			return Batch{}, fmt.Errorf("%w: request %d", ErrDecode, i)
		}
	}
	if !d.Done() || next != uint64(principals) {
		return Batch{}, fmt.Errorf("%w: invalid batch of %d requests with %d trailing bytes", ErrDecode, calls, len(d.B))
	}
	return batch, nil
}

func distinct(table []policy.Principal) bool {
	if len(table) <= linearSearchPrincipals {
		for i := range table {
			if slices.Contains(table[:i], table[i]) {
				return false
			}
		}
		return true
	}
	seen := make(map[policy.Principal]struct{}, len(table))
	for i := range table {
		seen[table[i]] = struct{}{}
	}
	return len(seen) == len(table)
}

// decoder reads the formats that this package writes.
type decoder struct {
	wire.Reader
	remaining int   // requests left in the batch, including the current request
	puts      []Put // allocated in bulk to reduce allocations for a batch of puts
}

func (d *decoder) proposal() Proposal {
	p := Proposal{Member: d.Fixed64(), Boot: d.Fixed64(), Seq: d.Uvarint()}
	if p.Member == 0 || p.Seq == 0 {
		d.Fail()
		return Proposal{}
	}
	return p
}

func (d *decoder) principal() policy.Principal {
	if d.Bad {
		return policy.Principal{}
	}
	p, rest, err := policy.DecodePrincipal(d.B)
	if err != nil {
		d.Fail()
		return policy.Principal{}
	}
	d.B = rest
	return p
}

func (d *decoder) span() storage.Span {
	head := d.Uvarint()
	n := head >> 2
	switch head & 3 {
	case spanOpen:
		return storage.Span{Start: nonNil(d.Take(n))}
	case spanSingle:
		both := d.Take(n + 1)
		if d.Bad || both[n] != 0 {
			d.Fail()
			return storage.Span{}
		}
		return storage.Span{Start: both[:n:n], End: both}
	case spanBounded:
		s := storage.Span{Start: nonNil(d.Take(n)), End: nonNil(d.Take(d.Uvarint()))}
		if s.SingleKey() {
			d.Fail()
		}
		return s
	default:
		d.Fail()
		return storage.Span{}
	}
}

func nonNil(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}

// request decodes one request. Every command type has a case here.
func (d *decoder) request() Request {
	switch requestKind(d.Byte()) {
	case kindPut:
		return d.nextPut().decode(d)
	case kindDelete:
		return new(Delete).decode(d)
	case kindTxn:
		return new(Txn).decode(d)
	case kindCompact:
		return new(Compact).decode(d)
	case kindLeaseGrant:
		return new(LeaseGrant).decode(d)
	case kindLeaseRevoke:
		return new(LeaseRevoke).decode(d)
	case kindLeaseCheckpoint:
		return new(LeaseCheckpoint).decode(d)
	case kindAuthChange:
		return new(AuthChange).decode(d)
	case kindAlarmChange:
		return new(AlarmChange).decode(d)
	case kindMemberPublish:
		return new(MemberPublish).decode(d)
	case kindRaiseLevel:
		return new(RaiseLevel).decode(d)
	case kindConsulTxn:
		return new(ConsulTxn).decode(d)
	case kindEncrypted:
		return new(Encrypted).decode(d)
	case kindMemberProgress:
		return new(MemberProgress).decode(d)
	case kindLogin:
		return new(Login).decode(d)
	case kindConsulRestore:
		return new(ConsulRestore).decode(d)
	case kindSetReadOnly:
		return new(SetReadOnly).decode(d)
	case kindAccessChange:
		return new(AccessChange).decode(d)
	case kindConsulRestoreACLs:
		return new(ConsulRestore).decodeWithACLs(d)
	case kindAdvanceRevisions:
		return new(AdvanceRevisions).decode(d)
	case kindGuardedCompact:
		return (&Compact{Guarded: true}).decode(d)
	default:
		d.Fail()
		return nil
	}
}

// nextPut returns the next preallocated Put.
func (d *decoder) nextPut() *Put {
	if len(d.puts) == 0 {
		d.puts = make([]Put, min(d.remaining, 128))
	}
	p := &d.puts[0]
	d.puts = d.puts[1:]
	return p
}
