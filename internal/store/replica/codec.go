package replica

import (
	"encoding/binary"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/base/wire"
)

var errMalformed = errors.New("malformed")

// reader extends wire.Reader with the field types used only in frames and log records.
type reader struct{ wire.Reader }

// bounded returns a length-prefixed string of at most limit bytes, aliasing the input.
func (r *reader) bounded(limit int) []byte {
	n := r.Uvarint()
	if n > uint64(limit) {
		r.Fail()
	}
	return r.Take(n)
}

// ids reads a length-prefixed list of member IDs.
func (r *reader) ids() []uint64 {
	n := r.Uvarint()
	if n > uint64(len(r.B)) || n > maxMembers {
		r.Fail()
		return nil
	}
	ids := make([]uint64, 0, n)
	for range n {
		ids = append(ids, r.Uvarint())
	}
	return ids
}

// end returns an error if the input was malformed or was not fully consumed.
func (r *reader) end(what string) error {
	if !r.Done() {
		return fmt.Errorf("%s: %w", what, errMalformed)
	}
	return nil
}

func appendIDs(b []byte, ids []uint64) []byte {
	b = binary.AppendUvarint(b, uint64(len(ids)))
	for _, id := range ids {
		b = binary.AppendUvarint(b, id)
	}
	return b
}

// maxMembers limits the length of a decoded member list.
const maxMembers = 1024

// entryBox holds a decoded entry together with the values it points to, so that decoding needs only
// one allocation.
type entryBox struct {
	e           pb.Entry
	term, index uint64
	typ         pb.EntryType
}

// appendEntries appends the encoding of entries to b: the count, the index of the first entry (0 if
// the entries have no indexes yet), and the term, type and data of each entry. Indexes, if set,
// must be consecutive.
func appendEntries(b []byte, entries []*pb.Entry) []byte {
	b = binary.AppendUvarint(b, uint64(len(entries)))
	if len(entries) == 0 {
		return b
	}
	b = binary.AppendUvarint(b, entries[0].GetIndex())
	for _, e := range entries {
		b = binary.AppendUvarint(b, e.GetTerm())
		b = append(b, byte(e.GetType()))
		b = wire.AppendBytes(b, e.GetData())
	}
	return b
}

func entriesSize(entries []*pb.Entry) int {
	n := 2 * binary.MaxVarintLen64
	for _, e := range entries {
		n += len(e.GetData()) + 2*binary.MaxVarintLen64 + 1
	}
	return n
}

// entries decodes the output of appendEntries. The data of the returned entries aliases the input.
func (r *reader) entries() []*pb.Entry {
	n := r.Uvarint()
	if n == 0 {
		return nil
	}
	if n > uint64(len(r.B))/3 { // an entry takes at least three bytes
		r.Fail()
		return nil
	}
	first := r.Uvarint()
	if first+n < first {
		r.Bad = true
		return nil
	}
	boxes := make([]entryBox, n)
	entries := make([]*pb.Entry, n)
	for i := range boxes {
		x := &boxes[i]
		x.term = r.Uvarint()
		x.typ = pb.EntryType(r.Byte())
		data := r.bounded(len(r.B))
		if x.typ > pb.EntryConfChangeV2 {
			r.Bad = true
		}
		if first != 0 {
			x.index = first + uint64(i)
			x.e.Index = &x.index
		}
		x.e.Term, x.e.Type = &x.term, &x.typ
		if len(data) > 0 {
			x.e.Data = data
		}
		entries[i] = &x.e
	}
	if r.Bad {
		return nil
	}
	return entries
}

// messageBox holds the values that a decoded message points to.
type messageBox struct {
	m                                                        pb.Message
	typ                                                      pb.MessageType
	to, from, term, logTerm, index, commit, vote, rejectHint uint64
	reject                                                   bool
}

