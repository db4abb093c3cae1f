package access

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/security/policy"
)

// View is the access store at one revision. It is immutable and safe for concurrent use.
type View struct {
	objects, aliases [numKinds]table
	bytes            int // total size of the rows

	// The remaining fields are not replicated and never affect the result of a change.
	rules      *ruleCache // replaced when a policy, a role or the datacenter changes
	subjects   uint64     // counts the changes to subjects since Load
	nextExpiry int64      // no token or revocation expires earlier; 0 if none expires
}

// entry is a stored object. It is immutable except for the cached grant.
type entry struct {
	Object
	size  int
	grant atomic.Pointer[cachedGrant]
}

type cachedGrant struct {
	policy.Grant
	from    *ruleCache
	subject *Subject // the source of the grant of a SubjectToken
}

// ruleCache lets tokens with the same policies and roles share their merged rules. Its address
// identifies the policies and roles that a grant was computed from.
type ruleCache struct {
	merged sync.Map // joined IDs -> *policy.Rules
}

// Load returns the view that consists of the built-in objects and the stored rows. read must call
// its argument with the value of each row.
func Load(read func(add func(value []byte) error) error) (*View, error) {
	v := &View{rules: new(ruleCache)}
	for _, o := range builtins() {
		v.set(o, 0)
	}
	var entries []*entry
	err := read(func(value []byte) error {
		o, err := decodeRow(value)
		if err == nil {
			v.unset(o) // frees the name of a built-in policy that was renamed
			entries = append(entries, &entry{Object: o, size: len(value)})
		}
		return err
	})
	for _, e := range entries {
		v.set(e.Object, e.size)
	}
	return v, err
}

// Empty returns the view of a cluster in which nothing has been changed.
func Empty() *View {
	v, _ := Load(func(func([]byte) error) error { return nil })
	return v
}

// set stores o in a view that is not published yet.
func (v *View) set(o Object, size int) {
	v.unset(o)
	e := &entry{Object: o, size: size}
	v.objects[o.Kind()].set(o.Key(), e)
	if name := alias(o); name != "" {
		v.aliases[o.Kind()].set(name, e)
	}
	v.bytes += size
	v.noteExpiry(o)
}

// unset removes the object with the key of o from a view that is not published yet.
func (v *View) unset(o Object) {
	old := v.objects[o.Kind()].get(o.Key())
	if old == nil {
		return
	}
	v.objects[o.Kind()].set(o.Key(), nil)
	if name := alias(old.Object); name != "" {
		v.aliases[o.Kind()].set(name, nil)
	}
	v.bytes -= old.size
}

func expiry(o Object) int64 {
	switch o := o.(type) {
	case *Token:
		return o.Expires
	case *SubjectToken:
		return o.Expires
	case *Revocation:
		return o.Until
	}
	return 0
}

func (v *View) noteExpiry(o Object) {
	if at := expiry(o); at != 0 && (v.nextExpiry == 0 || at < v.nextExpiry) {
		v.nextExpiry = at
	}
}

func (v *View) settings() *settings { return v.objects[kindSettings].get("").Object.(*settings) }

// Revision returns the revision of the last change. It is at least 1.
func (v *View) Revision() uint64 { return v.settings().ModifyIndex }

// Datacenter returns the datacenter in which policies and identities are evaluated.
func (v *View) Datacenter() string { return v.settings().datacenter }

// BootstrapIndex returns the index that resets the ACL bootstrap, or 0 if the ACL system has not
// been bootstrapped.
func (v *View) BootstrapIndex() uint64 { return v.settings().bootstrap }

// ExpiryDue reports whether an Expire operation at the given time may have something to remove.
func (v *View) ExpiryDue(now int64) bool { return v.nextExpiry != 0 && v.nextExpiry <= now }

// SubjectChanges returns a number that increases whenever a subject changes. It is not replicated.
func (v *View) SubjectChanges() uint64 { return v.subjects }

// Len returns the number of objects of a kind, including the built-in objects.
func (v *View) Len(kind Kind) int { return v.objects[kind].len }

// Get returns the object of type T with the given key, or nil. A token is returned even if it has
// expired.
func Get[T Object](v *View, key string) (o T) { return typed[T](v.objects[o.Kind()].get(key)) }

// All returns all objects of type T, sorted by key.
func All[T Object](v *View) []T { return Select(v, func(T) bool { return true }) }

// Select returns the objects of type T that match, sorted by key.
func Select[T Object](v *View, match func(T) bool) []T {
	var zero T
	all := []T{}
	for e := range v.objects[zero.Kind()].each {
		if o := e.Object.(T); match(o) {
			all = append(all, o)
		}
	}
	slices.SortFunc(all, func(a, b T) int { return strings.Compare(a.Key(), b.Key()) })
	return all
}

