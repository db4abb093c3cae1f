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

// The command format is described in docs/formats/command.md.
const (
	batchVersion = 1
	timeOffset   = 1 // bytes [1:9] of a batch hold the leader's time
	timeEnd      = timeOffset + 8

	linearSearchPrincipals = 8 // maximum table size for which a linear search is used
)

// ErrEncode is returned for input that cannot be encoded: a nil request, an operation with more
// than one field set, a transaction that is nested too deeply, or a proposal without a member or
// sequence number. Validate rejects every request that cannot be encoded.
var ErrEncode = errors.New("cannot encode request")

// EncodeBatch encodes calls for the log. Bytes [1:9] are zero until StampBatch sets them.
func EncodeBatch(p Proposal, calls []Call) ([]byte, error) {
	return EncodeBatchInto(func(size int) []byte { return make([]byte, 0, size) }, p, calls)
}

// EncodeBatchInto is like EncodeBatch, but appends to the empty slice that buffer returns for the
// estimated size.
func EncodeBatchInto(buffer func(size int) []byte, p Proposal, calls []Call) ([]byte, error) {
	if p.Member == 0 || p.Seq == 0 {
		return nil, fmt.Errorf("%w: proposal has no member ID or sequence number", ErrEncode)
	}
	size := 64
	for i := range calls {
		size += Size(calls[i].Request)
	}
	table, index := principalTable(calls)
	size += 160 * len(table)

	b := binary.BigEndian.AppendUint64(append(buffer(size), batchVersion), 0)
	b = appendProposal(b, p)
	b = binary.AppendUvarint(b, uint64(len(table)))
	for _, who := range table {
		b = who.AppendBinary(b)
	}
	b = binary.AppendUvarint(b, uint64(len(calls)))
	var err error
	for i := range calls {
		at := uint64(0)
		if index != nil {
			at = uint64(index[i])
		}
		b = binary.AppendUvarint(b, at)
		if b, err = appendRequest(b, calls[i].Request); err != nil {
			return nil, err
		}
	}
	return b, nil
}

// principalTable returns the distinct principals of calls in order of appearance. If there are
// several principals, principalTable also returns the index of each call's principal.
func principalTable(calls []Call) ([]policy.Principal, []uint32) {
	if len(calls) == 0 {
		return nil, nil
	}
	table := []policy.Principal{calls[0].Who.WithoutSecret()}
	var index []uint32
	var seen map[policy.Principal]uint32
	last := uint32(0)
	for i := range calls {
		if calls[i].Who != table[last] {
			who := calls[i].Who.WithoutSecret() // principals that have the same encoding must be equal
			at, ok := findPrincipal(table, seen, who)
			if !ok {
				at = uint32(len(table))
				table = append(table, who)
				if len(table) > linearSearchPrincipals && seen == nil {
					seen = make(map[policy.Principal]uint32, 2*len(table))
					for j, p := range table {
						seen[p] = uint32(j)
					}
				} else if seen != nil {
					seen[who] = at
				}
			}
			if last = at; index == nil && at != 0 {
				index = make([]uint32, len(calls))
			}
		}
		if index != nil {
			index[i] = last
		}
	}
	return table, index
}

func findPrincipal(table []policy.Principal, seen map[policy.Principal]uint32, who policy.Principal) (uint32, bool) {
	if seen != nil {
		at, ok := seen[who]
		return at, ok
	}
	at := slices.Index(table, who)
	return uint32(at), at >= 0
}

// appendRequest appends r's kind and its encoding.
func appendRequest(b []byte, r Request) ([]byte, error) {
	if r == nil {
		return nil, fmt.Errorf("%w: nil request", ErrEncode)
	}
	return r.encode(append(b, byte(r.kind())))
}

// StampBatch writes the leader's time into a batch, in Unix milliseconds. It does nothing if data
// is too short to be a batch.
func StampBatch(data []byte, unixMilli int64) {
	if len(data) >= timeEnd {
		binary.BigEndian.PutUint64(data[timeOffset:timeEnd], uint64(unixMilli))
	}
}

func spanSize(s storage.Span) int { return 12 + len(s.Start) + len(s.End) }

func appendProposal(b []byte, p Proposal) []byte {
	b = binary.BigEndian.AppendUint64(b, p.Member)
	b = binary.BigEndian.AppendUint64(b, p.Boot)
	return binary.AppendUvarint(b, p.Seq)
}

// Encodings of the end of a span. The encoding is packed into the same varint as the length of the
// span's start.
const (
	spanSingle = iota // the start is followed by a zero byte, so that both start and end can alias the entry
	spanOpen
	spanBounded
)

func appendSpan(b []byte, s storage.Span) []byte {
	n := uint64(len(s.Start)) << 2
	switch {
	case s.End == nil:
		b = binary.AppendUvarint(b, n|spanOpen)
		return append(b, s.Start...)
	case s.SingleKey():
		b = binary.AppendUvarint(b, n+spanSingle)
		return append(append(b, s.Start...), 0)
	default:
		b = binary.AppendUvarint(b, n|spanBounded)
		return wire.AppendBytes(append(b, s.Start...), s.End)
	}
}
