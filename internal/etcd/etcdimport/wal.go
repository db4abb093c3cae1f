package etcdimport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"

	"holdfast.dev/holdfast/internal/base/fault"
)

// ErrUnapplied is returned for a data directory whose latest writes exist only in its write-ahead
// log.
var ErrUnapplied = fault.New(fault.Conflict, "etcd's write-ahead log contains writes that are missing from its database")

// StopCleanly is the hint that explains how to resolve ErrUnapplied.
const StopCleanly = "Start etcd again on every member, without clients, wait until it is healthy, and stop it with SIGTERM. " +
	"With etcd 3.4, write any key before stopping etcd. Alternatively, run `etcdctl snapshot save` against the running cluster and restore the snapshot"

// logName matches the file name of a segment: its sequence number and the index of its first entry.
var logName = regexp.MustCompile(`^[0-9a-f]{16}-([0-9a-f]{16})\.wal$`)

// Record types in the write-ahead log.
const (
	recordIdentity = 1
	recordEntry    = 2
	recordState    = 3
	recordChecksum = 4
	recordSnapshot = 5
)

var (
	errNoLog    = fault.New(fault.NotFound, "etcd's write-ahead log was not found")
	errOtherLog = fault.New(fault.Conflict, "the write-ahead log in --wal-dir does not match etcd's database")
)

// segments lists the files of the write-ahead log in dir, oldest first.
func segments(dir string) (names []string, err error) {
	files, err := os.ReadDir(dir)
	for _, f := range files {
		if logName.MatchString(f.Name()) {
			names = append(names, f.Name())
		}
	}
	return names, err
}

// openLog reads the write-ahead log in dir, starting with the segment that contains the entry after
// from. applied is the applied index recorded in the database.
func openLog(dir string, from, applied uint64) (*tail, error) {
	names, err := segments(dir)
	if len(names) == 0 {
		if err == nil {
			err = fmt.Errorf("no .wal files found in %s", dir)
		}
		return nil, errNoLog.WithHint("the write-ahead log is required to verify that the database is complete. Specify the log directory with --wal-dir, or restore a file created by `etcdctl snapshot save`. "+
			"If the log is lost, import a copy of member/snap/db, which may lack the latest writes (%v)", err)
	}
	if err != nil {
		return nil, err
	}
	first := 0
	for i, name := range names {
		if index, err := strconv.ParseUint(logName.FindStringSubmatch(name)[1], 16, 64); err == nil && index <= from+1 {
			first = i
		}
	}
	t := &tail{applied: applied, base: applied, used: first > 0}
	for _, name := range names[first:] {
		if err := t.segment(filepath.Join(dir, name)); err != nil {
			return nil, fault.New(fault.Conflict, "cannot read etcd's write-ahead log to the end").WithHint("%s (%s: %v)", StopCleanly, name, err)
		}
	}
	return t, nil
}

// tail holds the log entries after the database's applied index, and the identity of the member
// that wrote the log.
type tail struct {
	applied  uint64
	base     uint64   // index preceding requests[0]; greater than applied if the database lacks a received snapshot
	requests [][]byte // one per entry; nil if the entry cannot change keys, leases or users
	commit   uint64   // highest index that the member knew to be committed

	cluster, member uint64
	term            uint64            // highest term in any record
	since, last     uint64            // the segments contain every entry after since, up to last
	changes         []change          // applied or not, in log order
	names           map[uint64]string // the name that each member has published last
	configuration   configuration     // of the newest snapshot record; etcd 3.4 does not write it
	snapshot        uint64            // index of the newest snapshot
	used            bool              // the log contains more than the entries that add the initial members

	sum uint32
}

// restored reports whether the log contains only what `etcdutl snapshot restore` writes: the
// initial members and a snapshot of them. Once etcd has run, its first leader has appended an entry
// with a later term.
func (t *tail) restored() bool {
	return !t.used && t.snapshot > 0 && t.snapshot == uint64(len(t.changes))
}

func (t *tail) segment(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close() // read-only, so the error can be ignored
	info, err := f.Stat()
	if err != nil {
		return err
	}
	return t.readRecords(io.NewSectionReader(f, 0, info.Size()), info.Size())
}

var errLog = errors.New("a record is torn or corrupt")

