package etcdimport

import (
	"encoding/binary"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

var errRow = errors.New("row is not in etcd's format")

// revisionLen is the length of an encoded revision: eight bytes, '_' and eight more bytes. A
// deletion has a trailing 't'.
const revisionLen = 17

// decodeVersion decodes a row of the key bucket. The result aliases value.
func decodeVersion(key, value []byte) (mvcc.Version, error) {
	deleted := len(key) == revisionLen+1 && key[revisionLen] == 't'
	if len(key) != revisionLen && !deleted || key[8] != '_' {
		return mvcc.Version{}, errRow
	}
	rev, sub := int64(binary.BigEndian.Uint64(key)), binary.BigEndian.Uint64(key[9:])
	if rev < 1 || sub >= 1<<32 {
		return mvcc.Version{}, errRow
	}
	var kv mvccpb.KeyValue
	err := fields(value, func(n protowire.Number, v uint64, data []byte) {
		switch n {
		case 1:
			kv.Key = data
		case 2:
			kv.CreateRevision = int64(v)
		case 3:
			kv.ModRevision = int64(v)
		case 4:
			kv.Version = int64(v)
		case 5:
			kv.Value = data
		case 6:
			kv.Lease = int64(v)
		}
	})
	if err != nil {
		return mvcc.Version{}, err
	}
	v := versionOf(&kv, deleted)
	if v.Sub = uint32(sub); !deleted && len(kv.Key) > 0 && v.ModRevision != rev {
		return mvcc.Version{}, errRow
	}
	v.ModRevision = rev // the value of a deletion has no revision
	return v, nil
}

func versionOf(kv *mvccpb.KeyValue, deleted bool) mvcc.Version {
	v := mvcc.Version{Deleted: deleted}
	v.Key, v.ModRevision = kv.Key, kv.ModRevision
	if !deleted {
		v.Value, v.CreateRevision, v.Version, v.Lease = kv.Value, kv.CreateRevision, kv.Version, kv.Lease
	}
	return v
}

// decodeLease decodes a row of the lease bucket: the ID, the TTL and the checkpointed remaining
// TTL.
func decodeLease(value []byte) (mvcc.Lease, error) {
	var l mvcc.Lease
	err := fields(value, func(n protowire.Number, v uint64, _ []byte) {
		switch n {
		case 1:
			l.ID = int64(v)
		case 2:
			l.TTL = int64(v)
		case 3:
			l.Remaining = int64(v)
		}
	})
	if err == nil && (l.ID == 0 || l.TTL < 1 || l.Remaining < 0) {
		err = errRow
	}
	if l.Remaining > l.TTL {
		l.Remaining = 0
	}
	return l, err
}

func decodeUser(value []byte) (state.StoredUser, error) {
	var u authpb.User
	if err := proto.Unmarshal(value, &u); err != nil {
		return state.StoredUser{}, fmt.Errorf("%w: a user", errRow) // omit the cause, because the row contains a password hash
	}
	return state.StoredUser{Name: string(u.Name), Hash: u.Password, NoPassword: u.Options.GetNoPassword(), Roles: u.Roles}, nil
}

func decodeRole(value []byte) (name string, out []state.Permission, err error) {
	var r authpb.Role
	if err := proto.Unmarshal(value, &r); err != nil {
		return "", nil, fmt.Errorf("%w: %w", errRow, err)
	}
	for _, p := range r.KeyPermission {
		t := p.PermType
		if t != authpb.Permission_READ && t != authpb.Permission_WRITE && t != authpb.Permission_READWRITE {
			return "", nil, errRow
		}
		out = append(out, state.Permission{
			Span: spanOf(p.Key, p.RangeEnd), Read: t != authpb.Permission_WRITE, Write: t != authpb.Permission_READ,
		})
	}
	return string(r.Name), out, nil
}

// decodeNumber decodes a number, or the main part of an encoded revision.
func decodeNumber(value []byte) (n uint64, ok bool) {
	if len(value) < 8 {
		return 0, false
	}
	return binary.BigEndian.Uint64(value), true
}

// spanOf converts an etcd range to a span. An empty end means a single key, and a zero byte means
// no upper bound.
func spanOf(key, end []byte) storage.Span {
	switch {
	case len(end) == 0:
		return storage.KeySpan(key)
	case len(end) == 1 && end[0] == 0:
		return storage.Span{Start: key}
	}
	return storage.Span{Start: key, End: end}
}

// fields calls f for each field of a protobuf message. v holds the value of a varint field, and b
// holds the value of a bytes field.
func fields(message []byte, f func(n protowire.Number, v uint64, b []byte)) error {
	for len(message) > 0 {
		number, kind, n := protowire.ConsumeTag(message)
		if n < 0 {
			return errRow
		}
		message = message[n:]
		var v uint64
		var b []byte
		switch kind {
		case protowire.VarintType:
			v, n = protowire.ConsumeVarint(message)
		case protowire.BytesType:
			b, n = protowire.ConsumeBytes(message)
		default:
			n = protowire.ConsumeFieldValue(number, kind, message)
		}
		if n < 0 {
			return errRow
		}
		message = message[n:]
		f(number, v, b)
	}
	return nil
}
