package backupfile

import (
	"bufio"
	"encoding/binary"
	"errors"
	"io"

	"holdfast.dev/holdfast/internal/base/limits"
)

// Entry is one entry of the log as a file of KindLog carries it.
type Entry struct {
	Index, Term uint64
	Data        []byte // a batch of commands
	Conf        []byte // a change of the membership; never together with Data
}

const entryConf = 1 // flag

// A file holds about 8 MiB of entries, or a single larger one. Who reads it keeps them until the signature has been checked, so a file that
// anybody may have made must not ask for more memory. entryRoom is counted for each entry beside its data.
const (
	maxEntries = limits.SnapshotFrame + 64<<20
	entryRoom  = 64
)

// AppendEntry writes an entry.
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

// Entries reads the entries of a file of KindLog.
type Entries struct {
	r    *bufio.Reader
	last uint64
	size uint64 // of all so far
}

// NewEntries reads the entries that follow the one at from.
func NewEntries(r io.Reader, from uint64) *Entries {
	return &Entries{r: bufio.NewReader(r), last: from}
}

// Next returns the next entry; io.EOF after the last one.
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
		return Entry{}, ErrDamaged.WithHint("an entry of the log is malformed after entry %d", e.last)
	}
	if e.size += v[2] + entryRoom; e.size > maxEntries {
		return Entry{}, ErrDamaged.WithHint("it has more entries of the log than a file holds")
	}
	// The memory grows with what arrives, not with what the length claims.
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
		return ErrDamaged.WithHint("it ends within an entry of the log")
	}
	return err
}
