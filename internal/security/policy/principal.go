// Package policy defines the authorization model and its one decision function, [Decide]. The model
// covers certificates and their built-in roles, etcd's users and roles, subjects, and Consul's ACL
// tokens. The package is stateless and imports only the standard library.
//
// The zero Principal and the zero PermissionSet permit nothing. A span is always half-open, [Start,
// End), where a nil End means no upper bound. Below the protocol layer there is no alternative
// encoding for a single key or for all keys. A permission check and the operation that it guards
// therefore cannot interpret the same bytes differently (see etcd's GHSA-xg4h-6gfc-h4m8).
package policy

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
)

// Kind describes how a principal was identified. The values are stored in the Raft log and must
// never change.
type Kind uint8

const (
	Nobody    Kind = iota // the zero value; has no permissions
	Anonymous             // has no certificate; see NewAnonymous and NewPasswordClient
	Holder                // has a certificate that the listener accepted
	Member                // a peer of this cluster, over peer mTLS
	System                // the member itself, for internal work such as expiry, compaction and feature level changes
)

// Role is the role conferred by a certificate from one of Holdfast's own issuers. Certificates from
// other issuers have RoleNone.
type Role uint8

const (
	RoleNone   Role = iota
	RoleClient      // may authenticate; RBAC determines its permissions
	RoleAdmin       // has all permissions, even while user authentication is disabled
	RoleMember
	RoleAgent
	RoleKMS // may use only the cluster's key management service (`holdfast kms`)
)

// ACLMode states whether Consul's ACLs apply to a caller, and with which default policy. It is a
// setting of the server that accepted the request. The values are stored in the Raft log and must
// never change.
type ACLMode uint8

const (
	ACLOff   ACLMode = iota
	ACLDeny          // default_policy = "deny"
	ACLAllow         // default_policy = "allow"
)

// Principal is the identity of a caller. Only package authn creates principals for requests, and
// `holdfast access check` creates them to explain a decision. archtest enforces this restriction.
type Principal struct {
	kind   Kind
	role   Role
	name   string // common name of the certificate, or a description for System and Member
	issuer string // lower-case hex SHA-256 of the issuer's SubjectPublicKeyInfo; empty without a certificate
	serial string // lower-case hex serial number; empty without a certificate
	open   bool   // whether the listener grants full access while authentication is disabled (holdfast etcd)

	user     string // user name from the token or common name, set by package core; empty while authentication is disabled
	userRev  uint64 // revision of the user store at which user was checked
	viaToken bool   // user came from a token, not from the certificate

	acl    ACLMode
	token  string // accessor ID of the caller's ACL token; empty until the secret has been resolved
	secret string // the ACL secret that the caller presented; never encoded or printed
}

// Certificate identifies a certificate by issuer and serial number.
type Certificate struct {
	Issuer string // lower-case hex SHA-256 of the issuer's SubjectPublicKeyInfo
	Serial string // lower-case hex, no leading zeros
}

// NewAnonymous returns the principal of an unauthenticated connection under `holdfast etcd`.
func NewAnonymous() Principal { return Principal{kind: Anonymous, name: "anonymous", open: true} }

// NewPasswordClient returns the principal of a connection without a certificate under `holdfast server`.
// It can only log in as an etcd user, and has no permissions while authentication is disabled. Earlier
// releases deny all its requests, so it must not reach the log below feature level 11.
func NewPasswordClient() Principal { return Principal{kind: Anonymous, name: "anonymous"} }

// IsPasswordClient reports whether p came from NewPasswordClient.
func (p Principal) IsPasswordClient() bool { return p.kind == Anonymous && !p.open && p.acl == ACLOff }

// NewHolder returns the principal of a verified certificate. open is set by listeners of `holdfast
// etcd`.
func NewHolder(name string, cert Certificate, role Role, open bool) Principal {
	return Principal{kind: Holder, role: role, name: name, issuer: cert.Issuer, serial: cert.Serial, open: open}
}

// NewMember returns the principal of a peer.
func NewMember(name string, cert Certificate) Principal {
	return Principal{kind: Member, role: RoleMember, name: name, issuer: cert.Issuer, serial: cert.Serial}
}

