package restore

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/state"
)

// Subjects and Consul's ACL objects that were deleted after the restore point stay deleted, and
// tokens, subjects and auth methods that were created later are lost.
//
// Consul's rules can deny access, so removing a rule or a link can widen a token's permissions, and
// a mix of earlier and later objects can allow what neither state allows. Every changed ACL object
// therefore takes its later version, together with the later policies, roles and binding rules that
// the remaining objects depend on. Each remaining token then has exactly its later permissions.

// accessStep is the access store before and after one part of a history.
type accessStep struct {
	before, after *access.View // both are nil if nothing is known about the part

	// incomplete is set if after was derived from requests whose results are unknown, and some of
	// them could not be evaluated.
	incomplete bool
	guessed    bool // before is the restored state, because the history's own state is unknown
	indirect   bool // before is an ancestor's state, and another history may lie between it and after
}

// accessPlan collects the operations that carry one accessStep over.
type accessPlan struct {
	accessStep
	in  carryover.Step
	c   *carry
	now *access.View // the restored state, including the earlier steps

	deletes, imports []access.Object
	planned          map[objectID]bool // true for an import, false for a deletion
}

type objectID struct {
	kind access.Kind
	key  string
}

func idOf(o access.Object) objectID { return objectID{o.Kind(), o.Key()} }

// carryAccess applies one step to the restored subjects and ACL objects.
func (c *carry) carryAccess(found changes) error {
	step := found.access
	if step.after == nil {
		return nil
	}
	if !c.m.Supports(&state.AccessChange{}) {
		c.reportAccessUnsupported(step.after)
		return nil
	}
	p := c.planAccess(found)
	p.addDependencies()
	p.keepEnforcement()
	if step.incomplete && !c.SkipRevocations {
		c.ReportUndone("acl-unconfirmed", "", "some ACL changes after an unreadable interval depend on objects from that interval; "+
			"the affected tokens were deleted where possible, so review the remaining tokens, roles and policies", "holdfast consul acl token list")
	}
	requests := slices.Concat(p.requests(), p.revocations(), p.endBootstrap())
	if len(requests) == 0 {
		return nil
	}
	if err := c.makeWritable(); err != nil {
		return err
	}
	if err := Commit(c.m, c.who, requests...); err != nil {
		return fmt.Errorf("cannot carry over the later changes to subjects and ACLs (--skip-later-revocations omits them): %w", err)
	}
	return nil
}

// planAccess plans the deletions and changes of the restored objects.
func (c *carry) planAccess(found changes) *accessPlan {
	p := &accessPlan{accessStep: found.access, in: found.Step, c: c, now: c.m.Access(), planned: map[objectID]bool{}}
	planKind[*access.Subject](p)
	planKind[*access.SubjectToken](p)
	planKind[*access.Token](p)
	planKind[*access.BindingRule](p)
	planKind[*access.AuthMethod](p)
	planKind[*access.Role](p)
	planKind[*access.Policy](p)
	return p
}

// planKind plans the deletions and changes of the restored objects of type T.
func planKind[T interface {
	access.Object
	comparable
}](p *accessPlan) {
	var none T
	for _, have := range access.All[T](p.now) {
		before, after := access.Get[T](p.before, have.Key()), access.Get[T](p.after, have.Key())
		switch {
		case after == none:
			// A revocation record also proves a deletion in a history whose start is unknown.
			if before != none || have.Kind() == access.KindToken && access.Get[*access.Revocation](p.after, have.Key()) != nil {
				p.delete(have)
			}
		case before == none:
		case replaced(before, after, have):
			p.delete(have)
		case !sameContents(before, after):
			p.change(before, after, have)
		}
	}
}

