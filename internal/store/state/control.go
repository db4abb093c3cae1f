package state

import (
	"errors"
	"io"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// The control state is the state without client keys, leases and the catalog. The control state
// consists of the machine's metadata, SpaceCA and SpaceSystem. Requests on the control state never
// depend on client data, so replaying them on a copy of the control state reproduces the cluster's
// results. A restore replays these requests to determine what happened after the recovery point.

func isControlRow(key []byte) bool {
	return key[0] == machineSpace || !isClientSpace(mvcc.SpaceID(key[0]))
}

// CopyControl copies the control state of from into the empty engine to.
func CopyControl(from, to *storage.Engine) error {
	b := to.NewBatch()
	defer b.Close()
	for _, first := range []byte{machineSpace, byte(mvcc.SpaceCA), byte(mvcc.SpaceSystem)} {
		it, err := from.NewIter(storage.Span{Start: []byte{first}, End: []byte{first + 1}})
		if err != nil {
			return err
		}
		for ok := it.First(); ok && err == nil; ok = it.Next() {
			if b.Set(it.Key(), it.Value()); b.Bytes() >= loadBytes {
				err = to.Apply(b)
				b.Reset()
			}
		}
		if err = errors.Join(err, it.Close()); err != nil {
			return err
		}
	}
	return to.Apply(b)
}

// ReadControl is like ReadSnapshot, but stores only the control state.
func ReadControl(r io.Reader, e *storage.Engine) (SnapshotInfo, error) {
	return readSnapshot(r, e, isControlRow)
}

// ControlCalls returns the calls of the batch that can change the control state.
func (b *Batch) ControlCalls() []Call {
	var calls []Call
	for _, c := range b.Calls {
		if _, lease := c.Request.(*LeaseCheckpoint); lease {
			continue
		}
		if space := c.Request.space(); space == 0 || !isClientSpace(space) {
			calls = append(calls, Call{Who: b.Principals[c.Who], Request: c.Request})
		}
	}
	return calls
}
