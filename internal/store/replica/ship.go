package replica

import (
	"fmt"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// maxHoldBytes is the maximum size to which the log may grow because of Hold.
const maxHoldBytes = 512 << 20

// AppliedAfter returns the applied entries after index, up to about maxBytes but at least one if
// any exist. If the log no longer reaches back that far, ok is false. A caller that copies the log
// should pass the last copied index to Hold, so that later entries are retained.
func (r *Replica) AppliedAfter(index, maxBytes uint64) (entries []Entry, ok bool, err error) {
	applied := r.applied.Load()
	if index >= applied {
		return nil, true, nil
	}
	list, err := r.log.Entries(index+1, applied+1, maxBytes)
	if err == raft.ErrCompacted { // raft.Storage returns this error unwrapped
		return nil, false, nil
	}
	if err != nil {
		return nil, false, fmt.Errorf("failed to read the log after entry %d: %w", index, err)
	}
	out := make([]Entry, len(list))
	for i, e := range list {
		out[i] = Entry{Index: e.GetIndex(), Term: e.GetTerm()}
		if e.GetType() == pb.EntryNormal {
			out[i].Data = e.GetData()
			continue
		}
		_, context, err := decodeConf(e)
		if err != nil {
			return nil, false, err
		}
		_, out[i].Conf = splitConfContext(context)
	}
	return out, true, nil
}

// Hold retains the entries after index, unless the log grows beyond maxHoldBytes. Hold(0) releases
// them.
func (r *Replica) Hold(index uint64) { r.hold.Store(index) }

// cutTo returns the index up to which the log may be trimmed. Entries can be trimmed if they are
// durable in the machine, not retained by Hold, and not needed to bring a received state up to
// date.
func (r *Replica) cutTo(durable uint64, disk int64) uint64 {
	if needed := r.repair.hold.Load(); needed != 0 {
		durable = min(durable, needed)
	}
	if held := r.hold.Load(); held != 0 && disk <= maxHoldBytes {
		return min(durable, held)
	}
	return durable
}