// change plans the effect of a change from before to after on the restored version have.
func (p *accessPlan) change(before, after, have access.Object) {
	reverted := p.c.reverted[idOf(have)]
	delete(p.c.reverted, idOf(have))
	if sameContents(have, after) {
		return
	}
	diverged := !sameContents(before, have) && (reverted == nil || !sameContents(before, reverted))
	if onlyGained(have, after) {
		if !diverged {
			p.c.reverted[idOf(have)] = after
		}
		return
	}
	kind, text := objectTopic(have.Kind(), "changed")
	if p.c.Conflicts(p.in, !p.guessed && !diverged, kind, text, displayName(after)) {
		return
	}
	p.take(after, "changed")
	if diverged {
		p.c.reportConflict(have, "two histories may have changed the %s separately; "+
			"the last version applies, so check that it grants no permission that an admin had withdrawn")
	}
}

// reportConflict warns that histories disagree about o. format takes the description of o.
func (c *carry) reportConflict(o access.Object, format string) {
	what := fmt.Sprintf("%s %q", o.Kind(), displayName(o))
	if displayName(o) != o.Key() { // histories can use one name for different objects
		what += fmt.Sprintf(" (ID %q)", o.Key())
	}
	if !c.SkipRevocations {
		c.ReportUndone("acl-conflict", o.Key(), fmt.Sprintf(format, what))
	}
}

// keepEnforcement plans to carry over an ACL policy that became stricter after the restore point.
func (p *accessPlan) keepEnforcement() {
	have := p.now.Enforcement().Policy
	later := &access.Enforcement{Policy: have.Stricter(p.after.Enforcement().Policy)}
	switch {
	case later.Policy == have:
	case !p.c.m.Supports(accessRequest(access.Op{Object: later})):
		p.c.ReportUndone("acl-enforcement", "", "the cluster later recorded its ACL policy ("+later.Policy.String()+"); give every restored server the acl block")
	case p.c.Revoke("acl-enforcement", "stricter ACL policy of the servers", later.Policy.String()):
		p.imports = append(p.imports, later)
	}
}

func sameContents(a, b access.Object) bool { return a == b || access.Hash(a) == access.Hash(b) }

// replaced reports whether after is a new credential that reuses the key of a deleted credential.
func replaced(before, after, have access.Object) bool {
	switch after := after.(type) {
	case *access.Subject:
		return after.CreateIndex != before.Meta().CreateIndex
	case *access.SubjectToken:
		return !sameContents(before, after)
	case *access.Token:
		had := have.(*access.Token)
		return !sameContents(before, after) && (after.SecretID != had.SecretID || after.Expires != had.Expires || after.AuthMethod != had.AuthMethod)
	}
	return false
}

// onlyGained reports whether after is a subject that certainly has every permission of have. Such a
// subject reverts, because no other object depends on it. In Consul's spaces, only a rule that
// allows writing cannot take a permission away.
func onlyGained(have, after access.Object) bool {
	was, ok := have.(*access.Subject)
	if !ok {
		return false
	}
	is := after.(*access.Subject)
	return !slices.ContainsFunc(was.Roles, func(r policy.BuiltinRole) bool { return !slices.Contains(is.Roles, r) }) &&
		!slices.ContainsFunc(was.Rules, func(r policy.Rule) bool { return !slices.Contains(is.Rules, r) }) &&
		!slices.ContainsFunc(is.Rules, func(r policy.Rule) bool {
			return r.Space != policy.EtcdKey && r.Access != policy.AllowWrite && !slices.Contains(was.Rules, r)
		})
}

func (p *accessPlan) delete(o access.Object) {
	if p.planned[idOf(o)] = false; p.c.revokeObject(o.Kind(), "deleted", displayName(o)) {
		p.deletes = append(p.deletes, o)
	}
}

// take plans to store the later version of an object. how is "changed" or "added".
func (p *accessPlan) take(o access.Object, how string) {
	if p.planned[idOf(o)] = true; p.c.revokeObject(o.Kind(), how, displayName(o)) {
		p.imports = append(p.imports, o)
	}
}

// revokeObject is like Revoke for an object that was "deleted", "changed" or "added".
func (c *carry) revokeObject(kind access.Kind, how, object string) bool {
	name, text := objectTopic(kind, how)
	return c.Revoke(name, text, object)
}

