package restore

import (
	"strings"

	"holdfast.dev/holdfast/internal/store/access"
)

// addDependencies plans to add the later objects without which a remaining token, or the token of a
// future login, could lack a rule that denies access. The order follows the direction of the links.
func (p *accessPlan) addDependencies() {
	trackCreation[*access.BindingRule](p)
	trackCreation[*access.Role](p)
	trackCreation[*access.Policy](p)
	p.keepDeleted()
	var patterns []*access.BindingRule
	for _, r := range access.All[*access.BindingRule](p.after) {
		if p.remains(objectID{access.KindAuthMethod, r.AuthMethod}) {
			p.need(nil, idOf(r))
		}
		if p.remains(idOf(r)) {
			patterns = append(patterns, r)
		}
	}
	bound := func(o access.Object) {
		for _, r := range patterns {
			if r.BindType == o.Kind().String() && mayBind(r.BindName, displayName(o)) {
				p.need(r, idOf(o))
			}
		}
	}
	linked := func(from access.Object, kind access.Kind, links []access.Link) {
		if p.remains(idOf(from)) {
			for _, l := range links {
				p.need(from, objectID{kind, l.ID})
			}
		}
	}
	for _, t := range access.All[*access.Token](p.after) {
		linked(t, access.KindRole, t.Roles)
		linked(t, access.KindPolicy, t.Policies)
	}
	for _, r := range access.All[*access.Role](p.after) {
		bound(r)
		linked(r, access.KindPolicy, r.Policies)
	}
	for _, o := range access.All[*access.Policy](p.after) {
		bound(o)
	}
}

// keepDeleted excludes the roles and policies that only another history has kept, and to which
// restored objects still link. These objects would otherwise regain their permissions.
func (p *accessPlan) keepDeleted() {
	exclude := func(kind access.Kind, links []access.Link) {
		for _, l := range links {
			if id := (objectID{kind, l.ID}); lookUp(p.now, id) == nil && lookUp(p.before, id) != nil {
				p.planned[id] = false
			}
		}
	}
	for _, t := range access.All[*access.Token](p.now) {
		exclude(access.KindRole, t.Roles)
		exclude(access.KindPolicy, t.Policies)
	}
	for _, r := range access.All[*access.Role](p.now) {
		exclude(access.KindPolicy, r.Policies)
	}
}

// mayBind reports whether the BindName of a binding rule can evaluate to name.
func mayBind(pattern, name string) bool {
	fixed, _, hasVariable := strings.Cut(pattern, "${")
	if hasVariable {
		name = name[:min(len(name), len(fixed))]
	}
	return strings.EqualFold(fixed, name)
}

// need adds the later object id, which from refers to, if the restored state lacks it. If neither
// object changed in this step, id belongs to another history and may have been deleted in the
// restored history, so it is not added. A concurrent change may precede that deletion, so only a
// change to from adds id. A deletion leaves no record, so the report names every added object that
// is not known to be new.
func (p *accessPlan) need(from access.Object, id objectID) {
	o := lookUp(p.after, id)
	if o == nil || p.remains(id) {
		return
	}
	fromChanged := from != nil && p.planned[idOf(from)]
	if _, excluded := p.planned[id]; excluded {
		if fromChanged {
			p.reportConflict(o, "one history deleted the ACL %s %q, and another changed an object that depends on it; "+
				"it stays deleted, so check that no token relies on it to deny access")
		}
		return
	}
	if before := lookUp(p.before, id); before == nil || !p.c.Concurrent && !sameContents(before, o) || fromChanged {
		if p.take(o, "added"); !p.c.created[id] {
			p.reportConflict(o, "the ACL %s %q comes from another history, because a restored object depends on it; "+
				"delete it if an admin had deleted it")
		}
	}
}

// trackCreation updates p.c.created for the objects of type T.
func trackCreation[T access.Object](p *accessPlan) {
	for _, o := range access.All[T](p.before) {
		if lookUp(p.after, idOf(o)) == nil {
			delete(p.c.created, idOf(o))
		}
	}
	// With several other histories, an inherited object can come from one that has deleted it since.
	if p.guessed || p.inherited && p.c.otherHistories > 1 {
		return
	}
	for _, o := range access.All[T](p.after) {
		if lookUp(p.before, idOf(o)) == nil {
			p.c.created[idOf(o)] = true
		}
	}
}
