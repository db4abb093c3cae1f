package state

import (
	"encoding/binary"
	"fmt"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const kindSetReadOnly requestKind = 17

// readOnlyLevel is the first feature level at which a cluster can be made read-only.
const readOnlyLevel uint32 = 4

// maxSuccessor is the maximum length of SetReadOnly.Successor.
const maxSuccessor = 512

// errReadOnly is returned for changes to client data in a read-only cluster.
var errReadOnly = fault.New(fault.Conflict, "the cluster is read-only")

// SetReadOnly turns read-only mode on or off. A cluster is made read-only when it fails over to
// another cluster. In a read-only cluster, no caller can change keys, leases, Consul KV entries,
// the catalog or users, so their revisions have the same meaning in both clusters. Certificates can
// still be issued and revoked.
//
// The result is the index of the entry as a uint64; no later entry changes client data. A result of
// 0 means that the request was rejected because a different cluster has already taken over, and
// clients could otherwise write to both.
type SetReadOnly struct {
	On        bool
	Successor string // identity and address of the cluster taking over, or empty; fixed once set until On is false
	// Guarded turns read-only mode off only if the cluster's successor is still Successor.
	Guarded bool
}

// ReadOnly describes a read-only cluster.
type ReadOnly struct {
	Since     int64 // Unix milliseconds
	Successor string
	// Index is an applied index that no request for read-only mode has followed. It is not stored,
	// so it can differ between members, and must not affect the result of an entry.
	Index uint64
}

func (*SetReadOnly) kind() requestKind   { return kindSetReadOnly }
func (*SetReadOnly) name() string        { return "read-only" }
func (*SetReadOnly) space() mvcc.SpaceID { return 0 }

func (r *SetReadOnly) level() uint32 {
	if r.Guarded {
		return GuardedWritableLevel
	}
	return readOnlyLevel
}

func (r *SetReadOnly) size() int { return 16 + len(r.Successor) }

func (r *SetReadOnly) encode(b []byte) ([]byte, error) {
	return wire.AppendBytes(append(b, wire.Flag(r.On, 1)|wire.Flag(r.Guarded, 2)), r.Successor), nil
}

func (r *SetReadOnly) decode(d *decoder) Request {
	flags := d.Flags(3)
	r.On, r.Guarded, r.Successor = flags&1 != 0, flags&2 != 0, d.Text()
	return r
}

func (*SetReadOnly) authorize(_ authorizer, who policy.Principal) (*fault.Error, error) {
	return systemOnly(&who), nil
}

func (r *SetReadOnly) validate() *fault.Error {
	if len(r.Successor) > maxSuccessor || r.On && r.Guarded || !r.On && !r.Guarded && r.Successor != "" {
		return ErrMalformed
	}
	return nil
}

func (*SetReadOnly) cost() int64 { return 0 }

func (r *SetReadOnly) apply(a *application) (any, *fault.Error, error) {
	if !r.On {
		if old := a.cluster.readOnly; old != nil {
			if r.Guarded && old.Successor != r.Successor {
				return uint64(0), nil, nil
			}
			a.clusterEdit().readOnly = nil
			a.batch.Delete(readOnlyKey())
		}
		return a.index, nil, nil
	}
	v := &ReadOnly{Since: a.clock.time, Successor: r.Successor, Index: a.index}
	if old := a.cluster.readOnly; old != nil {
		v.Since = old.Since
		if v.Successor == "" {
			v.Successor = old.Successor
		}
		if old.Successor != "" && v.Successor != old.Successor {
			return uint64(0), nil, nil
		}
	}
	a.clusterEdit().readOnly = v
	a.batch.Set(readOnlyKey(), v.encode())
	return a.index, nil, nil
}

func (r *ReadOnly) encode() []byte {
	return wire.AppendBytes(binary.AppendVarint([]byte{rowVersion}, r.Since), r.Successor)
}

// loadReadOnly reads the read-only state. It returns nil if the cluster is not read-only.
func loadReadOnly(r storage.Reader, applied uint64) (*ReadOnly, error) {
	value, ok, err := r.Get(readOnlyKey(), nil)
	if err != nil {
		return nil, fmt.Errorf("state: open: %w", err)
	}
	if !ok {
		return nil, nil
	}
	d := rowDecoder(value)
	row := &ReadOnly{Since: d.Varint(), Successor: d.Text(), Index: applied}
	return row, d.rowErr(tableReadOnly)
}

// ReadOnly returns the cluster's read-only state, or nil if the cluster is not read-only.
func (m *Machine) ReadOnly() *ReadOnly { return m.cluster.Load().readOnly }

// CheckWritable returns a fault if the cluster is read-only.
func (m *Machine) CheckWritable() error {
	if m.ReadOnly() == nil {
		return nil
	}
	return errReadOnly.WithHint("run `holdfast status` to see which cluster has taken over")
}

func (a *application) checkReadOnly(r Request) *fault.Error {
	if a.cluster.readOnly == nil || !changesData(r) {
		return nil
	}
	return errReadOnly
}

// changesData reports whether a request is meant to change client data. Certificates and member
// attributes are not client data.
func changesData(r Request) bool {
	switch r := r.(type) {
	case *AuthChange, *AccessChange, *ConsulTxn, *ConsulRestore, *LeaseGrant, *LeaseRevoke, *LeaseCheckpoint, *Encrypted:
		return true
	case *Put, *Delete:
		return isClientSpace(r.space())
	case *Txn:
		return isClientSpace(r.Space) && !r.ReadOnly()
	}
	return false
}

func isClientSpace(id mvcc.SpaceID) bool { return id != mvcc.SpaceCA && id != mvcc.SpaceSystem }