// NewSystem returns the principal for the member's own work.
func NewSystem(name string) Principal { return Principal{kind: System, name: name} }

// WithUser returns p acting as user, who was checked at revision rev of the user store. The kind is
// unchanged, so the zero Principal gains no permissions.
func (p Principal) WithUser(user string, rev uint64, viaToken bool) Principal {
	if p.kind == Nobody {
		return p
	}
	p.user, p.userRev, p.viaToken = user, rev, viaToken
	return p
}

// WithSecret returns p as a caller that is subject to Consul's ACLs and has presented secret. An
// empty secret selects the anonymous token. The result has lost all other permissions of p, and has
// none until package core resolves the secret. If mode is ACLOff, p is returned unchanged.
func (p Principal) WithSecret(secret string, mode ACLMode) Principal {
	if p.kind == Nobody || mode == ACLOff {
		return p
	}
	if p.kind != Holder {
		p.kind = Anonymous
	}
	return Principal{kind: p.kind, name: p.name, issuer: p.issuer, serial: p.serial, acl: mode, secret: secret}
}

// Carrying returns p with a secret that matters only if ACLs turn out to apply. It is for a server
// that does not know its cluster's ACL policy yet. The system becomes an unauthenticated caller,
// because the request is not its own.
func (p Principal) Carrying(secret string) Principal {
	if p.kind == System {
		p.kind, p.open = Anonymous, true
	}
	p.secret = secret
	return p
}

// WithAgentSecret is like WithSecret, but for a request that an agent makes on its own behalf. If p
// has a certificate that was issued for one node, the result keeps that node's identity.
func (p Principal) WithAgentSecret(secret string, mode ACLMode) Principal {
	q := p.WithSecret(secret, mode)
	if p.kind == Holder && p.role == RoleAgent {
		q.role = RoleAgent
	}
	return q
}

// WithToken returns p acting as the ACL token that its secret was resolved to. It has no effect
// unless p is subject to ACLs.
func (p Principal) WithToken(accessor string) Principal {
	if p.acl != ACLOff {
		p.token = accessor
	}
	return p
}

// WithoutSecret returns p as it appears in the Raft log.
func (p Principal) WithoutSecret() Principal {
	p.secret = ""
	return p
}

// ACL returns whether Consul's ACLs apply to p, and with which default policy.
func (p Principal) ACL() ACLMode { return p.acl }

// Token returns the accessor ID of p's ACL token, or "" if it has none or the secret is unresolved.
func (p Principal) Token() string { return p.token }

// Secret returns the ACL secret that p presented. It may be used only to look up the token or to
// forward the request to a server.
func (p Principal) Secret() string { return p.secret }

// Kind returns how p was identified.
func (p Principal) Kind() Kind { return p.kind }

// Role returns the role conferred by p's certificate.
func (p Principal) Role() Role { return p.role }

// Name returns the certificate's common name, or a description if p has no certificate.
func (p Principal) Name() string { return p.name }

// User returns the user that p acts as, or "" if there is none.
func (p Principal) User() string { return p.user }

// UserRevision returns the user store's revision at which User was checked.
func (p Principal) UserRevision() uint64 { return p.userRev }

// ViaToken reports whether User came from a token.
func (p Principal) ViaToken() bool { return p.viaToken }

// Certificate returns p's certificate; ok is false if it has none.
func (p Principal) Certificate() (cert Certificate, ok bool) {
	return Certificate{Issuer: p.issuer, Serial: p.serial}, p.serial != ""
}

// OpenWhenAuthOff reports whether p connected to a listener that follows etcd's "auth off = all"
// rule.
func (p Principal) OpenWhenAuthOff() bool { return p.open && (p.kind == Anonymous || p.kind == Holder) }

// IsAdmin reports whether p is the system or has an admin certificate. To check a permission, call
// Decide instead.
func (p Principal) IsAdmin() bool {
	return p.kind == System || p.kind == Holder && p.role == RoleAdmin
}

// String returns the name of p as used in logs and audit events. It contains no secrets.
func (p Principal) String() string {
	if p.token != "" {
		return fmt.Sprintf("%s (token %s)", p.name, p.token)
	}
	if p.user != "" && p.user != p.name {
		return fmt.Sprintf("%s (user %s)", p.name, p.user)
	}
	if p.kind == Nobody {
		return "nobody"
	}
	return p.name
}

