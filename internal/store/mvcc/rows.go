package mvcc

import (
	"encoding/binary"
	"fmt"

	"holdfast.dev/holdfast/internal/store/storage"
)

// The tables of a space. These bytes are part of the on-disk format.
const (
	tableVersions  = 'd'
	tableLog       = 'l'
	tableLive      = 'k'
	tableIndex     = 'n'
	tableKeyEvents = 'x'
	tableLeases    = 'e'
	tableAttached  = 'a'
	tableMeta      = 'm'
)

const (
	suffixLen = 12 // suffix of a version row's key: ^revision, ^sub
	stampLen  = 12 // revision, sub

	flagTombstone = 1 << 0 // in version rows
	flagLease     = 1 << 1 // in version rows
	flagDelete    = 1 << 0 // in log rows
	flagPrev      = 1 << 1 // in log rows
	flagPrevLarge = 1 << 2 // in log rows
)

// versionOverhead is the fixed amount that each version adds to the logical size. The version also
// adds its value and its key twice: once for its own row, and once for its row in the log or the
// live key table.
const versionOverhead = 64

func versionBytes(key []byte, valueLen int) int64 {
	return int64(2*len(key) + valueLen + versionOverhead)
}

// Fences returns the keys that separate the large tables of SpaceEtcd; see storage.Options.Fences. An
// update writes to a random place among the versions, but only to the end of the log, and not at all
// to the other tables.
func Fences() [][]byte {
	return [][]byte{{byte(SpaceEtcd), tableVersions + 1}, {byte(SpaceEtcd), tableLog}, {byte(SpaceEtcd), tableKeyEvents}}
}

// corrupt returns the error for a row that cannot be decoded.
func corrupt(table byte, what string) error {
	return fmt.Errorf("mvcc: table %c: %s: %w", table, what, storage.ErrCorrupt)
}

// appendStampKey appends the key of a row in the revision log or in table x, which records key
// creations and deletions.
func appendStampKey(dst []byte, id SpaceID, table byte, rev int64, sub uint32) []byte {
	dst = append(dst, byte(id), table)
	dst = binary.BigEndian.AppendUint64(dst, uint64(rev))
	return binary.BigEndian.AppendUint32(dst, sub)
}

// rowStamp returns the revision and sub-revision of a key built by appendStampKey.
func rowStamp(row []byte) (rev int64, sub uint32) {
	return int64(binary.BigEndian.Uint64(row[2:])), binary.BigEndian.Uint32(row[10:])
}

// logRow is a row of the revision log:
//
//	flags uv(garbage) [uv(revision-prevRev) uv(prevSub) [length(1) prevHeader]] key
type logRow struct {
	rev     int64
	sub     uint32
	deleted bool
	hasPrev bool
	prevRev int64
	prevSub uint32
	garbage int64 // total size of the versions made obsolete by this row and all earlier rows
	key     []byte

	prevHeader []byte // set if the replaced version is large; Sweep needs it to form the row's key
}

func (l *logRow) valueLen() int {
	n := 1 + uvarintLen(uint64(l.garbage)) + len(l.key)
	if l.hasPrev {
		n += uvarintLen(uint64(l.rev-l.prevRev)) + uvarintLen(uint64(l.prevSub))
	}
	if len(l.prevHeader) > 0 {
		n += 1 + len(l.prevHeader)
	}
	return n
}

func (l *logRow) appendValue(dst []byte) []byte {
	flags := byte(0)
	if l.deleted {
		flags |= flagDelete
	}
	if l.hasPrev {
		flags |= flagPrev
	}
	if len(l.prevHeader) > 0 {
		flags |= flagPrevLarge
	}
	dst = binary.AppendUvarint(append(dst, flags), uint64(l.garbage))
	if l.hasPrev {
		dst = binary.AppendUvarint(dst, uint64(l.rev-l.prevRev))
		dst = binary.AppendUvarint(dst, uint64(l.prevSub))
	}
	if len(l.prevHeader) > 0 {
		dst = append(append(dst, byte(len(l.prevHeader))), l.prevHeader...)
	}
	return append(dst, l.key...)
}

