package state

import (
	"errors"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const kindConsulTxn requestKind = 12

// ConsulTxn is an atomic batch of operations on Consul's catalog and KV store. Its result is a
// *catalog.Outcome, even if operations failed.
type ConsulTxn struct {
	Ops []catalog.Op
}

// SessionEffect reports that a session was created or destroyed. TTL is the string that the client
// provided, and is empty if the session has no TTL.
type SessionEffect struct {
	ID    string
	TTL   string
	Ended bool
}

// MaxConsulOps is the maximum number of operations in a ConsulTxn. The API layer enforces a lower
// limit on clients.
const MaxConsulOps = 4096

func (*ConsulTxn) kind() requestKind   { return kindConsulTxn }
func (*ConsulTxn) level() uint32       { return 2 }
func (*ConsulTxn) space() mvcc.SpaceID { return mvcc.SpaceConsulKV } // also affects SpaceCatalog

// name returns the audit name of the first operation.
func (r *ConsulTxn) name() string {
	if len(r.Ops) == 0 {
		return "discovery"
	}
	switch v := r.Ops[0].Verb; {
	case v <= catalog.KVCheckNotExists:
		return "consul kv"
	case v <= catalog.NodeDeleteCAS:
		return "catalog node"
	case v <= catalog.ServiceDeleteCAS:
		return "catalog service"
	case v <= catalog.CheckDeleteCAS:
		return "catalog check"
	default:
		return "consul session"
	}
}

func (r *ConsulTxn) size() int { return 16 + catalog.OpsSize(r.Ops) }

func (r *ConsulTxn) encode(b []byte) ([]byte, error) {
	return wire.AppendBytes(b, catalog.AppendOps(nil, r.Ops)), nil
}

func (r *ConsulTxn) decode(d *decoder) Request {
	var err error
	if r.Ops, err = catalog.DecodeOps(d.Bytes()); err != nil {
		d.Fail()
	}
	return r
}

func (r *ConsulTxn) validate() *fault.Error {
	if len(r.Ops) == 0 {
		return ErrMalformed
	}
	if len(r.Ops) > MaxConsulOps {
		return ErrTooManyOps
	}
	for i := range r.Ops {
		if !r.Ops[i].WellFormed() {
			return ErrMalformed
		}
	}
	return nil
}

// cost returns the number of bytes written, including the overhead of each row.
func (r *ConsulTxn) cost() int64 {
	sum := int64(0)
	for i := range r.Ops {
		if r.Ops[i].Verb.Grows() {
			sum += kvOverhead + int64(catalog.OpsSize(r.Ops[i:i+1]))
		}
	}
	return sum
}

func (r *ConsulTxn) apply(a *application) (any, *fault.Error, error) {
	if f := a.checkConsulTxn(r); f != nil {
		return nil, f, nil
	}
	before := a.writer(mvcc.SpaceConsulKV).Revision()
	batch := catalog.Batch{Ops: r.Ops, Time: a.clock.time, Level: a.cluster.level, DiskFull: a.cluster.diskMayBeFull(), Guard: a.keyGuard()}
	outcome, err := catalog.Apply(a.writer(mvcc.SpaceConsulKV), a.writer(mvcc.SpaceCatalog), batch, a.who.Kind() == policy.System)
	if errors.Is(err, catalog.ErrDiskFull) {
		return nil, ErrNoSpace, nil
	}
	if errors.Is(err, catalog.ErrHeldKey) {
		return nil, errHeldKey, nil
	}
	if err != nil {
		return nil, nil, err
	}
	for i := range r.Ops {
		if p := r.Ops[i].Pair; p != nil && (a.m.testHook != nil || faultinject.Poison.Planted()) {
			a.changed([]byte(p.Key))
		}
	}
	outcome.KVBefore, outcome.KVAfter = before, a.writer(mvcc.SpaceConsulKV).Revision()
	a.read += outcome.Size()
	return &outcome, nil, nil
}

// sessions reports the sessions that the SpaceCatalog events create or destroy.
func (a *application) sessions(events []mvcc.RevisionEvents) error {
	for i := range events {
		for j := range events[i].Events {
			s, ended, ok, err := catalog.SessionChange(&events[i].Events[j])
			if err != nil {
				return err
			}
			if ok {
				a.out.Effects.Sessions = append(a.out.Effects.Sessions, SessionEffect{ID: s.ID, TTL: s.TTL, Ended: ended})
			}
		}
	}
	return nil
}
