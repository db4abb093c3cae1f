package replica

import (
	"fmt"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// heldBytes is the size up to which the log is kept for a reader that copies it, see Hold.
const heldBytes = 512 << 20

// AppliedAfter returns the applied entries after index: at most about maxBytes of them, but at least one if there is any. ok is false
// if the log no longer reaches back that far. A caller that copies the log passes the last index it has copied to Hold, so that the
// entries after it are kept.
func (r *Replica) AppliedAfter(index, maxBytes uint64) (entries []Entry, ok bool, err error) {
	applied := r.applied.Load()
	if index >= applied {
		return nil, true, nil
	}
	list, err := r.log.Entries(index+1, applied+1, maxBytes)
	if err == raft.ErrCompacted { //nolint:errorlint // raft's interface returns it as it is
		return nil, false, nil
	}
	if err != nil {
		return nil, false, fmt.Errorf("read the log after entry %d: %w", index, err)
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

// Hold keeps the entries after index in the log, unless the log has become very large. Hold(0) ends that.
func (r *Replica) Hold(index uint64) { r.hold.Store(index) }

// cutTo returns the index up to which the log may be cut: entries that are durable in the machine, not held by Hold, and not needed to
// bring a received state up to date.
func (r *Replica) cutTo(durable uint64, disk int64) uint64 {
	if needed := r.repair.hold.Load(); needed != 0 {
		durable = min(durable, needed)
	}
	if held := r.hold.Load(); held != 0 && disk <= heldBytes {
		return min(durable, held)
	}
	return durable
}
