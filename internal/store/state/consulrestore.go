package state

import (
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const (
	kindConsulRestore     requestKind = 16
	kindConsulRestoreACLs requestKind = 19 // a ConsulRestore that also replaces the ACL objects
)

// ConsulRestore replaces all Consul KV entries and the entire catalog with the contents of Ops; see
// catalog.Replace. Its result is a *ConsulRestoreResult, even if an operation failed and nothing
// was changed.
type ConsulRestore struct {
	Ops []catalog.Op
	// ACLs, if not nil, is applied together with Ops. It may contain only Clear and Import
	// operations on Consul's ACL objects.
	ACLs *access.Change
}

// ConsulRestoreResult is the result of a ConsulRestore.
type ConsulRestoreResult struct {
	catalog.Outcome
	Omitted OmittedTokens
}

// OmittedTokens counts the tokens of a Consul snapshot that were not restored.
type OmittedTokens struct {
	Deleted    int // this cluster has recorded their deletion
	Overflowed int // this cluster lacks them, and has deleted more tokens than it can record
	Forgotten  int // this cluster lacks them, and the snapshot is older than its records of deletions
	// LockedOut is true if tokens were omitted, and no token can manage ACLs.
	LockedOut bool
}

func (r *ConsulRestore) kind() requestKind {
	if r.ACLs != nil {
		return kindConsulRestoreACLs
	}
	return kindConsulRestore
}

func (r *ConsulRestore) level() uint32 {
	if r.ACLs != nil {
		return AccessLevel
	}
	return 4
}

func (*ConsulRestore) name() string        { return "consul snapshot restore" }
func (*ConsulRestore) space() mvcc.SpaceID { return mvcc.SpaceConsulKV } // also affects SpaceCatalog

func (r *ConsulRestore) size() int {
	n := 16 + catalog.OpsSize(r.Ops)
	if r.ACLs != nil {
		n += 16 + len(access.AppendChange(nil, r.ACLs))
	}
	return n
}

func (r *ConsulRestore) encode(b []byte) ([]byte, error) {
	if b = wire.AppendBytes(b, catalog.AppendOps(nil, r.Ops)); r.ACLs != nil {
		b = wire.AppendBytes(b, access.AppendChange(nil, r.ACLs))
	}
	return b, nil
}

func (r *ConsulRestore) decodeWithACLs(d *decoder) Request {
	r.decode(d)
	ch := d.accessChange()
	r.ACLs = &ch
	return r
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
	if r.ACLs == nil {
		return nil
	}
	for _, op := range r.ACLs.Ops {
		if op.Verb != access.Clear && op.Verb != access.Import || op.Object != nil && op.Object.Kind() > access.KindToken {
			return ErrMalformed
		}
	}
	return r.ACLs.Validate()
}

func (r *ConsulRestore) cost() int64 {
	return kvOverhead*int64(len(r.Ops)) + int64(catalog.OpsSize(r.Ops))
}

func (*ConsulRestore) authorize(a authorizer, who policy.Principal) (*fault.Error, error) {
	return a.allConsul(&who), nil
}

func (r *ConsulRestore) apply(a *application) (any, *fault.Error, error) {
	var acls *access.Result
	change := r.ACLs
	if change != nil {
		if a.cluster.level >= RevocationLevel {
			change = a.access.WithoutOverflowed(*change)
		}
		var f *fault.Error
		if acls, f = a.access.Apply(change, a.clock.time); f != nil {
			return nil, f, nil
		}
	}
	outcome, err := catalog.Replace(a.writer(mvcc.SpaceConsulKV), a.writer(mvcc.SpaceCatalog), catalog.Batch{Ops: r.Ops, Time: a.clock.time, Level: a.cluster.level})
	if err != nil {
		return nil, nil, err
	}
	result := &ConsulRestoreResult{Outcome: outcome}
	if acls != nil && len(outcome.Failures) == 0 {
		a.storeAccess(acls)
		result.Omitted = OmittedTokens{Deleted: acls.Revoked, Overflowed: len(r.ACLs.Ops) - len(change.Ops)}
	}
	return result, nil, nil
}

// ConsulCopy is the Consul data in a snapshot. It is valid until the snapshot is closed.
type ConsulCopy struct {
	SnapshotInfo
	Modified uint64       // at least the revision of the latest change
	Access   *access.View // the ACL objects

	rows             *Snapshot
	kv, catalogSpace *mvcc.Space
}

// ConsulCopy returns the KV entries, catalog, sessions and ACL objects in the snapshot.
func (s *Snapshot) ConsulCopy() (*ConsulCopy, error) {
	c := &ConsulCopy{SnapshotInfo: s.info, rows: s}
	var err error
	if c.kv, err = mvcc.OpenSpace(s.rows, mvcc.SpaceConsulKV); err != nil {
		return nil, err
	}
	if c.catalogSpace, err = mvcc.OpenSpace(s.rows, mvcc.SpaceCatalog); err != nil {
		return nil, err
	}
	if c.Access, err = loadAccess(s.rows); err != nil {
		return nil, err
	}
	c.Modified = max(c.Access.Revision(), uint64(max(c.kv.Revision(), c.catalogSpace.Revision())))
	return c, nil
}

// Each calls f with each of the operations that recreate the data. See catalog.Copy.
func (c *ConsulCopy) Each(f func(*catalog.Op) error) error {
	return catalog.Copy(c.rows.rows, c.kv, c.catalogSpace, f)
}