// appendMessage appends the encoding of a raft message to b. It is not used for snapshots, which
// are sent over a separate connection.
func appendMessage(b []byte, m *pb.Message) []byte {
	b = append(b, byte(m.GetType()))
	if m.GetReject() {
		b = append(b, 1)
	} else {
		b = append(b, 0)
	}
	for _, v := range [...]uint64{m.GetTo(), m.GetFrom(), m.GetTerm(), m.GetLogTerm(), m.GetIndex(), m.GetCommit(), m.GetVote(), m.GetRejectHint()} {
		b = binary.AppendUvarint(b, v)
	}
	b = wire.AppendBytes(b, m.GetContext())
	return appendEntries(b, m.GetEntries())
}

func messageSize(m *pb.Message) int {
	return 2 + 9*binary.MaxVarintLen64 + len(m.GetContext()) + entriesSize(m.GetEntries())
}

// decodeMessage decodes the output of appendMessage. It rejects messages that would make raft panic
// and message types that members never send over a link. The returned message aliases b.
func decodeMessage(b []byte) (*pb.Message, error) {
	r := reader{wire.Reader{B: b}}
	x := new(messageBox)
	x.typ = pb.MessageType(r.Byte())
	flags := r.Byte()
	x.reject = flags == 1
	for _, v := range [...]*uint64{&x.to, &x.from, &x.term, &x.logTerm, &x.index, &x.commit, &x.vote, &x.rejectHint} {
		*v = r.Uvarint()
	}
	m := &x.m
	m.Type, m.To, m.From, m.Term, m.LogTerm, m.Index, m.Commit = &x.typ, &x.to, &x.from, &x.term, &x.logTerm, &x.index, &x.commit
	m.Vote, m.RejectHint, m.Reject = &x.vote, &x.rejectHint, &x.reject
	if c := r.bounded(maxContext); len(c) > 0 {
		m.Context = c
	}
	m.Entries = r.entries()
	if err := r.end("message"); err != nil {
		return nil, err
	}
	if flags > 1 {
		return nil, fmt.Errorf("invalid message flags: %w", errMalformed)
	}
	return m, checkMessage(m)
}

// maxContext limits the size of a message's context, which holds a read ID or a campaign type.
const maxContext = 64

// checkMessage returns an error for a message that raft could not have sent.
func checkMessage(m *pb.Message) error {
	bad := func(what string) error { return fmt.Errorf("%s: %s: %w", m.GetType(), what, errMalformed) }
	if m.GetTo() == 0 || m.GetFrom() == 0 || raft.IsLocalMsgTarget(m.GetFrom()) || raft.IsLocalMsgTarget(m.GetTo()) {
		return bad("sender or recipient")
	}
	n := len(m.GetEntries())
	switch m.GetType() {
	case pb.MsgApp:
		return checkAppend(m, bad)
	case pb.MsgReadIndex, pb.MsgReadIndexResp:
		if n != 1 {
			return bad("entries")
		}
		if m.GetType() == pb.MsgReadIndexResp && m.GetTerm() == 0 || m.GetType() == pb.MsgReadIndex && m.GetTerm() != 0 {
			return bad("term")
		}
		return nil
	case pb.MsgHeartbeat, pb.MsgHeartbeatResp:
		if c := len(m.GetContext()); c != 0 && c != 8 {
			return bad("context")
		}
	case pb.MsgAppResp, pb.MsgVote, pb.MsgVoteResp, pb.MsgPreVote, pb.MsgPreVoteResp, pb.MsgTimeoutNow:
	default:
		return bad("unexpected message type")
	}
	if n != 0 {
		return bad("entries")
	}
	if m.GetTerm() == 0 {
		return bad("term")
	}
	return nil
}

func checkAppend(m *pb.Message, bad func(string) error) error {
	if m.GetTerm() == 0 || m.GetLogTerm() > m.GetTerm() {
		return bad("term")
	}
	term := m.GetLogTerm()
	for i, e := range m.GetEntries() {
		if e.GetIndex() != m.GetIndex()+1+uint64(i) || e.GetTerm() < term || e.GetTerm() > m.GetTerm() {
			return bad("entries")
		}
		term = e.GetTerm()
	}
	return nil
}
