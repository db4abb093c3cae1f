package replica

import (
	"fmt"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// AppliedAfter returns the applied entries after index, up to about maxBytes but at least one if
// any exist. If the log no longer reaches back that far, ok is false. A caller that copies the log
// should pass the last copied index to Hold, so that later entries are retained.
func (r *Replica) AppliedAfter(index, maxBytes uint64) (entries []Entry, ok bool, err error) {
	return r.entriesAfter(index, r.applied.Load(), maxBytes)
}

// entriesAfter is like AppliedAfter, but returns entries up to last.
func (r *Replica) entriesAfter(index, last, maxBytes uint64) (entries []Entry, ok bool, err error) {
	if index >= last {
		return nil, true, nil
	}
	list, err := r.log.Entries(index+1, last+1, maxBytes)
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