// readRecords reads one segment of size bytes. Each record is prefixed with its length, whose
// highest byte holds the size of the padding after the record.
func (t *tail) readRecords(r io.Reader, size int64) error {
	var head [8]byte
	for size >= int64(len(head)) {
		if _, err := io.ReadFull(r, head[:]); err != nil {
			return err
		}
		size -= int64(len(head))
		field := binary.LittleEndian.Uint64(head[:])
		if field == 0 {
			return nil // the rest is space that etcd preallocated
		}
		length, padding := int64(field&(1<<56-1)), int64(0)
		if field>>63 != 0 {
			padding = int64(field >> 56 & 7)
		}
		if length+padding > size {
			return errLog
		}
		data := make([]byte, length+padding)
		if _, err := io.ReadFull(r, data); err != nil {
			return err
		}
		size -= length + padding
		if err := t.record(data[:length]); err != nil {
			return err
		}
	}
	return nil
}

func (t *tail) record(b []byte) error {
	var kind, sum uint64
	var data []byte
	err := fields(b, func(n protowire.Number, v uint64, b []byte) {
		switch n {
		case 1:
			kind = v
		case 2:
			sum = v
		case 3:
			data = b
		}
	})
	if err != nil {
		return errLog
	}
	if kind == recordChecksum { // the running checksum at the end of the previous segment
		t.sum = uint32(sum)
		return nil
	}
	if t.sum = crc32.Update(t.sum, crc32.MakeTable(crc32.Castagnoli), data); t.sum != uint32(sum) {
		return errLog
	}
	switch kind {
	case recordIdentity:
		t.member, t.cluster = numberField(data, 1), numberField(data, 2)
	case recordEntry:
		return t.entry(data)
	case recordState:
		t.term, t.commit = max(t.term, numberField(data, 1)), numberField(data, 3)
	case recordSnapshot:
		index := numberField(data, 1)
		t.snapshot, t.term = max(t.snapshot, index), max(t.term, numberField(data, 2))
		if c := decodeConfState(index, bytesField(data, 3)); c.index > t.configuration.index {
			t.configuration = c
		}
		if index > t.last {
			t.since, t.last = index, index
		}
		if t.snapshot > t.base+uint64(len(t.requests)) { // the snapshot was received from the leader
			t.base, t.requests = t.snapshot, nil
		}
	}
	return nil
}

// numberField returns the value of a varint field in a protobuf message, or 0 if the field is
// missing.
func numberField(message []byte, field protowire.Number) (value uint64) {
	_ = fields(message, func(n protowire.Number, v uint64, _ []byte) { // treat a malformed field as missing
		if n == field {
			value = v
		}
	})
	return value
}

// bytesField is like numberField, but for a bytes field.
func bytesField(message []byte, field protowire.Number) (value []byte) {
	_ = fields(message, func(n protowire.Number, _ uint64, b []byte) {
		if n == field {
			value = b
		}
	})
	return value
}

// entry processes one log entry. An entry with an index that was already seen replaces the earlier
// entry and all entries after it.
func (t *tail) entry(b []byte) error {
	var kind, term, index uint64
	var data []byte
	err := fields(b, func(n protowire.Number, v uint64, b []byte) {
		switch n {
		case 1:
			kind = v
		case 2:
			term = v
		case 3:
			index = v
		case 4:
			data = b
		}
	})
	if err != nil {
		return err
	}
	const confChange = 1
	t.used = t.used || kind != confChange || term != 1
	if index > t.last+1 {
		t.since = index - 1
	}
	t.term, t.last = max(t.term, term), index
	for n := len(t.changes); n > 0 && t.changes[n-1].index >= index; n-- {
		t.changes = t.changes[:n-1]
	}
	if kind == confChange {
		t.changes = append(t.changes, change{index, numberField(data, 2), numberField(data, 3), bytesField(data, 4)})
	} else if id, name := publishedName(data); name != "" {
		if t.names == nil {
			t.names = map[uint64]string{}
		}
		t.names[id] = name
	}
	if index <= t.base {
		t.requests = nil
		return nil
	}
	at := index - t.base - 1
	if at > uint64(len(t.requests)) {
		return fmt.Errorf("missing log entries before index %d", index)
	}
	writes := false
	if kind == 0 {
		writes, err = writesData(data)
	}
	if !writes {
		data = nil
	}
	t.requests = append(t.requests[:at], data)
	return err
}

// writesData reports whether a request may change keys, leases or users. Unknown requests are
// treated as writes.
func writesData(request []byte) (writes bool, err error) {
	old := false
	err = fields(request, func(n protowire.Number, _ uint64, _ []byte) {
		switch n {
		case 2: // a request to the v2 store, where etcd 3.4 keeps its membership
			old = true
		case 1, 100: // request IDs
		case 3, 1013, 1102, 1106, 1107, 1202, 9900: // reads
		case 7: // a compaction; skipping it only retains more history
		case 10, 11, 1012: // alarms, lease checkpoints and authentication
		case 1300, 1301, 1302: // cluster version and member attributes
		default:
			writes = true
		}
	})
	return writes && !old, err
}
