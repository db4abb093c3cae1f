package catalog

import (
	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// BelongsTo reports whether op can change only the node with the given name and that node's
// services, checks and sessions. The name must match the registered spelling exactly: names that
// differ only in case refer to the same node but not to the same owner. get reads a row of
// SpaceCatalog. Any node may destroy a session that does not exist. KV entries belong to no node.
func (op *Op) BelongsTo(name string, get func(key []byte) (mvcc.KV, bool, error)) (bool, error) {
	if name == "" || !op.WellFormed() {
		return false, nil
	}
	node := ""
	switch op.Verb.subject() {
	case subjectNode:
		node = op.Node.Name
		if op.Node.ID != "" { // using another node's ID would rename that node
			owner, ok, err := get(rowKey(tableNodeID, ascii.Lower(op.Node.ID)))
			if err != nil || ok && string(owner.Value) != name {
				return false, err
			}
		}
	case subjectService:
		node = op.Service.Node
	case subjectCheck:
		node = op.Check.Node
	case subjectSession:
		if op.Verb == SessionCreate {
			node = op.Session.Node
			break
		}
		kv, ok, err := get(rowKey(tableSession, op.Session.ID))
		if err != nil || !ok {
			return !ok, err
		}
		s, err := readSession(&kv)
		return err == nil && s.Node == name, err
	}
	if node != name {
		return false, nil
	}
	kv, ok, err := get(rowKey(tableNode, ascii.Lower(name)))
	if err != nil || !ok {
		return !ok && err == nil, err
	}
	n, err := readNode(&kv)
	return err == nil && n.Name == name, err
}
