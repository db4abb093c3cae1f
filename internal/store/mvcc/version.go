package mvcc

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"

	"holdfast.dev/holdfast/internal/store/storage"
)

// A version row has one of two layouts:
//
//	small  key: prefix ^revision ^sub                          value: header value
//	large  key: prefix ^revision ^sub header uv(len(value))    value: value
//	header = flags uv(mod-create) uv(version) [lease(8)]
//
// The engine stores the value of a large row in a blob file. Because the key contains everything
// else, puts, comparisons and keys-only ranges never read that file. A tombstone is a small row whose
// value consists of the flags.

// maxSmallValue is the size of the largest value that is always stored in a small row. It is part of
// the format, because every member must write the same rows.
const maxSmallValue = 2 << 10

// maxHeaderLen is the largest size of the header and the length in the key of a large row.
const maxHeaderLen = 1 + 3*binary.MaxVarintLen64 + 8

// record is a version without its key.
type record struct {
	mod, create, version, lease int64
	sub                         uint32
	live                        bool // false for a tombstone or a missing version
	large                       bool // the row has the large layout
	hasValue                    bool // value is set
	valueLen                    int
	value                       []byte
}

func (r *record) kv(key []byte) KV {
	return KV{Key: key, Value: r.value, CreateRevision: r.create, ModRevision: r.mod, Version: r.version, Lease: r.lease}
}

// own copies the value out of an iterator's memory, or drops it.
func (r *record) own(withValue bool) {
	if withValue && r.live {
		r.value = append([]byte{}, r.value...)
	} else {
		r.value, r.hasValue = nil, false
	}
}

// Split returns the length of the prefix of key, which excludes the revision for a version row and
// is the whole key for any other row. See storage.Options.
func Split(key []byte) int {
	if len(key) < 2 || key[1] != tableVersions || key[0] == 0 {
		return len(key)
	}
	// The prefix ends with the bytes 0 and 1. Search for the 1, because binary keys have many zeros.
	for end := 2; ; {
		i := bytes.IndexByte(key[end:], 1)
		if i < 0 {
			return len(key)
		}
		end += i + 1
		escaped := false // a zero escapes the next byte, even if that byte is another zero
		for i = end - 2; key[i] == 0; i-- {
			escaped = !escaped
		}
		if escaped {
			return end
		}
	}
}

// appendPrefix appends the prefix that all versions of key share.
func appendPrefix(dst []byte, id SpaceID, key []byte) []byte {
	dst = append(dst, byte(id), tableVersions)
	for {
		i := bytes.IndexByte(key, 0)
		if i < 0 {
			return append(append(dst, key...), 0, 1)
		}
		dst = append(append(dst, key[:i+1]...), 0xff)
		for key = key[i+1:]; len(key) > 0 && key[0] == 0; key = key[1:] {
			dst = append(dst, 0, 0xff)
		}
	}
}

func versionKeyLen(key []byte) int { return 2 + len(key) + bytes.Count(key, []byte{0}) + 2 + suffixLen }

// appendVersionKey appends the key of a small version row. The key of a large row begins with the
// same bytes, so a seek finds either.
func appendVersionKey(dst []byte, id SpaceID, key []byte, rev int64, sub uint32) []byte {
	dst = appendPrefix(dst, id, key)
	dst = binary.BigEndian.AppendUint64(dst, ^uint64(rev))
	return binary.BigEndian.AppendUint32(dst, ^sub)
}

// appendNewestKey appends a key that sorts just before the newest version of key at revision rev.
func appendNewestKey(dst []byte, id SpaceID, key []byte, rev int64) []byte {
	return appendVersionKey(dst, id, key, rev, ^uint32(0))
}

// versionStamp returns the revision and sub-revision in a version row's key. It returns zeros for a
// key that is too short, which readVersion then rejects. Such rows can arrive in a snapshot from a
// peer.
func versionStamp(row []byte) (rev int64, sub uint32) { return suffixStamp(row[Split(row):]) }

func suffixStamp(suffix []byte) (rev int64, sub uint32) {
	if len(suffix) < suffixLen {
		return 0, 0
	}
	return int64(^binary.BigEndian.Uint64(suffix)), ^binary.BigEndian.Uint32(suffix[8:])
}

