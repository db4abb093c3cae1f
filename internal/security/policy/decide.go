package policy

import "slices"

// View holds everything that a decision depends on, other than the request. The zero View has no
// users, subjects or tokens, and user authentication is disabled.
type View struct {
	Users  Users
	Grants Grants
	// Now is the time in Unix milliseconds against which token expiry is checked. Apply uses the
	// time of the log entry.
	Now int64
	// ExactSpelling makes subjects' rules for services case-sensitive, as in the log entries below
	// feature level 13.
	ExactSpelling bool
}

// Users gives access to etcd's users and roles.
type Users interface {
	Enabled() bool    // whether user authentication is enabled
	Revision() uint64 // increases with every change to a user or role
	Account(user string) *Account
}

// Account holds the merged permissions of an etcd user. It is immutable.
type Account struct {
	Since       uint64   // revision at which the user was created or its password last changed
	Roles       []string // sorted
	Root        bool
	Read, Write PermissionSet
}

// Grants gives access to the permissions of subjects and Consul ACL tokens. The methods return nil
// for an unknown name.
type Grants interface {
	OfSubject(name string) *Grant // for a certificate from the cluster's client issuer
	OfToken(accessor string) *Grant
}

// Grant holds the permissions of a subject or token. It is immutable.
type Grant struct {
	Roles   []BuiltinRole
	Rules   *Rules
	Expires int64 // Unix milliseconds; 0 if the grant does not expire
	Subject bool  // the grant belongs to a subject or to a subject's token, not to an ACL token
}

// OneToken implements Grants for an agent that has no replicated state and knows only the caller's
// token.
type OneToken struct {
	Accessor string
	Grant    *Grant
}

// OfSubject implements Grants.
func (*OneToken) OfSubject(string) *Grant { return nil }

// OfToken implements Grants.
func (t *OneToken) OfToken(accessor string) *Grant {
	if accessor != t.Accessor {
		return nil
	}
	return t.Grant
}

// Basis is the reason for a Decision.
type Basis uint8

// Reasons for a decision.
const (
	NoPermission  Basis = iota // denied, because nothing grants the permission
	ByRole                     // allowed by Decision.Role
	ByMembership               // allowed, because the caller is a member or the system
	ByAuthOff                  // allowed, because the listener grants everything while authentication is disabled
	ByAnyCaller                // allowed, because the request needs no specific permission
	ByUser                     // allowed by the roles of the caller's etcd user
	ByRule                     // allowed or denied by Decision.Rule; for etcd keys, see Rules.Covering
	ByDefault                  // allowed or denied by the default ACL policy
	ByOwnNode                  // allowed, because the caller's certificate was issued for the node
	OtherNode                  // denied, because the caller's certificate was issued for another node
	NoUser                     // denied, because the request names no etcd user
	UnknownUser                // denied, because the etcd user does not exist
	StaleRevision              // denied, because the etcd user was checked at an earlier revision
	UnknownToken               // denied, because the ACL token does not exist or has expired
)

// Decision is the result of Decide. The zero value denies the request.
type Decision struct {
	Allowed bool
	Basis   Basis
	Role    BuiltinRole
	Rule    *Rule
}

func allow(b Basis) Decision         { return Decision{Allowed: true, Basis: b} }
func deny(b Basis) Decision          { return Decision{Basis: b} }
func allowAs(r BuiltinRole) Decision { return Decision{Allowed: true, Basis: ByRole, Role: r} }

// Decide reports whether who may apply verb to r. Every permission check of every API calls Decide.
// It has no side effects and does not allocate.
//
// Apply repeats each check in log order, so the decision for a principal that an earlier release
// could write to the log must never change.
func Decide(v *View, who *Principal, verb Verb, r *Resource) Decision {
	switch {
	case who.kind == Nobody || !wellFormed(verb, r):
		return deny(NoPermission)
	case who.acl != ACLOff:
		return v.token(who, verb, r)
	case who.kind == System:
		return allow(ByMembership)
	case who.IsAdmin():
		return allowAs(AdminRole)
	case who.kind == Member:
		return member(r)
	}
	d := v.caller(who, verb, r)
	if d.Allowed {
		return d
	}
	g := v.Subject(who)
	if g == nil {
		return d
	}
	// A subject may also be an etcd user, whose request can succeed at the current revision.
	own := v.anySpelling(g, verb, r, g.subject(verb, r))
	if own.Allowed || d.Basis != StaleRevision || v.Users.Account(who.user) == nil {
		return own
	}
	return d
}

