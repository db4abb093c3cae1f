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

// ErrUnapplied refuses a data directory whose newest writes are only in its write-ahead log.
var ErrUnapplied = fault.New(fault.Conflict, "etcd's write-ahead log holds writes that its database lacks")

// StopCleanly is the remedy for ErrUnapplied.
const StopCleanly = "Start etcd once more, on every member and without clients, wait until it is healthy, and stop it with SIGTERM. " +
	"With etcd 3.4, write any key before you stop it. Or take `etcdctl snapshot save` from the running etcd and restore that file"

// logName is that of a segment: its number, and the index of its first entry.
var logName = regexp.MustCompile(`^[0-9a-f]{16}-([0-9a-f]{16})\.wal$`)

// The kinds of records.
const (
	recordIdentity = 1
	recordEntry    = 2
	recordState    = 3
	recordChecksum = 4
	recordSnapshot = 5
)

var errNoLog = fault.New(fault.NotFound, "etcd's write-ahead log is not there")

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

// openLog reads the write-ahead log in dir, beginning with the segment that has the entry after
// from. applied is the newest entry that the database says it has.
func openLog(dir string, from, applied uint64) (*tail, error) {
	names, err := segments(dir)
	if len(names) == 0 {
		if err == nil {
			err = fmt.Errorf("%s has no .wal file", dir)
		}
		return nil, errNoLog.WithHint("it tells whether the database has every write. Name its directory with --wal-dir, or restore a file of `etcdctl snapshot save` (%v)", err)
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
			return nil, fault.New(fault.Conflict, "etcd's write-ahead log cannot be read to its end").WithHint("%s (%s: %v)", StopCleanly, name, err)
		}
	}
	return t, nil
}

// tail is what a log holds beyond the entry that the database has applied, and whose log it is.
type tail struct {
	applied  uint64
	base     uint64   // the entry before requests; above applied if the database lacks a received snapshot
	requests [][]byte // one for each entry; nil if it cannot change keys, leases or users
	commit   uint64   // the newest entry that the member knew to be committed

	cluster, member uint64
	added           []addition // members that the entries add, applied or not
	snapshot        uint64     // index of the newest snapshot
	used            bool       // it has more than the entries that add the first members

	sum uint32
}

// addition is an entry that adds a member.
type addition struct {
	id     uint64
	member []byte // as JSON
}

// restored reports whether the log is as `etcdutl snapshot restore` writes it: the first members and
// a snapshot of them. etcd's first leader appends an entry of a later term.
func (t *tail) restored() bool {
	return !t.used && t.snapshot > 0 && t.snapshot == uint64(len(t.added))
}

func (t *tail) segment(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close() // it was read only
	info, err := f.Stat()
	if err != nil {
		return err
	}
	return t.readRecords(io.NewSectionReader(f, 0, info.Size()), info.Size())
}

var errLog = errors.New("a record is torn or damaged")

// readRecords reads one segment of size bytes. Each record has its length in front, with the padding behind it in the highest byte.
func (t *tail) readRecords(r io.Reader, size int64) error {
	var head [8]byte
	for size >= int64(len(head)) {
		if _, err := io.ReadFull(r, head[:]); err != nil {
			return err
		}
		size -= int64(len(head))
		field := binary.LittleEndian.Uint64(head[:])
		if field == 0 {
			return nil // room that etcd has made in advance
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
	if kind == recordChecksum { // what the segment before ended with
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
		t.commit = numberField(data, 3)
	case recordSnapshot:
		t.snapshot = max(t.snapshot, numberField(data, 1))
		if t.snapshot > t.base+uint64(len(t.requests)) { // the leader has sent it
			t.base, t.requests = t.snapshot, nil
		}
	}
	return nil
}

// numberField returns a number in a protobuf message; 0 if it is missing.
func numberField(message []byte, field protowire.Number) (value uint64) {
	_ = fields(message, func(n protowire.Number, v uint64, _ []byte) { // what is malformed is missing
		if n == field {
			value = v
		}
	})
	return value
}

// bytesField is like numberField for bytes.
func bytesField(message []byte, field protowire.Number) (value []byte) {
	_ = fields(message, func(n protowire.Number, _ uint64, b []byte) {
		if n == field {
			value = b
		}
	})
	return value
}

// entry takes one of the log's entries. A later one with the same index replaces it and what follows.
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
	const confChange, addVoter, addLearner = 1, 0, 3
	t.used = t.used || kind != confChange || term != 1
	if kind == confChange {
		if op := numberField(data, 2); op == addVoter || op == addLearner {
			t.added = append(t.added, addition{numberField(data, 3), bytesField(data, 4)})
		}
	}
	if index <= t.base {
		t.requests = nil
		return nil
	}
	at := index - t.base - 1
	if at > uint64(len(t.requests)) {
		return fmt.Errorf("entries are missing before %d", index)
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

// writesData reports whether a request may change keys, leases or users. One that is not known may.
func writesData(request []byte) (writes bool, err error) {
	old := false
	err = fields(request, func(n protowire.Number, _ uint64, _ []byte) {
		switch n {
		case 2: // a request to the store of etcd v2, in which 3.4 keeps its members
			old = true
		case 1, 100: // ids
		case 3, 1013, 1102, 1106, 1107, 1202, 9900: // reads
		case 7: // a compaction: without it there is only more history
		case 10, 11, 1012: // alarms, time of leases, logins
		case 1300, 1301, 1302: // the cluster's version and members
		default:
			writes = true
		}
	})
	return writes && !old, err
}