// decode reads a log row. l.key and l.prevHeader alias value.
func (l *logRow) decode(row, value []byte) error {
	if len(row) != 2+stampLen || len(value) < 2 {
		return corrupt(tableLog, "short row")
	}
	*l = logRow{deleted: value[0]&flagDelete != 0, hasPrev: value[0]&flagPrev != 0}
	l.rev, l.sub = rowStamp(row)
	prevLarge := value[0]&flagPrevLarge != 0
	garbage, n := binary.Uvarint(value[1:])
	if n <= 0 {
		return corrupt(tableLog, "garbage")
	}
	value = value[1+n:]
	l.garbage = int64(garbage)
	if l.hasPrev {
		age, n := binary.Uvarint(value)
		if n <= 0 {
			return corrupt(tableLog, "previous revision")
		}
		sub, m := binary.Uvarint(value[n:])
		if m <= 0 {
			return corrupt(tableLog, "previous sub")
		}
		l.prevRev, l.prevSub = l.rev-int64(age), uint32(sub)
		value = value[n+m:]
	}
	if prevLarge {
		if !l.hasPrev || len(value) == 0 || value[0] == 0 || int(value[0]) >= len(value) {
			return corrupt(tableLog, "previous header")
		}
		end := 1 + int(value[0])
		l.prevHeader, value = value[1:end], value[end:]
	}
	l.key = value
	return nil
}

// keyEventRow is a row of table x: one byte (1 for created, 0 for deleted), uv(ordinal), and the
// key. Ordinals number the space's rows from 1, so the distance between two rows is known without
// scanning.
type keyEventRow struct {
	created bool
	ordinal int64
	key     []byte
}

func (b *keyEventRow) valueLen() int { return 1 + uvarintLen(uint64(b.ordinal)) + len(b.key) }

func (b *keyEventRow) appendValue(dst []byte) []byte {
	kind := byte(0)
	if b.created {
		kind = 1
	}
	return append(binary.AppendUvarint(append(dst, kind), uint64(b.ordinal)), b.key...)
}

// decode reads a row of table x. b.key aliases value.
func (b *keyEventRow) decode(value []byte) error {
	if len(value) < 2 {
		return corrupt(tableKeyEvents, "short row")
	}
	ordinal, n := binary.Uvarint(value[1:])
	if n <= 0 {
		return corrupt(tableKeyEvents, "ordinal")
	}
	b.created, b.ordinal, b.key = value[0] == 1, int64(ordinal), value[1+n:]
	return nil
}

func appendLiveKey(dst []byte, id SpaceID, key []byte) []byte {
	return append(append(dst, byte(id), tableLive), key...)
}

// appendLeaseID appends a lease ID, encoded so that IDs sort as signed numbers.
func appendLeaseID(dst []byte, lease int64) []byte {
	return binary.BigEndian.AppendUint64(dst, uint64(lease)^(1<<63))
}

func appendLeaseKey(dst []byte, id SpaceID, lease int64) []byte {
	return appendLeaseID(append(dst, byte(id), tableLeases), lease)
}

func appendAttachedKey(dst []byte, id SpaceID, lease int64, key []byte) []byte {
	return append(appendLeaseID(append(dst, byte(id), tableAttached), lease), key...)
}

// tableSpan returns the span of a whole table.
func tableSpan(id SpaceID, table byte) storage.Span {
	return storage.Span{Start: []byte{byte(id), table}, End: []byte{byte(id), table + 1}}
}

// inTable reports whether row belongs to the given table.
func inTable(row []byte, id SpaceID, table byte) bool {
	return len(row) >= 2 && row[0] == byte(id) && row[1] == table
}

func uvarintLen(v uint64) int {
	n := 1
	for v >= 0x80 {
		v >>= 7
		n++
	}
	return n
}