// userKey appends the key that a version row belongs to.
func userKey(dst, row []byte) []byte {
	for esc := row[2:]; ; {
		i := bytes.IndexByte(esc, 0)
		if i < 0 || i+1 == len(esc) {
			return append(dst, esc...)
		}
		if esc[i+1] == 1 {
			return append(dst, esc[:i]...)
		}
		dst, esc = append(dst, esc[:i+1]...), esc[i+2:]
		for len(esc) >= 8 && string(esc[:8]) == "\x00\xff\x00\xff\x00\xff\x00\xff" {
			dst, esc = append(dst, 0, 0, 0, 0), esc[8:]
		}
		for len(esc) >= 2 && esc[0] == 0 && esc[1] != 1 {
			dst, esc = append(dst, 0), esc[2:]
		}
	}
}

// appendHeader appends the header of a live version, followed by the length of the value if the row
// is large.
func appendHeader(dst []byte, r *record) []byte {
	flags := byte(0)
	if r.lease != 0 {
		flags |= flagLease
	}
	dst = append(dst, flags)
	dst = binary.AppendUvarint(dst, uint64(r.mod-r.create))
	dst = binary.AppendUvarint(dst, uint64(r.version))
	if r.lease != 0 {
		dst = binary.BigEndian.AppendUint64(dst, uint64(r.lease))
	}
	if r.large {
		dst = binary.AppendUvarint(dst, uint64(r.valueLen))
	}
	return dst
}

// putVersion adds the row of a version to b.
func putVersion(b *storage.Batch, id SpaceID, key []byte, r *record) {
	var buf [maxHeaderLen]byte
	header := append(buf[:0], flagTombstone)
	if r.live {
		header = appendHeader(buf[:0], r)
	}
	inKey, inValue := header[:0], header
	if r.large {
		inKey, inValue = inValue, inKey
	}
	k, v := b.Reserve(versionKeyLen(key)+len(inKey), len(inValue)+len(r.value))
	copy(k[len(appendVersionKey(k[:0], id, key, r.mod, r.sub)):], inKey)
	copy(v[copy(v, inValue):], r.value)
}

// row is the current row of an iterator.
type row interface {
	Key() []byte
	Value() []byte
	Err() error
}

// readVersion reads the version row at it into r. The value of a large row is read only if withValue
// is set. r.value aliases the iterator's memory.
func readVersion(r *record, it row, withValue bool) error {
	key := it.Key()
	return r.read(key[Split(key):], it, withValue)
}

// read is like readVersion for a caller that already has the suffix of the row's key.
func (r *record) read(suffix []byte, it row, withValue bool) error {
	if len(suffix) < suffixLen {
		return corrupt(tableVersions, "short key")
	}
	*r = record{large: len(suffix) > suffixLen}
	r.mod, r.sub = suffixStamp(suffix)
	if r.large {
		if err := r.decodeLarge(suffix[suffixLen:]); err != nil || !withValue {
			return err
		}
		return r.loadValue(it)
	}
	value := it.Value()
	if len(value) == 0 {
		return cmp.Or(it.Err(), corrupt(tableVersions, "short row"))
	}
	if value[0]&flagTombstone != 0 {
		return nil
	}
	value, err := r.decodeHeader(value)
	r.value, r.valueLen, r.hasValue = value, len(value), true
	return err
}

// loadValue reads the value of r if it has not been read yet. The iterator must still be at the row
// of r.
func (r *record) loadValue(it row) error {
	if r.hasValue || !r.live {
		return nil
	}
	if r.value = it.Value(); len(r.value) != r.valueLen {
		return cmp.Or(it.Err(), corrupt(tableVersions, "length of a large value"))
	}
	r.hasValue = true
	return nil
}

// decodeLarge decodes the header and the length from the key of a large row.
func (r *record) decodeLarge(b []byte) error {
	b, err := r.decodeHeader(b)
	if err != nil {
		return err
	}
	size, n := binary.Uvarint(b)
	if n != len(b) || size <= maxSmallValue || size > math.MaxInt32 {
		return corrupt(tableVersions, "length")
	}
	r.valueLen = int(size)
	return nil
}

// decodeHeader decodes the header of a live version from b, which must not be empty, and returns the
// remaining bytes.
func (r *record) decodeHeader(b []byte) ([]byte, error) {
	flags, b := b[0], b[1:]
	age, n := binary.Uvarint(b)
	if n <= 0 {
		return nil, corrupt(tableVersions, "creation")
	}
	b = b[n:]
	version, n := binary.Uvarint(b)
	if n <= 0 {
		return nil, corrupt(tableVersions, "version")
	}
	b = b[n:]
	if flags&flagLease != 0 {
		if len(b) < 8 {
			return nil, corrupt(tableVersions, "lease")
		}
		r.lease, b = int64(binary.BigEndian.Uint64(b)), b[8:]
	}
	r.create, r.version, r.live = r.mod-int64(age), int64(version), true
	return b, nil
}
