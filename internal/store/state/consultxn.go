package state

import (
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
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

// Permission errors for Consul's spaces.
var (
	ErrAgentOwnNode = ErrPermissionDenied.WithHint("an agent certificate may register, update and remove only the node with the same name " +
		"and that node's services, checks and sessions; use an admin certificate for other nodes")
	ErrNoConsulAccess = ErrPermissionDenied.WithHint("this certificate's role has no access to Consul's catalog and KV store, " +
		"and this build does not support access rules for them; use an admin certificate, or an agent certificate for the catalog")
	errExpiryOnly = ErrPermissionDenied.WithHint("only the leader can expire a session; destroy the session instead")
)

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
	return appendBytes(b, catalog.AppendOps(nil, r.Ops)), nil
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
	outcome, err := catalog.Apply(a.writer(mvcc.SpaceConsulKV), a.writer(mvcc.SpaceCatalog),
		catalog.Batch{Ops: r.Ops, Time: a.clock.time, Level: a.cluster.level}, a.who.Kind() == policy.System)
	if err != nil {
		return nil, nil, err
	}
	for i := range r.Ops {
		if p := r.Ops[i].Pair; p != nil && (a.m.testHook != nil || faultinject.Poison.Planted()) {
			a.changed([]byte(p.Key))
		}
	}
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

func (a *application) catalogRow(key []byte) (mvcc.KV, bool, error) {
	return a.writer(mvcc.SpaceCatalog).Get(key, true)
}

func (m *Machine) catalogRow(key []byte) (mvcc.KV, bool, error) {
	page, err := m.spaces[mvcc.SpaceCatalog].Read(m.engine, mvcc.Query{Span: storage.KeySpan(key), NoCount: true})
	if err != nil || len(page.KVs) == 0 {
		return mvcc.KV{}, false, err
	}
	return page.KVs[0], true, nil
}

// authorize checks that every operation is allowed.
func (r *ConsulTxn) authorize(a authorizer, who policy.Principal) (*fault.Error, error) {
	for i := range r.Ops {
		if f, err := a.consulOp(&who, &r.Ops[i]); f != nil || err != nil {
			return f, err
		}
	}
	if len(r.Ops) == 0 { // even an empty result would reveal that the caller was accepted
		return a.consulAccess(&who, policy.RoleNone), nil
	}
	return nil, nil
}

// consulAccess allows callers with full access to Consul's spaces, and callers whose certificate
// has the given role.
func (a *authorizer) consulAccess(who *policy.Principal, role policy.Role) *fault.Error {
	switch {
	case who.IsAdmin() || who.Kind() == policy.Member:
		return nil
	case who.OpenWhenAuthOff() && !a.auth.enabled:
		return nil
	case role != policy.RoleNone && who.Kind() == policy.Holder && who.Role() == role:
		return nil
	}
	return ErrNoConsulAccess
}

// consulOp authorizes one operation. An agent may read the whole catalog but write only the rows of
// its own node.
func (a *authorizer) consulOp(who *policy.Principal, op *catalog.Op) (*fault.Error, error) {
	if op.Verb == catalog.SessionExpire {
		if systemOnly(who) != nil {
			return errExpiryOnly, nil
		}
		return nil, nil
	}
	if a.consulAccess(who, policy.RoleNone) == nil {
		return nil, nil
	}
	if f := a.consulAccess(who, policy.RoleAgent); f != nil {
		return f, nil
	}
	if op.Pair != nil {
		return ErrNoConsulAccess, nil
	}
	if !op.Verb.Writes() {
		return nil, nil
	}
	own, err := op.BelongsTo(who.Name(), a.facts.catalogRow)
	if err != nil || own {
		return nil, err
	}
	return ErrAgentOwnNode, nil
}

// AuthorizeLookup returns a fault unless who may run the query q, including as a blocking query.
func (m *Machine) AuthorizeLookup(who policy.Principal, q catalog.Query) error {
	a := authorizer{auth: m.auth.Load()}
	role := policy.RoleAgent
	switch space, _ := catalog.Watched(q); space {
	case mvcc.SpaceCatalog:
	case mvcc.SpaceConsulKV:
		role = policy.RoleNone
	default:
		return ErrMalformed
	}
	return asError(a.consulAccess(&who, role), nil)
}