func typed[T Object](e *entry) (o T) {
	if e != nil {
		o = e.Object.(T)
	}
	return o
}

// TokenBySecret returns the token with the given secret, or nil. An empty secret selects the
// anonymous token. A token is returned even if it has expired.
func (v *View) TokenBySecret(secret string) *Token {
	if secret == "" {
		secret = AnonymousSecret
	}
	return typed[*Token](v.aliases[KindToken].get(secret))
}

// PolicyByName returns the policy with the given name, or nil.
func (v *View) PolicyByName(name string) *Policy {
	return typed[*Policy](v.aliases[KindPolicy].get(ascii.Lower(name)))
}

// RoleByName returns the role with the given name, or nil.
func (v *View) RoleByName(name string) *Role {
	return typed[*Role](v.aliases[KindRole].get(ascii.Lower(name)))
}

// Links returns links with their current names, and omits links to deleted objects. kind is
// KindPolicy or KindRole.
func (v *View) Links(kind Kind, links []Link) []Link {
	var named []Link
	for _, l := range links {
		switch e := v.objects[kind].get(l.ID); {
		case e == nil:
		case kind == KindPolicy:
			named = append(named, Link{ID: l.ID, Name: e.Object.(*Policy).Name})
		case kind == KindRole:
			named = append(named, Link{ID: l.ID, Name: e.Object.(*Role).Name})
		}
	}
	return named
}

// OfSubject implements policy.Grants.
func (v *View) OfSubject(name string) *policy.Grant {
	e := v.objects[KindSubject].get(name)
	if e == nil {
		return nil
	}
	if g := e.grant.Load(); g != nil {
		return &g.Grant
	}
	s := e.Object.(*Subject)
	if s.Issuer() != policy.RoleClient { // a client certificate with the same name is another subject
		return nil
	}
	g := &cachedGrant{Roles: s.Roles, Rules: policy.NewRules(from(nil, s.Rules, "subject "+s.Name)), Subject: true}
	e.grant.Store(g)
	return &g.Grant
}

// OfToken implements policy.Grants.
func (v *View) OfToken(accessor string) *policy.Grant {
	if e := v.objects[KindSubjectToken].get(accessor); e != nil {
		return v.ofSubjectToken(e)
	}
	e := v.objects[KindToken].get(accessor)
	if e == nil {
		return nil
	}
	g := e.grant.Load()
	if g == nil || g.from != v.rules {
		t := e.Object.(*Token)
		g = &cachedGrant{Rules: v.tokenRules(t), Expires: t.Expires, from: v.rules}
		e.grant.Store(g)
	}
	return &g.Grant
}

func (v *View) tokenRules(t *Token) *policy.Rules {
	if len(t.Identities) > 0 { // such tokens rarely have the same rules
		return v.merge(t)
	}
	var key coder
	key.links(&t.Policies)
	key.links(&t.Roles)
	shared, ok := v.rules.merged.Load(string(key.out))
	if !ok {
		shared, _ = v.rules.merged.LoadOrStore(string(key.out), v.merge(t))
	}
	return shared.(*policy.Rules)
}

// merge merges the rules of all policies, roles and identities of t that apply in this datacenter.
func (v *View) merge(t *Token) *policy.Rules {
	var rules []policy.Rule
	applies := func(datacenters []string) bool {
		return len(datacenters) == 0 || slices.ContainsFunc(datacenters, func(dc string) bool { return ascii.Lower(dc) == ascii.Lower(v.Datacenter()) })
	}
	seen := map[string]bool{}
	add := func(policies []Link, identities []Identity) {
		for _, l := range policies {
			if p := Get[*Policy](v, l.ID); p != nil && !seen[l.ID] && applies(p.Datacenters) {
				seen[l.ID], rules = true, from(rules, p.Rules, "policy "+p.Name)
			}
		}
		for _, i := range identities {
			if applies(i.Datacenters) {
				more, source := i.Rules()
				rules = from(rules, more, source)
			}
		}
	}
	add(t.Policies, t.Identities)
	for _, l := range t.Roles {
		if r := Get[*Role](v, l.ID); r != nil {
			add(r.Policies, r.Identities)
		}
	}
	return policy.NewRules(rules)
}

// from appends more to rules, and records their source.
func from(rules, more []policy.Rule, source string) []policy.Rule {
	for _, r := range more {
		r.Source = source
		rules = append(rules, r)
	}
	return rules
}

// HasManager reports whether some token may write ACLs.
func (v *View) HasManager() bool {
	return slices.ContainsFunc(All[*Token](v), func(t *Token) bool {
		return slices.ContainsFunc(v.OfToken(t.AccessorID).Rules.All(), func(r policy.Rule) bool {
			return r.Space == policy.ACL && r.Access == policy.AllowWrite
		})
	})
}