// objectTopic returns the kind and the text under which the report lists a change to an object.
func objectTopic(kind access.Kind, how string) (name, text string) {
	name, plural := "acl-"+strings.ReplaceAll(kind.String(), " ", "-"), "ACL "+kind.String()+"s"
	switch kind {
	case access.KindSubject:
		name, plural = "subject", "subjects"
	case access.KindSubjectToken:
		name, plural = "consul-token", "Consul tokens of subjects"
	case access.KindPolicy:
		plural = "ACL policies"
	}
	switch {
	case how == "changed":
		return name + "-changed", "later versions of " + plural
	case how == "added":
		return name + "-added", "new " + plural + " that restored ACL objects depend on"
	case kind == access.KindToken:
		return name, "deleted or expired " + plural
	}
	return name, "deleted " + plural
}

// displayName returns the name of a policy or role, and the key of any other object.
func displayName(o access.Object) string {
	switch o := o.(type) {
	case *access.Policy:
		return o.Name
	case *access.Role:
		return o.Name
	}
	return o.Key()
}

// lookUp returns the object with the given ID in v, or nil.
func lookUp(v *access.View, id objectID) access.Object {
	switch id.kind {
	case access.KindPolicy:
		return orNil(access.Get[*access.Policy](v, id.key))
	case access.KindRole:
		return orNil(access.Get[*access.Role](v, id.key))
	case access.KindAuthMethod:
		return orNil(access.Get[*access.AuthMethod](v, id.key))
	case access.KindBindingRule:
		return orNil(access.Get[*access.BindingRule](v, id.key))
	case access.KindToken:
		return orNil(access.Get[*access.Token](v, id.key))
	case access.KindSubjectToken:
		return orNil(access.Get[*access.SubjectToken](v, id.key))
	case access.KindEnforcement:
		return orNil(access.Get[*access.Enforcement](v, id.key))
	case access.KindSubject:
		return orNil(access.Get[*access.Subject](v, id.key))
	}
	return nil
}

func orNil[T interface {
	access.Object
	comparable
}](o T) access.Object {
	var none T
	if o == none {
		return nil
	}
	return o
}

// remains reports whether an object exists once the plan has been applied.
func (p *accessPlan) remains(id objectID) bool {
	if imported, ok := p.planned[id]; ok {
		return imported
	}
	return lookUp(p.now, id) != nil
}

func accessRequest(ops ...access.Op) *state.AccessChange {
	return &state.AccessChange{Ops: ops}
}

// requests returns the deletions and imports of the plan.
func (p *accessPlan) requests() (out []*state.AccessChange) {
	for _, o := range p.deletes {
		out = append(out, accessRequest(access.Op{Verb: access.Delete, Object: access.Named(o.Kind(), o.Key())}))
	}
	for _, o := range p.imports { // objects may have exchanged their names
		if have := lookUp(p.now, idOf(o)); have != nil && displayName(have) != displayName(o) {
			out = append(out, accessRequest(access.Op{Verb: access.Import, Object: withUniqueName(have)}))
		}
	}
	for _, o := range p.imports {
		if p.nameIsTaken(o) {
			name := displayName(o)
			o = withUniqueName(o)
			p.c.ReportUndone("acl-name", o.Key(), fmt.Sprintf("two histories have an ACL %s named %s; the %[1]s with the ID %[3]q is now named %[4]s",
				o.Kind(), name, o.Key(), displayName(o)))
		}
		out = append(out, accessRequest(access.Op{Verb: access.Import, Object: o}))
	}
	return out
}

// nameIsTaken reports whether a policy or role that the plan does not affect has the name of o.
func (p *accessPlan) nameIsTaken(o access.Object) bool {
	var holder access.Object
	switch o := o.(type) {
	case *access.Policy:
		holder = orNil(p.now.PolicyByName(o.Name))
	case *access.Role:
		holder = orNil(p.now.RoleByName(o.Name))
	}
	if holder == nil {
		return false
	}
	_, affected := p.planned[idOf(holder)]
	return !affected
}

