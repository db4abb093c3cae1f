package catalog

import (
	"bytes"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// Need is a permission that an operation requires.
type Need struct {
	Verb   policy.Verb
	Space  policy.Space // NoSpace if no permission is required
	Name   string
	Prefix bool
	OrNode string // if not empty, write permission on this node is also sufficient
}

// Needs holds all permissions that an operation requires. An operation that replaces an object
// requires permissions on both the new and the previous object.
type Needs [3]Need

// RowReader reads a row of SpaceCatalog.
type RowReader interface {
	CatalogRow(key []byte) (mvcc.KV, bool, error)
}

// Needed returns the permissions that ops[i] requires under Consul's ACL rules. ops[i] must be well
// formed. Stored rows are read as they are before the batch. A caller that may apply the preceding
// operations already has write permission on everything that those operations create or replace.
//
// An operation that deletes a missing service, check or session requires no permission. The results
// of a batch must be filtered separately; see Outcome.Filter.
func Needed(ops []Op, i int, rows RowReader) (Needs, error) {
	op := &ops[i]
	verb := policy.Read
	if op.Verb.Writes() {
		verb = policy.Write
	}
	switch op.Verb.subject() {
	case subjectPair:
		if op.Verb == KVGetTree {
			return Needs{}, nil
		}
		return Needs{{Verb: verb, Space: policy.Key, Name: op.Pair.Key, Prefix: op.Verb == KVDeleteTree}}, nil
	case subjectNode:
		return nodeNeeds(ops, i, verb, rows)
	case subjectService:
		return serviceNeeds(op, verb, rows)
	case subjectCheck:
		return checkNeeds(ops, i, verb, rows)
	}
	node := op.Session.Node
	if op.Verb != SessionCreate {
		s, ok, err := stored(rows, rowKey(tableSession, op.Session.ID), readSession)
		if err != nil || !ok {
			return Needs{}, err
		}
		node = s.Node
	}
	return nodeNames(rows, policy.Write, policy.Session, node)
}

func stored[T any](rows RowReader, key []byte, read func(*mvcc.KV) (T, error)) (v T, ok bool, err error) {
	kv, ok, err := rows.CatalogRow(key)
	if err != nil || !ok {
		return v, false, err
	}
	v, err = read(&kv)
	return v, err == nil, err
}

// nodeNames returns the need for a node's name as given and, if it differs, as registered. Rules
// are case-sensitive but the catalog is not, so another spelling must not evade a rule.
func nodeNames(rows RowReader, verb policy.Verb, space policy.Space, name string) (Needs, error) {
	needs := Needs{{Verb: verb, Space: space, Name: name}}
	n, ok, err := stored(rows, rowKey(tableNode, ascii.Lower(name)), readNode)
	if ok && n.Name != name {
		needs[1] = Need{Verb: verb, Space: space, Name: n.Name}
	}
	return needs, err
}

func nodeNeeds(ops []Op, i int, verb policy.Verb, rows RowReader) (Needs, error) {
	op := &ops[i]
	needs, err := nodeNames(rows, verb, policy.Node, op.Node.Name)
	if err != nil {
		return needs, err
	}
	if op.Node.ID != "" {
		owner, ok, err := rows.CatalogRow(rowKey(tableNodeID, ascii.Lower(op.Node.ID)))
		if err != nil {
			return needs, err
		}
		if ok {
			needs[2] = Need{Verb: verb, Space: policy.Node, Name: string(owner.Value)}
		}
		if ok && op.Verb == NodeGet {
			return Needs{needs[2]}, nil
		}
	}
	if op.Verb != NodeSet || i+1 == len(ops) || ops[i+1].Verb != ServiceSet && ops[i+1].Verb != CheckSet {
		return needs, nil
	}
	// Registering a service or check repeats the node, and needs no permission on an unchanged node.
	cur, ok, err := stored(rows, rowKey(tableNode, ascii.Lower(op.Node.Name)), readNode)
	if err != nil || !ok {
		return needs, err
	}
	next := *op.Node
	if next.ID == "" {
		next.ID = cur.ID
	}
	// An earlier operation may have deleted the node. The update is then not skipped, and would
	// delete any other node that has the given ID.
	skipped := op.SkipNodeUpdate && (i == 0 || ascii.Lower(next.ID) == ascii.Lower(cur.ID))
	if skipped || bytes.Equal(nodeRow(next), nodeRow(cur)) {
		return Needs{}, nil
	}
	return needs, nil
}

// serviceID returns the ID of the service that op refers to.
func serviceID(op *Op) string {
	if op.Service.ID == "" && op.Verb.Grows() {
		return op.Service.Name
	}
	return op.Service.ID
}

func serviceNeeds(op *Op, verb policy.Verb, rows RowReader) (needs Needs, err error) {
	cur, ok, err := stored(rows, rowKey(tableService, ascii.Lower(op.Service.Node), ascii.Lower(serviceID(op))), readService)
	if ok {
		needs[0] = Need{Verb: verb, Space: policy.Service, Name: cur.Name}
	}
	switch {
	case op.Verb.Grows():
		needs[1] = Need{Verb: verb, Space: policy.Service, Name: op.Service.Name}
	case verb == policy.Write:
		needs[0].OrNode = cur.Node
	case !ok:
		needs[0] = Need{Verb: verb, Space: policy.Node, Name: op.Service.Node}
	}
	return needs, err
}

func checkNeeds(ops []Op, i int, verb policy.Verb, rows RowReader) (needs Needs, err error) {
	op, c := &ops[i], ops[i].Check
	id := c.ID
	if id == "" && op.Verb.Grows() {
		id = c.Name
	}
	cur, ok, err := stored(rows, rowKey(tableCheck, ascii.Lower(c.Node), ascii.Lower(id)), readCheck)
	if err != nil {
		return needs, err
	}
	var replaced Need
	if ok {
		if replaced = (Need{Verb: verb, Space: policy.Node, Name: cur.Node}); cur.ServiceID != "" {
			replaced = Need{Verb: verb, Space: policy.Service, Name: cur.ServiceName}
		}
	}
	switch {
	case verb == policy.Read && !ok:
		return Needs{{Verb: verb, Space: policy.Node, Name: c.Node}}, nil
	case verb == policy.Read:
		return Needs{replaced}, nil
	case !op.Verb.Grows():
		replaced.OrNode = cur.Node
		return Needs{replaced}, nil
	}
	service, ok, err := checkedService(ops, i, rows)
	if ok {
		needs[0] = Need{Verb: verb, Space: policy.Service, Name: service}
	} else if err == nil {
		needs, err = nodeNames(rows, verb, policy.Node, c.Node)
	}
	needs[2] = replaced
	return needs, err
}

// maxLookBehind is the number of preceding operations in which checkedService looks for a service.
const maxLookBehind = 256

// checkedService returns the name of the service that the check in ops[i] belongs to. ok is false
// for a node-level check, and if the service is unknown.
func checkedService(ops []Op, i int, rows RowReader) (name string, ok bool, err error) {
	c := ops[i].Check
	if c.ServiceID == "" {
		return "", false, nil
	}
	node, id := ascii.Lower(c.Node), ascii.Lower(c.ServiceID)
	for j := i - 1; j >= max(0, i-maxLookBehind); j-- {
		if op := &ops[j]; op.Service != nil && op.Verb.Grows() && ascii.Lower(op.Service.Node) == node && ascii.Lower(serviceID(op)) == id {
			return op.Service.Name, true, nil
		}
	}
	s, ok, err := stored(rows, rowKey(tableService, node, id), readService)
	return s.Name, ok, err
}
