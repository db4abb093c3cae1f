package catalog

import (
	"cmp"
	"maps"

	"holdfast.dev/holdfast/internal/base/ascii"
)

// Dependency identifies a session, node, service or check whose change can end a session.
type Dependency struct {
	table    byte
	node, id string
}

func dependency(table byte, node, id string) Dependency {
	return Dependency{table, ascii.Lower(node), ascii.Lower(id)}
}

// checkDependency identifies the check of an operation, whose ID defaults to its name.
func checkDependency(c *Check) Dependency {
	return dependency(tableCheck, c.Node, cmp.Or(c.ID, c.Name))
}

// SessionDependencies returns everything that a session depends on, or nil if it does not exist.
func SessionDependencies(rows RowReader, id string) ([]Dependency, error) {
	s, ok, err := stored(rows, rowKey(tableSession, id), readSession)
	if !ok {
		return nil, err
	}
	list := []Dependency{dependency(tableSession, "", id), dependency(tableNode, s.Node, "")}
	for _, id := range s.checks() {
		c, _, err := stored(rows, checkKey(&Check{Node: s.Node, ID: id}), readCheck)
		if err != nil {
			return nil, err
		}
		list = append(list, dependency(tableCheck, s.Node, id), dependency(tableService, s.Node, c.ServiceID))
	}
	return list, nil
}

// MayEndSessions reports whether op ends a session in some state of the catalog.
func (op *Op) MayEndSessions() bool {
	_, ok := op.target()
	return ok
}

// target returns the object whose sessions op may end. For a node registration, that object is the
// node ID, because a registration under a new name deletes the previous owner of the ID.
func (op *Op) target() (_ Dependency, ok bool) {
	if !op.WellFormed() {
		return Dependency{}, false
	}
	switch op.Verb {
	case SessionDestroy, SessionExpire:
		return dependency(tableSession, "", op.Session.ID), true
	case NodeDelete, NodeDeleteCAS:
		return dependency(tableNode, op.Node.Name, ""), true
	case NodeSet, NodeCAS:
		return dependency(tableNodeID, "", op.Node.ID), op.Node.ID != ""
	case ServiceDelete, ServiceDeleteCAS:
		return dependency(tableService, op.Service.Node, op.Service.ID), true
	case CheckDelete, CheckDeleteCAS:
		return checkDependency(op.Check), true
	case CheckSet, CheckCAS:
		return checkDependency(op.Check), op.Check.Status != Passing && op.Check.Status != Warning
	}
	return Dependency{}, false
}

// Forecast finds the sessions that operations may end before those operations are applied. It
// allows for both the success and the failure of each operation. The zero Forecast is ready for use.
type Forecast struct {
	// owned contains the checks that unapplied operations give to a service, and the nodes to which
	// they give a node ID, each with the log index of the operation.
	owned map[Dependency]map[Dependency]uint64
}

// Add calls mark with each Dependency that op may break. Operations must be added in log order, and
// rows must reflect all earlier operations that were not added or have been forgotten.
func (f *Forecast) Add(index uint64, op *Op, rows RowReader, mark func(Dependency)) error {
	if (op.Verb == CheckSet || op.Verb == CheckCAS) && op.WellFormed() && op.Check.ServiceID != "" {
		f.own(dependency(tableService, op.Check.Node, op.Check.ServiceID), checkDependency(op.Check), index)
	}
	target, ok := op.target()
	if !ok {
		return nil
	}
	var kept Dependency
	if target.table != tableNodeID {
		mark(target)
	} else {
		kept = dependency(tableNode, op.Node.Name, "")
		f.own(target, kept, index)
		name, ok, err := rows.CatalogRow(rowKey(tableNodeID, target.id))
		if err != nil {
			return err
		}
		if previous := dependency(tableNode, string(name.Value), ""); ok && previous != kept {
			mark(previous)
		}
	}
	for object := range f.owned[target] {
		if object != kept {
			mark(object)
		}
	}
	return nil
}

func (f *Forecast) own(owner, object Dependency, index uint64) {
	if f.owned == nil {
		f.owned = map[Dependency]map[Dependency]uint64{}
	}
	if f.owned[owner] == nil {
		f.owned[owner] = map[Dependency]uint64{}
	}
	f.owned[owner][object] = index
}

// Forget drops what the operations up to the applied index have added.
func (f *Forecast) Forget(applied uint64) {
	maps.DeleteFunc(f.owned, func(_ Dependency, objects map[Dependency]uint64) bool {
		maps.DeleteFunc(objects, func(_ Dependency, index uint64) bool { return index <= applied })
		return len(objects) == 0
	})
}
