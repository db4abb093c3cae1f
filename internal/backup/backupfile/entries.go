package backupfile

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"

	"holdfast.dev/holdfast/internal/base/limits"
)

// Entry is a Raft log entry as stored in a KindLog file.
type Entry struct {
	Index, Term uint64
	Data        []byte // a batch of commands
	Conf        []byte // a membership change; mutually exclusive with Data
}

const entryConf = 1 // flag that marks a membership change

// A file holds about 8 MiB of entries, or a single larger entry. Readers buffer the entries until
// the signature has been verified, so maxEntries limits the memory that an untrusted file can
// consume. entryOverhead is counted for each entry in addition to its data.
const (
	maxEntries    = limits.SnapshotFrame + 64<<20
	entryOverhead = 64
)

// AppendEntry appends the encoding of e to b and returns the extended buffer.
func AppendEntry(b []byte, e Entry) []byte {
	flags, data := byte(0), e.Data
	if e.Conf != nil {
		flags, data = entryConf, e.Conf
	}
	b = append(b, flags)
	for _, v := range [...]uint64{e.Index, e.Term, uint64(len(data))} {
		b = binary.AppendUvarint(b, v)
	}
	return append(b, data...)
}

// Entries reads the entries of a KindLog file.
type Entries struct {
	r    *bufio.Reader
	last uint64
	size uint64 // total size of the entries read so far
}

// NewEntries returns a reader for the entries in r, which must start right after index from.
func NewEntries(r io.Reader, from uint64) *Entries {
	return &Entries{r: bufio.NewReader(r), last: from}
}

// Next returns the next entry, or io.EOF after the last entry.
func (e *Entries) Next() (Entry, error) {
	flags, err := e.r.ReadByte()
	if err != nil {
		return Entry{}, err
	}
	var v [3]uint64
	for i := range v {
		if v[i], err = binary.ReadUvarint(e.r); err != nil {
			return Entry{}, entryErr(err)
		}
	}
	if flags&^entryConf != 0 || v[0] != e.last+1 || v[2] > limits.SnapshotFrame {
		return Entry{}, ErrCorrupt.WithHint("malformed log entry after entry %d", e.last)
	}
	if e.size += v[2] + entryOverhead; e.size > maxEntries {
		return Entry{}, ErrCorrupt.WithHint("the log entries exceed the maximum file size")
	}
	// Allocate memory as data arrives instead of trusting the declared length.
	data, err := io.ReadAll(io.LimitReader(e.r, int64(v[2])))
	if err == nil && uint64(len(data)) < v[2] {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return Entry{}, entryErr(err)
	}
	e.last = v[0]
	out := Entry{Index: v[0], Term: v[1]}
	if flags == entryConf {
		out.Conf = data
	} else if len(data) > 0 {
		out.Data = data
	}
	return out, nil
}

func entryErr(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return ErrCorrupt.WithHint("the file is truncated in the middle of a log entry")
	}
	return err
}