// withUniqueName returns a copy of a policy or role with a name that is derived from its ID.
func withUniqueName(o access.Object) access.Object {
	sum := sha256.Sum256([]byte(o.Key()))
	name, renamed := fmt.Sprintf("restored-%x", sum[:8]), access.Clone(o)
	switch o := renamed.(type) {
	case *access.Policy:
		o.Name = name
	case *access.Role:
		o.Name = name
	}
	return renamed
}

// revocationsPerRequest keeps a request far below entryBytes.
const revocationsPerRequest = 1000

// revocations returns the requests that store the later revocation records, which keep a Consul
// snapshot from bringing deleted tokens back. They follow the deletions, whose own records count
// their period from the restore point.
func (p *accessPlan) revocations() (out []*state.AccessChange) {
	var ops []access.Op
	for _, r := range access.All[*access.Revocation](p.after) {
		if have := access.Get[*access.Revocation](p.now, r.AccessorID); have != nil && have.Until >= r.Until {
			continue
		}
		if r.OfFirstDeletion() || p.c.Revoke("acl-revocation", "deleted ACL tokens that a Consul snapshot cannot bring back", r.AccessorID) {
			ops = append(ops, access.Op{Verb: access.Import, Object: r})
		}
	}
	for chunk := range slices.Chunk(ops, revocationsPerRequest) {
		out = append(out, accessRequest(chunk...))
	}
	return out
}

// endBootstrap returns the request that ends the ACL bootstrap phase, if the phase ended later.
// Only a token can end the phase, so the request creates an expired token and deletes it.
func (p *accessPlan) endBootstrap() []*state.AccessChange {
	if p.now.BootstrapIndex() != 0 || p.after.BootstrapIndex() == 0 {
		return nil
	}
	if !p.c.Revoke("acl-bootstrap", "end of the ACL bootstrap phase", "bootstrap") {
		p.c.reportBootstrapOpen()
		return nil
	}
	if slices.ContainsFunc(p.imports, func(o access.Object) bool { return o.Kind() == access.KindToken && !access.IsBuiltin(o) }) {
		return nil // importing the token ends the phase
	}
	t := &access.Token{AccessorID: "restore: end of bootstrap", SecretID: "restore: never valid", Expires: 1}
	return []*state.AccessChange{accessRequest(access.Op{Verb: access.Bootstrap, Object: t}, access.Op{Verb: access.Delete, Object: t})}
}

const bootstrapCommand = "holdfast consul acl bootstrap"

func (c *carry) reportBootstrapOpen() {
	c.ReportUndone("acl-bootstrap", "", "the ACL system was bootstrapped after the restore point; "+
		"any client that reaches an agent can now bootstrap it and obtain a management token, so bootstrap it immediately", bootstrapCommand)
}

// reportAccessUnsupported reports the later state that a cluster below state.AccessLevel cannot
// store. Raising the level would prevent the downgrade that such a restore may be part of.
func (c *carry) reportAccessUnsupported(after *access.View) {
	if after.BootstrapIndex() != 0 {
		c.reportBootstrapOpen()
	}
	if after.BootstrapIndex() != 0 || after.Len(access.KindRevocation) > 0 {
		c.ReportUndone("acl", "", "the restore point precedes the cluster's support for ACLs; all ACL objects and the records of deleted tokens are lost")
	}
}

// reportLostManagement reports that the carry-over left no way to manage ACLs. restored is the
// access store at the restore point.
func (c *carry) reportLostManagement(restored *access.View) {
	now := c.m.Access()
	if now.BootstrapIndex() == 0 || now.HasManager() || restored.BootstrapIndex() != 0 && !restored.HasManager() {
		return
	}
	c.ReportUndone("acl-management", "", fmt.Sprintf("no restored token can manage ACLs, because tokens that were created after the restore point are lost; "+
		"unless the servers configure an initial management token, write %d to the file acl-bootstrap-reset in the leader's data directory, and bootstrap again",
		now.BootstrapIndex()), bootstrapCommand)
}
