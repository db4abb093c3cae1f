package state

import (
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

var errExpiryOnly = ErrPermissionDenied.WithHint("only the leader can expire a session; destroy the session instead")

// CatalogRow implements catalog.RowReader for the batch being built.
func (a *application) CatalogRow(key []byte) (mvcc.KV, bool, error) {
	return a.writer(mvcc.SpaceCatalog).Get(key, true)
}

// CatalogRow implements catalog.RowReader for the published state.
func (m *Machine) CatalogRow(key []byte) (mvcc.KV, bool, error) {
	page, err := m.spaces[mvcc.SpaceCatalog].Read(m.engine, mvcc.Query{Span: storage.KeySpan(key), NoCount: true})
	if err != nil || len(page.KVs) == 0 {
		return mvcc.KV{}, false, err
	}
	return page.KVs[0], true, nil
}

// FirstCatalogKey implements catalog.RowSeeker for the batch being built.
func (a *application) FirstCatalogKey(span storage.Span) ([]byte, error) {
	return firstKey(a.writer(mvcc.SpaceCatalog).Read(mvcc.Query{Span: span, Limit: 1, NoCount: true}))
}

// FirstCatalogKey implements catalog.RowSeeker for the published state.
func (m *Machine) FirstCatalogKey(span storage.Span) ([]byte, error) {
	return firstKey(m.spaces[mvcc.SpaceCatalog].Read(m.engine, mvcc.Query{Span: span, Limit: 1, NoCount: true}))
}

func firstKey(page mvcc.Page, err error) ([]byte, error) {
	if err != nil || len(page.KVs) == 0 {
		return nil, err
	}
	return page.KVs[0].Key, nil
}

// authorize checks that every operation is allowed.
func (r *ConsulTxn) authorize(a authorizer, who policy.Principal) (*fault.Error, error) {
	for i := range r.Ops {
		f, err := a.consulOp(&who, r.Ops, i)
		if op := &r.Ops[i]; op.Pair != nil {
			f = withConsulKey(f, verbOf(op), op.Pair.Key)
		}
		if f != nil || err != nil {
			return f, err
		}
	}
	if len(r.Ops) == 0 { // even an empty result would reveal that the caller was accepted
		return a.allConsul(&who), nil
	}
	return nil, nil
}

// DeniedOps returns a Failure for each operation that who may not apply.
func (m *Machine) DeniedOps(who policy.Principal, ops []catalog.Op) ([]catalog.Failure, error) {
	a := m.authorizer()
	var denied []catalog.Failure
	for i := range ops {
		f, err := a.consulOp(&who, ops, i)
		if err != nil {
			return nil, err
		}
		if f != nil {
			denied = append(denied, catalog.Failure{Op: i, Kind: catalog.Refused, What: "Permission denied: " + f.Hint})
		}
	}
	return denied, nil
}

// allConsul allows callers that may read and replace all of Consul's data, including its tokens.
func (a *authorizer) allConsul(who *policy.Principal) *fault.Error {
	return a.check(who, policy.Write, &policy.Resource{Space: policy.ACL})
}

// consulOp authorizes ops[i].
func (a *authorizer) consulOp(who *policy.Principal, ops []catalog.Op, i int) (*fault.Error, error) {
	op := &ops[i]
	if op.Verb == catalog.SessionExpire {
		if systemOnly(who) != nil {
			return errExpiryOnly, nil
		}
		return nil, nil
	}
	if who.ACL() == policy.ACLOff && a.view.Subject(who) == nil {
		return a.withoutRules(who, op)
	}
	if f := a.check(who, policy.Browse, &policy.Resource{Space: policy.Node}); f != nil {
		return f, nil
	}
	if !op.WellFormed() {
		return ErrMalformed, nil
	}
	needs, err := catalog.Needed(ops, i, a.facts)
	if err != nil {
		return nil, err
	}
	for _, n := range &needs {
		if n.Space == policy.NoSpace {
			continue
		}
		if n.OrNode != "" && policy.Decide(&a.view, who, policy.Write, &policy.Resource{Space: policy.Node, Name: n.OrNode}).Allowed {
			continue
		}
		if f := a.check(who, n.Verb, &policy.Resource{Space: n.Space, Name: n.Name, Prefix: n.Prefix}); f != nil {
			return f, nil
		}
	}
	return a.heldKeys(who, op)
}

// withoutRules authorizes an operation of a caller whose permissions do not depend on the names of
// keys and services. Such a caller has all permissions, none, or those of an agent certificate,
// which depend on the node that the operation changes.
func (a *authorizer) withoutRules(who *policy.Principal, op *catalog.Op) (*fault.Error, error) {
	verb, r := verbOf(op), policy.Resource{Space: policy.Node}
	if op.Pair != nil {
		r.Space = policy.Key
	}
	d := policy.Decide(&a.view, who, verb, &r)
	if d.Basis == policy.OtherNode {
		own, err := op.BelongsTo(who.Name(), a.facts.CatalogRow)
		if err != nil {
			return nil, err
		}
		if own {
			r.Owner = who.Name()
		}
	}
	return a.check(who, verb, &r), nil
}

func verbOf(op *catalog.Op) policy.Verb {
	if op.Verb.Writes() {
		return policy.Write
	}
	return policy.Read
}

// AuthorizeLookup returns a fault unless who may run the query q, including as a blocking query.
// The answer to any query other than QueryPair must then be filtered.
func (m *Machine) AuthorizeLookup(who policy.Principal, q catalog.Query) error {
	a := m.authorizer()
	verb, r := policy.Browse, policy.Resource{Space: policy.Node}
	switch {
	case q.Kind == catalog.QueryPair:
		verb, r = policy.Read, policy.Resource{Space: policy.Key, Name: q.Name}
	case q.Kind == catalog.QueryPairs || q.Kind == catalog.QueryKeys || q.Kind == catalog.QueryLocks:
		r.Space = policy.Key
	case q.Kind < catalog.QueryPair || q.Kind > catalog.QuerySessions:
		return ErrMalformed
	}
	f := a.check(&who, verb, &r)
	if q.Kind == catalog.QueryPairs || q.Kind == catalog.QueryKeys {
		f = withConsulKey(f, policy.Read, q.Name)
	}
	return asError(f, nil)
}

// AuthorizeResource returns a fault unless who may apply verb to r.
func (m *Machine) AuthorizeResource(who policy.Principal, verb policy.Verb, r policy.Resource) error {
	a := m.authorizer()
	return asError(a.check(&who, verb, &r), nil)
}
