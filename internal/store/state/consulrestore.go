package state

import (
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const kindConsulRestore requestKind = 16

// ConsulRestore replaces all Consul KV entries and the entire catalog with the contents of Ops; see
// catalog.Replace. Its result is a *catalog.Outcome, even if an operation failed and nothing was
// changed.
type ConsulRestore struct {
	Ops []catalog.Op
}

func (*ConsulRestore) kind() requestKind   { return kindConsulRestore }
func (*ConsulRestore) level() uint32       { return 4 }
func (*ConsulRestore) name() string        { return "consul snapshot restore" }
func (*ConsulRestore) space() mvcc.SpaceID { return mvcc.SpaceConsulKV } // also affects SpaceCatalog

func (r *ConsulRestore) size() int { return 16 + catalog.OpsSize(r.Ops) }

func (r *ConsulRestore) encode(b []byte) ([]byte, error) {
	return appendBytes(b, catalog.AppendOps(nil, r.Ops)), nil
}

func (r *ConsulRestore) decode(d *decoder) Request {
	var err error
	if r.Ops, err = catalog.DecodeOps(d.Bytes()); err != nil {
		d.Fail()
	}
	return r
}

func (r *ConsulRestore) validate() *fault.Error {
	for i := range r.Ops {
		if !r.Ops[i].Restores() {
			return ErrMalformed
		}
	}
	return nil
}

func (r *ConsulRestore) cost() int64 {
	return kvOverhead*int64(len(r.Ops)) + int64(catalog.OpsSize(r.Ops))
}

func (*ConsulRestore) authorize(a authorizer, who policy.Principal) (*fault.Error, error) {
	return a.consulAccess(&who, policy.RoleNone), nil
}

func (r *ConsulRestore) apply(a *application) (any, *fault.Error, error) {
	outcome, err := catalog.Replace(a.writer(mvcc.SpaceConsulKV), a.writer(mvcc.SpaceCatalog), catalog.Batch{Ops: r.Ops, Time: a.clock.time, Level: a.cluster.level})
	if err != nil {
		return nil, nil, err
	}
	return &outcome, nil, nil
}

// ConsulCopy is the Consul data in a snapshot. It is valid until the snapshot is closed.
type ConsulCopy struct {
	SnapshotInfo
	Modified uint64 // at least the revision of the latest change

	rows             *Snapshot
	kv, catalogSpace *mvcc.Space
}

// ConsulCopy returns the KV entries, catalog and sessions in the snapshot.
func (s *Snapshot) ConsulCopy() (*ConsulCopy, error) {
	c := &ConsulCopy{SnapshotInfo: s.info, rows: s}
	var err error
	if c.kv, err = mvcc.OpenSpace(s.rows, mvcc.SpaceConsulKV); err != nil {
		return nil, err
	}
	if c.catalogSpace, err = mvcc.OpenSpace(s.rows, mvcc.SpaceCatalog); err != nil {
		return nil, err
	}
	c.Modified = uint64(max(1, c.kv.Revision(), c.catalogSpace.Revision()))
	return c, nil
}

// Each calls f with each of the operations that recreate the data. See catalog.Copy.
func (c *ConsulCopy) Each(f func(*catalog.Op) error) error {
	return catalog.Copy(c.rows.rows, c.kv, c.catalogSpace, f)
}
