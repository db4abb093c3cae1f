package access

import (
	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Kind is the type of an Object. The values are stored and must never change.
type Kind uint8

// Kinds of objects.
const (
	KindPolicy Kind = iota + 1
	KindRole
	KindAuthMethod
	KindBindingRule
	KindToken
	KindRevocation
	KindSubject
	kindSettings
	KindSubjectToken
	KindEnforcement
	numKinds
)

var kindNames = [numKinds]string{"", "policy", "role", "auth method", "binding rule", "token", "revocation", "subject", "settings", "subject token", "enforcement"}

// String returns the name of k.
func (k Kind) String() string {
	if k >= numKinds {
		return ""
	}
	return kindNames[k]
}

// Object is a *Policy, *Role, *AuthMethod, *BindingRule, *Token, *Revocation, *Subject,
// *SubjectToken or *Enforcement. An object that a View returns must not be modified.
type Object interface {
	Kind() Kind
	Key() string // unique among the objects of its kind
	Meta() *Indexes
	fields(*coder)
}

// Indexes holds the revisions at which an object was created and last changed.
type Indexes struct {
	CreateIndex, ModifyIndex uint64
}

// Meta returns i, and gives access to the indexes of any Object.
func (i *Indexes) Meta() *Indexes { return i }

// Link refers to a policy or role. A change may give either field, and ID takes precedence. A
// stored link has only the ID; use View.Links to add the current names.
type Link struct {
	ID, Name string
}

// IdentityKind is the way in which an Identity was specified. The values are stored.
type IdentityKind uint8

// Kinds of identities.
const (
	ServiceIdentity IdentityKind = iota + 1
	NodeIdentity                 // must have exactly one datacenter
	TemplatedPolicy
)

// Identity is a service identity, a node identity or a templated policy.
type Identity struct {
	Kind        IdentityKind
	Template    string   // for TemplatedPolicy only; see Templates
	Name        string   // of the service or node, or the template's variable
	Datacenters []string // if empty, the identity applies in all datacenters
}

// Policy is a Consul ACL policy.
type Policy struct {
	ID, Name, Description string
	Source                string        // the rules as the user wrote them
	Rules                 []policy.Rule // parsed from Source
	Datacenters           []string      // if empty, the policy applies in all datacenters
	Indexes
}

// Role is a Consul ACL role.
type Role struct {
	ID, Name, Description string
	Policies              []Link
	Identities            []Identity
	Indexes
}

// Token is a Consul ACL token. Times are in Unix milliseconds. Formatting a Token never prints its
// secret.
type Token struct {
	AccessorID, SecretID, Description string
	Policies, Roles                   []Link
	Identities                        []Identity
	Local                             bool
	AuthMethod                        string // the method of the login that created the token, if any
	Created                           int64
	Expires                           int64 // 0 if the token does not expire
	LastUsed                          int64 // 0 if no use has been recorded
	Indexes
}

// String identifies t without its secret.
func (t Token) String() string { return "token " + t.AccessorID }

// GoString keeps the secret out of %#v.
func (t Token) GoString() string { return t.String() }

// ExpiredAt reports whether t has expired at the given time.
func (t *Token) ExpiredAt(now int64) bool { return t.Expires != 0 && t.Expires <= now }

// AuthMethod is a Consul auth method.
type AuthMethod struct {
	Name, Type, DisplayName, Description string
	MaxTokenTTL                          int64 // nanoseconds; 0 if tokens do not expire
	TokenLocality                        string
	Config                               string // JSON, which this package does not interpret
	Indexes
}

// BindingRule maps the logins of an auth method to permissions.
type BindingRule struct {
	ID, Description, AuthMethod, Selector string
	BindType, BindName                    string
	BindVarName                           string // the Name in BindVars
	Indexes
}

// Revocation records that a token was deleted, so that restoring a Consul snapshot does not bring
// the token back.
type Revocation struct {
	AccessorID string
	Until      int64 // when the record is removed, in Unix milliseconds
	Indexes
}

// Subject is a program or person with a certificate from one of the cluster's issuers. The issuer
// and the name identify the subject together.
type Subject struct {
	Name, Description string
	Roles             []policy.BuiltinRole // all must have the same issuer
	Rules             []policy.Rule        // only for subjects of the client issuer
	Created           int64                // Unix milliseconds
	Indexes
}

// Issuer returns the cluster issuer whose certificates identify s.
func (s *Subject) Issuer() policy.Role {
	if len(s.Roles) == 0 {
		return policy.RoleClient
	}
	return s.Roles[0].Issuer()
}

// settings is the single object that describes the store as a whole. Its ModifyIndex is the
// revision of the store.
type settings struct {
	datacenter string
	bootstrap  uint64 // revision of the last ACL bootstrap, or 0
	Indexes
}

// Kind implements Object.
func (*Policy) Kind() Kind { return KindPolicy }

// Kind implements Object.
func (*Role) Kind() Kind { return KindRole }

// Kind implements Object.
func (*AuthMethod) Kind() Kind { return KindAuthMethod }

// Kind implements Object.
func (*BindingRule) Kind() Kind { return KindBindingRule }

// Kind implements Object.
func (*Token) Kind() Kind { return KindToken }

// Kind implements Object.
func (*Revocation) Kind() Kind { return KindRevocation }

// Kind implements Object.
func (*Subject) Kind() Kind { return KindSubject }

// Kind implements Object.
func (*settings) Kind() Kind { return kindSettings }

// Key implements Object.
func (p *Policy) Key() string { return p.ID }

// Key implements Object.
func (r *Role) Key() string { return r.ID }

// Key implements Object.
func (m *AuthMethod) Key() string { return m.Name }

// Key implements Object.
func (r *BindingRule) Key() string { return r.ID }

// Key implements Object.
func (t *Token) Key() string { return t.AccessorID }

// Key implements Object.
func (r *Revocation) Key() string { return r.AccessorID }

// Key implements Object.
func (s *Subject) Key() string { return s.Name }

// Key implements Object.
func (*settings) Key() string { return "" }

// Named returns an object of the given kind that has only its key set, as Delete and Check need. It
// returns nil for an unknown kind.
func Named(kind Kind, key string) Object {
	switch kind {
	case KindPolicy:
		return &Policy{ID: key}
	case KindRole:
		return &Role{ID: key}
	case KindAuthMethod:
		return &AuthMethod{Name: key}
	case KindBindingRule:
		return &BindingRule{ID: key}
	case KindToken:
		return &Token{AccessorID: key}
	case KindRevocation:
		return &Revocation{AccessorID: key}
	case KindSubject:
		return &Subject{Name: key}
	case KindSubjectToken:
		return &SubjectToken{ID: key}
	case KindEnforcement:
		return &Enforcement{}
	case kindSettings:
		return &settings{}
	}
	return nil
}

// alias returns the second unique key of o, or "" if it has none. Policy and role names are
// compared without regard to case, as in Consul.
func alias(o Object) string {
	switch o := o.(type) {
	case *Token:
		return o.SecretID
	case *SubjectToken:
		return o.Digest
	case *Policy:
		return ascii.Lower(o.Name)
	case *Role:
		return ascii.Lower(o.Name)
	}
	return ""
}