func wellFormed(verb Verb, r *Resource) bool {
	switch r.Space {
	case Control:
		return verb == Do && r.Action.Class() != ClassNone
	case EtcdKey, Internal:
		return verb == Read || verb == Write
	}
	return r.Space.IsConsul() && (verb == Read || verb == Write || verb == Browse || verb == List && r.Space == Key)
}

// Subject returns the permissions of the subject that the certificate of who identifies, or nil. A
// caller that has logged in with a password acts only as that etcd user.
func (v *View) Subject(who *Principal) *Grant {
	if v.Grants == nil || who.kind != Holder || who.role != RoleClient || who.viaToken || who.acl != ACLOff {
		return nil
	}
	return v.Grants.OfSubject(who.name)
}

// ActsAsSubject reports whether who has presented the certificate or a token of a subject.
func (v *View) ActsAsSubject(who *Principal) bool {
	if who.acl == ACLOff || v.Grants == nil {
		return v.Subject(who) != nil
	}
	g := v.Grants.OfToken(who.token)
	return g != nil && g.Subject
}

// Unrestricted reports whether the etcd permissions of who cover every key, provided that who may
// make etcd requests at all. Callers use it to avoid reading the keys of a lease.
func (v *View) Unrestricted(who *Principal) bool {
	switch {
	case who.acl != ACLOff:
		return false
	case who.IsAdmin(), v.Subject(who).allKeys():
		return true
	case !v.authEnabled():
		return who.OpenWhenAuthOff() || v.Subject(who) == nil
	}
	account, d := v.account(who)
	return d.Allowed && account != nil && account.Root && who.userRev >= account.Since
}

func (v *View) authEnabled() bool { return v.Users != nil && v.Users.Enabled() }

// member decides a request of a peer. Peers have no access to etcd's keys.
func member(r *Resource) Decision {
	switch r.Space {
	case EtcdKey:
		return deny(NoPermission)
	case Control:
		if a := r.Action; a != MemberList && a != StatusRead && a != AlarmList && a.Class() != ClassOpen {
			return deny(NoPermission)
		}
	}
	return allow(ByMembership)
}

// caller decides a request from the caller's listener, certificate role and etcd user.
func (v *View) caller(who *Principal, verb Verb, r *Resource) Decision {
	switch {
	case r.Space == Internal:
		return deny(NoPermission)
	case r.Space == Control:
		return v.action(who, r)
	case !v.authEnabled() && who.OpenWhenAuthOff():
		return allow(ByAuthOff)
	case r.Space == EtcdKey:
		return v.keys(who, verb, r)
	case who.kind == Holder && who.role == RoleAgent:
		return agent(who, verb, r)
	}
	return deny(NoPermission) // etcd's users, including root, have no access to Consul's spaces
}

// agent decides a request in Consul's spaces for an agent certificate while ACLs are disabled.
func agent(who *Principal, verb Verb, r *Resource) Decision {
	switch r.Space {
	case Node, Service, Session, Agent:
		if verb != Write {
			return allowAs(AgentRole)
		}
		if r.Owner == "" || r.Owner != who.name {
			return deny(OtherNode)
		}
		return allow(ByOwnNode)
	case Event:
		if verb != Write {
			return allowAs(AgentRole)
		}
	}
	return deny(NoPermission)
}

// mayActAsUser reports whether who can act as an etcd user.
func mayActAsUser(who *Principal) bool {
	return who.OpenWhenAuthOff() || who.kind == Holder && who.role == RoleClient || who.IsPasswordClient()
}

// account returns the etcd user that who acts as, which is nil if the user does not exist. The
// decision denies the request if who cannot act as any user.
func (v *View) account(who *Principal) (*Account, Decision) {
	switch {
	case !v.authEnabled() || !mayActAsUser(who):
		return nil, deny(NoPermission)
	case who.user == "":
		return nil, deny(NoUser)
	}
	return v.Users.Account(who.user), allow(ByUser)
}

// keys decides a request for etcd keys from the roles of the caller's user.
func (v *View) keys(who *Principal, verb Verb, r *Resource) Decision {
	account, d := v.account(who)
	switch {
	case !d.Allowed:
		return d
	case who.userRev < v.Users.Revision():
		return deny(StaleRevision)
	case account == nil || !account.Root && !covers(&account.Read, &account.Write, verb, r):
		return deny(NoPermission)
	}
	return d
}

func covers(read, write *PermissionSet, verb Verb, r *Resource) bool {
	set := read
	if verb == Write {
		set = write
	}
	if r.OneKey {
		return set.ContainsKey(r.Span.Start)
	}
	return set.Contains(r.Span)
}

