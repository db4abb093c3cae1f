package restore

import (
	"strings"

	"holdfast.dev/holdfast/internal/store/access"
)

// addDependencies plans to add the later objects without which a remaining token, or the token of a
// future login, could lack a rule that denies access. The order follows the direction of the links.
func (p *accessPlan) addDependencies() {
	p.trackCreation()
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
// change to from adds id.
func (p *accessPlan) need(from access.Object, id objectID) {
	o := lookUp(p.after, id)
	if o == nil || p.remains(id) {
		return
	}
	fromChanged := from != nil && p.planned[idOf(from)]
	if _, excluded := p.planned[id]; excluded {
		if fromChanged {
			p.c.reportConflict(o, "one history deleted the ACL %s, and another changed an object that depends on it; "+
				"it stays deleted, so check that no token relies on it to deny access")
		}
		return
	}
	if before := lookUp(p.before, id); before == nil || !p.in.Concurrent && !sameContents(before, o) || fromChanged {
		p.take(o, "added")
		if _, seen := p.c.isNew[id]; !seen {
			p.c.isNew[id] = false
		}
	}
}

// trackCreation updates p.c.isNew.
func (p *accessPlan) trackCreation() {
	for id := range p.c.isNew {
		if lookUp(p.after, id) == nil {
			p.c.isNew[id] = false
		}
	}
	if !p.guessed && !p.indirect {
		markNew[*access.BindingRule](p)
		markNew[*access.Role](p)
		markNew[*access.Policy](p)
	}
}

func markNew[T access.Object](p *accessPlan) {
	for _, o := range access.All[T](p.after) {
		if _, seen := p.c.isNew[idOf(o)]; !seen && lookUp(p.before, idOf(o)) == nil {
			p.c.isNew[idOf(o)] = true
		}
	}
}

// reportAdded names the added objects that are not known to be new. The deletion of such an object
// leaves no record, so a history that lacks the object may have deleted it.
func (c *carry) reportAdded() {
	for id, isNew := range c.isNew {
		if o := lookUp(c.m.Access(), id); o != nil && !isNew {
			c.reportConflict(o, "the ACL %s is in force, but one history lacks it; "+
				"if an admin had deleted it, delete it again by its ID, unless a token needs it to deny access")
		}
	}
}
