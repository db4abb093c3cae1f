package access

import (
	"bytes"
	"cmp"
	"slices"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Verb is the type of an Op. The values are stored in the Raft log and must never change.
type Verb uint8

// Verbs. Delete, Logout, Check and Touch use only the key of the object; see Named.
const (
	// Create adds an object. It fails if the key, the name or the secret is in use.
	Create Verb = iota + 1
	// Update replaces an object. If Op.Index is not 0, it must be the object's ModifyIndex. A token
	// keeps its secret, locality, auth method and times.
	Update
	// Delete removes an object if it exists. Deleting an auth method also deletes its binding rules
	// and tokens, and deleting a subject also deletes its tokens.
	Delete
	// Check fails unless the object exists and Op.Index is its ModifyIndex.
	Check
	// Bootstrap creates a token and ends the bootstrap phase. Op.Index must be View.BootstrapIndex.
	Bootstrap
	// Logout deletes a token that a login created.
	Logout
	// Touch records that a token was used.
	Touch
	// Expire removes expired tokens and revocations. It has no object.
	Expire
	// Clear removes all of Consul's objects except the revocations, and resets the built-in objects.
	// It has no object.
	Clear
	// Import stores an object from a snapshot. Its links are not checked, and a token that has
	// expired or has been revoked is skipped. Importing a token ends the bootstrap phase.
	Import
)

// Op is one operation of a Change.
type Op struct {
	Verb   Verb
	Index  uint64
	Object Object
}

// Change is a list of operations that are applied atomically.
type Change struct {
	Datacenter string // if not empty, becomes View.Datacenter
	Ops        []Op
}

// Result is the result of a Change.
type Result struct {
	View    *View    // the store after the change
	Objects []Object // one per Op: the stored object, or nil if the operation stored none
	Revoked int      // tokens that Import skipped because they have been deleted in this cluster

	Rows     []Row // the rows to write, in order
	Narrowed bool  // some caller may have lost a permission
}

// Limits of the store. They affect the result of a change, so they must be the same on all members.
const (
	MaxObjectBytes = 2 << 20   // encoded size of one object
	MaxStoreBytes  = 256 << 20 // encoded size of all objects

	maxExpiredPerOp = 4096
)

// Errors of a change. Their hints identify the object.
var (
	ErrInvalid      = fault.New(fault.Invalid, "invalid access change")
	ErrNotFound     = fault.New(fault.NotFound, "the object does not exist")
	ErrExists       = fault.New(fault.Conflict, "the object already exists")
	ErrChanged      = fault.New(fault.Conflict, "the object was changed concurrently")
	ErrBootstrapped = fault.New(fault.Denied, "ACL bootstrap no longer allowed")
	ErrFull         = fault.New(fault.Exhausted, "the access store is full").
			WithHint("tokens, policies, roles and subjects are limited to %d MiB in total; delete unused tokens", MaxStoreBytes>>20)
)

// editor holds a change while it is applied to a copy of a view.
type editor struct {
	Result
	before   *View
	now      int64
	revision uint64
	settings settings
	changed  bool // the revision advances
}

// Apply evaluates ch at the given time, in Unix milliseconds. It modifies neither v nor ch. The
// change must have passed Validate.
func (v *View) Apply(ch *Change, now int64) (*Result, *fault.Error) {
	next := *v
	for kind := range numKinds {
		next.objects[kind].owned, next.aliases[kind].owned = [shards / 64]uint64{}, [shards / 64]uint64{}
	}
	e := &editor{View: &next, before: v, now: now, revision: v.Revision() + 1, settings: *v.settings()}
	if ch.Datacenter != "" && ch.Datacenter != e.settings.datacenter {
		e.settings.datacenter, e.changed = ch.Datacenter, true
		e.rulesChanged()
	}
	e.Objects = make([]Object, len(ch.Ops))
	for i := range ch.Ops {
		var f *fault.Error
		if e.Objects[i], f = e.do(&ch.Ops[i]); f != nil {
			return nil, f
		}
	}
	if next.bytes > MaxStoreBytes && next.bytes > v.bytes && slices.ContainsFunc(ch.Ops, adds) {
		return nil, ErrFull
	}
	if e.changed {
		final := e.settings
		final.ModifyIndex = e.revision
		e.write(&final)
	}
	return &e.Result, nil
}

// adds reports whether op may be refused because the store is full.
func adds(op Op) bool { return op.Verb == Create || op.Verb == Update || op.Verb == Import }

func (e *editor) do(op *Op) (Object, *fault.Error) {
	var old Object
	if op.Object != nil {
		if found := e.View.objects[op.Object.Kind()].get(op.Object.Key()); found != nil {
			old = found.Object
		}
	}
	switch op.Verb {
	case Bootstrap:
		if op.Index != e.settings.bootstrap {
			return nil, ErrBootstrapped.WithHint("reset index: %d", e.settings.bootstrap)
		}
		e.settings.bootstrap = e.revision
		return e.create(Clone(op.Object), old)
	case Create:
		return e.create(Clone(op.Object), old)
	case Update, Check:
		switch {
		case old == nil:
			return nil, ErrNotFound.WithHint("%s %q does not exist", op.Object.Kind(), op.Object.Key())
		case op.Index != old.Meta().ModifyIndex && (op.Index != 0 || op.Verb == Check):
			return nil, ErrChanged.WithHint("%s %q has changed; try again", old.Kind(), old.Key())
		case op.Verb == Update:
			return e.update(Clone(op.Object), old)
		}
	case Logout:
		if old != nil && old.(*Token).AuthMethod == "" {
			return nil, ErrInvalid.WithHint("token was not created via login")
		}
		e.delete(old)
	case Delete:
		e.delete(old)
	case Touch:
		e.touch(old)
	case Expire:
		e.expire()
	case Clear:
		e.clear()
	case Import:
		return e.load(Clone(op.Object), old)
	}
	return nil, nil
}

// touch records the use of a token, which is nil if it has been deleted.
func (e *editor) touch(o Object) {
	switch t := o.(type) {
	case *Token:
		if used := *t; used.LastUsed < e.now {
			used.LastUsed = e.now
			e.write(&used)
		}
	case *SubjectToken:
		if used := *t; used.LastUsed < e.now {
			used.LastUsed = e.now
			e.write(&used)
		}
	}
}

func (e *editor) create(o, old Object) (Object, *fault.Error) {
	if old != nil {
		return nil, ErrExists.WithHint("%s %q already exists", o.Kind(), o.Key())
	}
	switch o := o.(type) {
	case *Token:
		o.Created, o.LastUsed = e.now, 0
	case *Subject:
		o.Created = e.now
	case *SubjectToken:
		if s := Get[*Subject](e.View, o.Subject()); s == nil || s.Issuer() != policy.RoleClient {
			return nil, ErrNotFound.WithHint("there is no client subject %q", o.Subject())
		}
		o.Created, o.LastUsed = e.now, 0
	}
	if f := cmp.Or(e.link(o), e.checkAlias(o)); f != nil {
		return nil, f
	}
	return e.store(o, nil), nil
}

func (e *editor) update(o, old Object) (Object, *fault.Error) {
	switch o := o.(type) {
	case *Token:
		was := old.(*Token)
		o.SecretID, o.Local, o.AuthMethod = was.SecretID, was.Local, was.AuthMethod
		o.Created, o.Expires, o.LastUsed = was.Created, was.Expires, was.LastUsed
	case *Subject:
		if o.Created = old.(*Subject).Created; o.Issuer() != old.(*Subject).Issuer() {
			return nil, ErrInvalid.WithHint("the new roles of %q need a certificate from another issuer; remove the subject first", o.Name)
		}
	case *Policy:
		if was := old.(*Policy); IsBuiltin(o) {
			if o.Source != was.Source || len(o.Datacenters) > 0 {
				return nil, ErrInvalid.WithHint("Changing the Rules or Datacenters of the builtin %s policy is not permitted", was.Name)
			}
			o.Rules = was.Rules
		}
	}
	if f := cmp.Or(e.link(o), e.checkAlias(o)); f != nil {
		return nil, f
	}
	e.Narrowed = true
	return e.store(o, old), nil
}

// load implements Import.
func (e *editor) load(o, old Object) (Object, *fault.Error) {
	switch o := o.(type) {
	case *Token:
		if o.ExpiredAt(e.now) {
			return nil, nil
		}
		if Get[*Revocation](e.View, o.AccessorID) != nil && !e.before.contains(o) {
			e.Revoked++
			return nil, nil
		}
		if !IsBuiltin(o) {
			e.settings.bootstrap = cmp.Or(e.settings.bootstrap, e.revision)
		}
	case *Policy:
		if IsBuiltin(o) { // other releases of Consul have other built-in rules
			was := old.(*Policy)
			o.Source, o.Rules, o.Datacenters = was.Source, was.Rules, nil
		}
	}
	if f := e.checkAlias(o); f != nil {
		return nil, f
	}
	e.Narrowed = true
	return e.store(o, old), nil
}

// link resolves the links of o to IDs, and checks that the objects that o refers to exist.
func (e *editor) link(o Object) (f *fault.Error) {
	method := ""
	switch o := o.(type) {
	case *Token:
		if o.Policies, f = e.resolve(KindPolicy, o.Policies); f == nil {
			o.Roles, f = e.resolve(KindRole, o.Roles)
		}
		method = o.AuthMethod
	case *Role:
		o.Policies, f = e.resolve(KindPolicy, o.Policies)
	case *BindingRule:
		method = o.AuthMethod
	}
	if method != "" && Get[*AuthMethod](e.View, method) == nil {
		return ErrInvalid.WithHint("auth method %q does not exist", method)
	}
	return f
}

func (e *editor) resolve(kind Kind, links []Link) (resolved []Link, _ *fault.Error) {
	seen := map[string]bool{}
	for _, l := range links {
		found, by, given := e.View.objects[kind].get(l.ID), "ID", l.ID
		if l.ID == "" {
			found, by, given = e.View.aliases[kind].get(ascii.Lower(l.Name)), "name", l.Name
		}
		if found == nil {
			return nil, ErrInvalid.WithHint("No such ACL %s with %s %+q", kind, by, given)
		}
		if !seen[found.Key()] {
			seen[found.Key()], resolved = true, append(resolved, Link{ID: found.Key()})
		}
	}
	return resolved, nil
}

// checkAlias checks that no other object has the name or secret of o. A token's accessor ID is
// public, so it must not be the secret of any token either.
func (e *editor) checkAlias(o Object) *fault.Error {
	other := e.View.aliases[o.Kind()].get(alias(o))
	taken := other != nil && other.Key() != o.Key()
	switch t, isToken := o.(*Token); {
	case isToken && (taken || Get[*Token](e.View, t.SecretID) != nil || e.View.TokenBySecret(t.AccessorID) != nil):
		return ErrExists.WithHint("the AccessorID or SecretID is already in use")
	case taken:
		return ErrExists.WithHint("a %s with name %q already exists", o.Kind(), alias(o))
	}
	return nil
}

// store writes o, which replaces old if old is not nil.
func (e *editor) store(o, old Object) Object {
	*o.Meta() = Indexes{CreateIndex: e.revision, ModifyIndex: e.revision}
	if old != nil {
		o.Meta().CreateIndex = old.Meta().CreateIndex
	}
	e.write(o)
	e.touched(o)
	return o
}

func (e *editor) write(o Object) {
	value := rowValue(o)
	e.View.set(o, len(value))
	e.Rows = append(e.Rows, Row{Key: rowKey(o), Value: value})
}

func (e *editor) remove(o Object) {
	e.View.unset(o)
	e.Rows = append(e.Rows, Row{Key: rowKey(o)})
	e.Narrowed = e.Narrowed || o.Kind() != KindRevocation
	e.touched(o)
}

// touched advances the revision, and discards the cached grants that depend on o.
func (e *editor) touched(o Object) {
	e.changed = true
	switch o.Kind() {
	case KindPolicy, KindRole:
		e.rulesChanged()
	case KindSubject:
		e.View.subjects++
	}
}

// rulesChanged discards the cached grants of all tokens. Even a new policy can reduce permissions,
// because a token may still link to its ID.
func (e *editor) rulesChanged() { e.View.rules, e.Narrowed = new(ruleCache), true }

func (e *editor) delete(o Object) {
	switch o := o.(type) {
	case nil:
		return
	case *Token:
		e.revoke(o)
	case *Subject:
		for _, t := range Select(e.View, func(t *SubjectToken) bool { return t.Subject() == o.Name }) {
			e.remove(t)
		}
	case *AuthMethod:
		for _, r := range All[*BindingRule](e.View) {
			if r.AuthMethod == o.Name {
				e.remove(r)
			}
		}
		for _, t := range All[*Token](e.View) {
			if t.AuthMethod == o.Name {
				e.delete(t)
			}
		}
	}
	e.remove(o)
}

func (e *editor) expire() {
	var due []Object
	e.View.nextExpiry = 0
	for _, kind := range [...]Kind{KindToken, KindRevocation, KindSubjectToken} {
		for found := range e.View.objects[kind].each {
			if at := expiry(found.Object); at != 0 && at <= e.now {
				due = append(due, found.Object)
			} else {
				e.View.noteExpiry(found.Object)
			}
		}
	}
	slices.SortFunc(due, func(a, b Object) int { return bytes.Compare(rowKey(a), rowKey(b)) })
	for i, o := range due {
		if i < maxExpiredPerOp {
			e.remove(o)
		} else {
			e.View.noteExpiry(o)
		}
	}
}

func (e *editor) clear() {
	removeAll[*Token](e)
	removeAll[*BindingRule](e)
	removeAll[*AuthMethod](e)
	removeAll[*Role](e)
	removeAll[*Policy](e)
	for _, o := range builtins() {
		if IsBuiltin(o) {
			e.store(o, o)
		}
	}
}

func removeAll[T Object](e *editor) {
	for _, o := range All[T](e.View) {
		e.remove(o)
	}
}
