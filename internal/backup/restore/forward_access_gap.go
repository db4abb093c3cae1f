package restore

import (
	"slices"

	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/state"
)

// controlCalls returns the calls of a batch that can change the control state. They include the
// restore of a Consul snapshot with ACLs. Such a request replaces all of Consul's data, so its
// outcome on the shadow is the same as in the cluster.
func controlCalls(b state.Batch) []state.Call {
	var calls []state.Call
	for i, c := range b.Calls {
		if r, ok := c.Request.(*state.ConsulRestore); ok && r.ACLs != nil {
			calls = append(calls, state.Call{Who: b.Principals[c.Who], Request: r})
			continue
		}
		one := b
		one.Calls = b.Calls[i : i+1]
		calls = append(calls, one.ControlCalls()...)
	}
	return calls
}

// assumeAccess evaluates a change that follows a gap on the last known access store. now is the
// time of the entry.
func (l *Carryover) assumeAccess(ch *access.Change, now int64) {
	s := &l.assumed.access
	if s.before == nil {
		known := l.known
		if known == nil { // no full backup of this history has been read
			known = l.histories[0].first
		}
		s.before, s.after, s.guessed = known.access, known.access, l.known == nil
	}
	if ch.Validate() != nil {
		return // the cluster rejected the change
	}
	if len(ch.Ops) > 0 && ch.Ops[0].Verb == access.Clear {
		s.apply(now, s.after.WithoutOverflowed(*ch).Ops...)
		return
	}
	for _, op := range ch.Ops {
		s.assume(op, now)
	}
}

// assume applies op as if its conditions held.
func (s *accessStep) assume(op access.Op, now int64) {
	if op.Object == nil {
		return
	}
	id := idOf(op.Object)
	exists := lookUp(s.after, id) != nil
	switch op.Verb {
	case access.Delete, access.Logout:
		s.apply(now, op)
		if record := s.after.MissingRevocations(&access.Change{Ops: []access.Op{op}}, now); len(record.Ops) > 0 {
			s.apply(now, record.Ops...) // the token may have been created in the gap
		}
	case access.Import:
		s.apply(now, op)
	case access.Bootstrap:
		if s.after.BootstrapIndex() == 0 {
			s.apply(now, access.Op{Verb: access.Bootstrap, Object: op.Object})
		}
	case access.Create, access.Update:
		credential := id.kind == access.KindToken || id.kind == access.KindSubject || id.kind == access.KindSubjectToken
		switch {
		case credential && op.Verb == access.Create: // an existing credential was deleted in the gap
			if exists && !access.IsBuiltin(op.Object) {
				s.apply(now, access.Op{Verb: access.Delete, Object: op.Object})
			}
		case exists:
			s.store(access.Update, op.Object, now)
		case !credential:
			s.store(access.Create, op.Object, now)
		}
	}
}

// store creates or updates o. A policy or role that o links to may have been created in the gap,
// and may deny access. The tokens that depend on such a link are deleted.
func (s *accessStep) store(verb access.Verb, o access.Object, now int64) {
	unknown := false
	known := func(kind access.Kind, links []access.Link) []access.Link {
		return slices.DeleteFunc(links, func(l access.Link) bool {
			found := lookUp(s.after, objectID{kind, l.ID}) != nil
			if l.ID == "" {
				found = kind == access.KindPolicy && s.after.PolicyByName(l.Name) != nil || kind == access.KindRole && s.after.RoleByName(l.Name) != nil
			}
			unknown = unknown || !found
			return !found
		})
	}
	o = access.Clone(o)
	switch o := o.(type) {
	case *access.Token:
		o.Policies, o.Roles = known(access.KindPolicy, o.Policies), known(access.KindRole, o.Roles)
	case *access.Role:
		o.Policies = known(access.KindPolicy, o.Policies)
	case *access.BindingRule:
		if access.Get[*access.AuthMethod](s.after, o.AuthMethod) == nil {
			return // the method is not restored either
		}
	}
	if unknown && lookUp(s.after, idOf(o)) == nil { // a link to the new role is then unknown as well
		s.incomplete = true
		return
	}
	if s.apply(now, access.Op{Verb: verb, Object: o}) && !unknown {
		return
	}
	s.incomplete = true
	if o.Kind() == access.KindSubject {
		s.apply(now, access.Op{Verb: access.Delete, Object: o})
	}
	for _, t := range access.All[*access.Token](s.after) {
		if !access.IsBuiltin(t) && dependsOn(s.after, t, idOf(o)) {
			s.apply(now, access.Op{Verb: access.Delete, Object: t})
		}
	}
}

// dependsOn reports whether the object id is t or contributes to the permissions of t.
func dependsOn(v *access.View, t *access.Token, id objectID) bool {
	link := access.Link{ID: id.key}
	switch id.kind {
	case access.KindRole:
		return slices.Contains(t.Roles, link)
	case access.KindPolicy:
		return slices.Contains(t.Policies, link) || slices.ContainsFunc(t.Roles, func(l access.Link) bool {
			r := access.Get[*access.Role](v, l.ID)
			return r != nil && slices.Contains(r.Policies, link)
		})
	}
	return id == idOf(t)
}

// apply applies ops to s.after, and reports whether they succeeded.
func (s *accessStep) apply(now int64, ops ...access.Op) bool {
	result, f := s.after.Apply(&access.Change{Ops: ops}, now)
	if f != nil {
		s.incomplete = true
		return false
	}
	s.after = result.View
	return true
}
