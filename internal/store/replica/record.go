package replica

import (
	"encoding/binary"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/base/wire"
)

// Record kinds. Each frame of a segment contains one record.
const (
	recordAppend = 1 // entries, which replace any existing entries at or after their first index
	recordReset  = 2 // invalidates all earlier records; the log starts after prev
)

const flagHardState = 1

// hardState is the raft state that a member must persist: its term and vote. The commit index may
// lag behind the latest known value.
type hardState struct{ term, vote, commit uint64 }

// position identifies a log entry.
type position struct{ index, term uint64 }

// record is the payload of one frame: the kind, flags, hard state, position before the first entry,
// and entries.
type record struct {
	kind    byte
	hard    hardState
	hasHard bool
	prev    position
	entries []*pb.Entry
}

func (c *record) append(b []byte) []byte {
	flags := byte(0)
	if c.hasHard {
		flags = flagHardState
	}
	b = append(b, c.kind, flags)
	if c.hasHard {
		for _, v := range [...]uint64{c.hard.term, c.hard.vote, c.hard.commit} {
			b = binary.AppendUvarint(b, v)
		}
	}
	b = binary.AppendUvarint(b, c.prev.index)
	b = binary.AppendUvarint(b, c.prev.term)
	return appendEntries(b, c.entries)
}

func (c *record) size() int { return 2 + 5*binary.MaxVarintLen64 + entriesSize(c.entries) }

func decodeRecord(b []byte) (record, error) {
	r := reader{wire.Reader{B: b}}
	c := record{kind: r.Byte()}
	flags := r.Byte()
	if flags&flagHardState != 0 {
		c.hasHard = true
		c.hard = hardState{r.Uvarint(), r.Uvarint(), r.Uvarint()}
	}
	c.prev = position{r.Uvarint(), r.Uvarint()}
	c.entries = r.entries()
	if err := r.end("log record"); err != nil {
		return record{}, err
	}
	if flags&^flagHardState != 0 || c.kind != recordAppend && (c.kind != recordReset || len(c.entries) > 0) {
		return record{}, fmt.Errorf("invalid log record (kind %d, flags %#x): %w", c.kind, flags, errMalformed)
	}
	return c, c.consecutive()
}

// consecutive returns an error unless the entries are consecutive and immediately follow prev.
func (c *record) consecutive() error {
	term := c.prev.term
	for i, e := range c.entries {
		if e.GetIndex() != c.prev.index+1+uint64(i) || e.GetTerm() < term {
			return fmt.Errorf("invalid log record: entry %d of term %d cannot follow %v: %w", e.GetIndex(), e.GetTerm(), c.prev, errMalformed)
		}
		term = e.GetTerm()
	}
	return nil
}
