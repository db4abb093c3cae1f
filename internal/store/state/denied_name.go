package state

import (
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// DeniedName returns the audit action for the denial of r. A transaction is named for its first
// denied operation on a key, as that operation would have been if it had succeeded.
func (m *Machine) DeniedName(who policy.Principal, r Request) string {
	switch r := r.(type) {
	case *Txn:
		if verb := m.deniedWrite(who, r); verb != "" {
			return "txn " + verb
		}
	case *ConsulTxn:
		if verb := m.deniedConsulVerb(who, r.Ops); verb != "" {
			return "consul kv " + verb
		}
	}
	return r.name()
}

// deniedWrite returns "put" or "delete" for the first write in t that who may not make, or "".
func (m *Machine) deniedWrite(who policy.Principal, t *Txn) string {
	for _, branch := range [][]Op{t.Success, t.Failure} {
		for _, op := range branch {
			switch {
			case op.Txn != nil:
				if verb := m.deniedWrite(who, op.Txn); verb != "" {
					return verb
				}
			case op.Put == nil && op.Delete == nil:
			case m.Authorize(who, &Txn{Space: t.Space, Success: []Op{op}}) == nil:
			case op.Put != nil:
				return "put"
			default:
				return "delete"
			}
		}
	}
	return ""
}

// deniedConsulVerb returns "put", "delete" or "read" if the first operation that who may not apply
// is on a KV entry, and otherwise "".
func (m *Machine) deniedConsulVerb(who policy.Principal, ops []catalog.Op) string {
	a := m.authorizer()
	for i := range ops {
		if !ops[i].WellFormed() {
			return ""
		}
		if f, err := a.consulOp(&who, ops, i); f == nil && err == nil {
			continue
		}
		switch verb := ops[i].Verb; {
		case ops[i].Pair == nil:
			return ""
		case verb == catalog.KVDelete, verb == catalog.KVDeleteCAS, verb == catalog.KVDeleteTree:
			return "delete"
		case verb.Writes():
			return "put"
		}
		return "read"
	}
	return ""
}