// GoString keeps the ACL secret out of %#v.
func (p Principal) GoString() string { return "policy.Principal(" + p.String() + ")" }

// ErrMalformedPrincipal is returned by DecodePrincipal.
var ErrMalformedPrincipal = errors.New("malformed principal")

// AppendBinary appends the Raft log encoding of p to b: kind, role, flags, four length-prefixed
// strings, and the user revision as a varint. If ACLs apply, the token's accessor ID follows.
func (p Principal) AppendBinary(b []byte) []byte {
	var flags byte
	if p.open {
		flags |= 1
	}
	if p.viaToken {
		flags |= 2
	}
	b = append(b, byte(p.kind), byte(p.role), flags|byte(p.acl)<<2)
	for _, s := range [...]string{p.name, p.issuer, p.serial, p.user} {
		b = binary.AppendUvarint(b, uint64(len(s)))
		b = append(b, s...)
	}
	if b = binary.AppendUvarint(b, p.userRev); p.acl == ACLOff {
		return b
	}
	return append(binary.AppendUvarint(b, uint64(len(p.token))), p.token...)
}

// DecodePrincipal decodes a principal encoded by AppendBinary and returns the rest of b.
func DecodePrincipal(b []byte) (p Principal, rest []byte, err error) {
	if len(b) < 3 || b[0] > byte(System) || b[1] > byte(RoleKMS) || b[2]>>2 > byte(ACLAllow) {
		return Principal{}, nil, ErrMalformedPrincipal
	}
	p.kind, p.role, p.open, p.viaToken = Kind(b[0]), Role(b[1]), b[2]&1 != 0, b[2]&2 != 0
	p.acl, b = ACLMode(b[2]>>2), b[3:]
	var fields [5][]byte // name, issuer, serial number, user and token
	var ok bool
	for i := range 4 {
		if fields[i], b, ok = cutField(b); !ok {
			return Principal{}, nil, ErrMalformedPrincipal
		}
	}
	rev, w := shortUvarint(b)
	if w <= 0 {
		return Principal{}, nil, ErrMalformedPrincipal
	}
	if p.userRev, b = rev, b[w:]; p.acl != ACLOff {
		// WithSecret leaves no other source of permissions.
		restricted := (p.kind == Anonymous || p.kind == Holder) && (p.role == RoleNone || p.role == RoleAgent) && !p.open
		if fields[4], b, ok = cutField(b); !ok || !restricted {
			return Principal{}, nil, ErrMalformedPrincipal
		}
	}
	// All strings share one allocation, so a user or token does not make a write more expensive.
	var joined strings.Builder
	joined.Grow(len(fields[0]) + len(fields[1]) + len(fields[2]) + len(fields[3]) + len(fields[4]))
	for i, s := range [...]*string{&p.name, &p.issuer, &p.serial, &p.user, &p.token} {
		joined.Write(fields[i])
		*s = joined.String()[joined.Len()-len(fields[i]):]
	}
	return p, b, nil
}

func cutField(b []byte) (field, rest []byte, ok bool) {
	n, w := shortUvarint(b)
	if w <= 0 || n > uint64(len(b)-w) {
		return nil, nil, false
	}
	return b[w : w+int(n)], b[w+int(n):], true
}

// shortUvarint is like binary.Uvarint, but accepts only the shortest form, so that each principal
// has only one encoding.
func shortUvarint(b []byte) (uint64, int) {
	v, w := binary.Uvarint(b)
	if w > 1 && b[w-1] == 0 {
		return 0, 0
	}
	return v, w
}

// NeedsCurrentRevocations reports whether a member with stale revocation data must refuse p. Admins
// are exempt, because they must be able to repair the cluster.
func (p Principal) NeedsCurrentRevocations() bool {
	return p.kind == Holder && !p.IsAdmin() || p.IsPasswordClient()
}

// MayBeSubject reports whether the stored permissions of a subject can apply to p's certificate.
func (p Principal) MayBeSubject() bool { return p.Role() == RoleClient }