// action decides an Action from the caller's listener, certificate role and etcd user.
func (v *View) action(who *Principal, r *Resource) Decision {
	class := r.Action.Class()
	switch {
	case class == ClassAdmin:
		if who.kind == Holder && who.role == RoleKMS && KMSRole.permits(r.Action) {
			return allowAs(KMSRole)
		}
		return deny(NoPermission)
	case class == ClassOpen && who.IsPasswordClient():
		if !v.authEnabled() {
			return deny(NoPermission)
		}
		if r.Action == Authenticate {
			return allow(ByAnyCaller)
		}
		class = ClassUser
	case class == ClassOpen:
		if who.kind == Holder && !mayActAsUser(who) {
			return deny(NoPermission)
		}
		return allow(ByAnyCaller)
	case !v.authEnabled() && who.OpenWhenAuthOff():
		return allow(ByAuthOff)
	}
	account, d := v.account(who)
	switch {
	case !d.Allowed:
		return d
	case account == nil:
		return deny(UnknownUser)
	case who.userRev < account.Since: // the user was recreated, or its password has changed
		return deny(StaleRevision)
	case class == ClassUser || account.Root, r.Action == UserRead && r.Name == who.user:
		return d
	case r.Action == RoleRead && r.Name != "":
		if _, ok := slices.BinarySearch(account.Roles, r.Name); ok {
			return d
		}
	}
	return deny(NoPermission)
}

// subject decides a request from the roles and rules of a subject.
func (g *Grant) subject(verb Verb, r *Resource) Decision {
	switch r.Space {
	case Internal:
		return deny(NoPermission)
	case EtcdKey:
		if g.allKeys() {
			return allowAs(KubeAPIServerRole)
		}
		if g.Rules.has(EtcdKey) && covers(&g.Rules.read, &g.Rules.write, verb, r) {
			return allow(ByRule)
		}
		return deny(NoPermission)
	case Control:
		return g.subjectAction(r.Action)
	}
	if verb == Browse {
		return allow(ByAnyCaller)
	}
	if rule := g.Rules.match(verb, r); rule != nil {
		return Decision{Allowed: rule.Access.allows(verb), Basis: ByRule, Rule: rule}
	}
	return deny(NoPermission)
}

// allKeys reports whether a role gives the subject, which may be nil, access to all etcd keys.
func (g *Grant) allKeys() bool { return g != nil && slices.Contains(g.Roles, KubeAPIServerRole) }

func (g *Grant) subjectAction(a Action) Decision {
	for _, role := range g.Roles {
		if role.Issuer() == RoleClient && role.permits(a) {
			return allowAs(role)
		}
	}
	switch a {
	case StatusRead, MemberList, AlarmList:
		return allow(ByAnyCaller)
	case LeaseCreate, LeaseRenew, LeaseRead:
		if g.Rules.has(EtcdKey) {
			return allow(ByAnyCaller)
		}
	}
	return deny(NoPermission)
}

// token decides a request of a caller that is subject to Consul's ACLs.
func (v *View) token(who *Principal, verb Verb, r *Resource) Decision {
	var g *Grant
	if v.Grants != nil && who.token != "" {
		g = v.Grants.OfToken(who.token)
	}
	if g == nil || g.Expires != 0 && g.Expires <= v.Now {
		return deny(UnknownToken)
	}
	if r.Space == Control {
		if r.Action.Class() == ClassOpen {
			return allow(ByAnyCaller)
		}
		var need Resource
		verb, need.Space = r.Action.UnderACLs()
		return g.token(who, verb, &need)
	}
	return v.anySpelling(g, verb, r, g.token(who, verb, r))
}

func (g *Grant) token(who *Principal, verb Verb, r *Resource) Decision {
	switch {
	case !r.Space.IsConsul():
		return deny(NoPermission)
	case verb == Browse:
		return allow(ByAnyCaller)
	case who.kind == Holder && who.role == RoleAgent && nodeIdentity(who.name, verb, r):
		return allow(ByOwnNode)
	}
	if rule := g.Rules.match(verb, r); rule != nil {
		return Decision{Allowed: rule.Access.allows(verb), Basis: ByRule, Rule: rule}
	}
	return Decision{Allowed: who.acl == ACLAllow && r.Space != ACL, Basis: ByDefault}
}

// nodeIdentity reports whether Consul's node identity for the given node permits a request. It
// grants write access to that node and read access to all services.
func nodeIdentity(node string, verb Verb, r *Resource) bool {
	return node != "" && (r.Space == Node && !r.Prefix && r.Name == node || r.Space == Service && verb == Read)
}
