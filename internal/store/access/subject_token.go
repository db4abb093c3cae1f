package access

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/security/policy"
)

// SubjectSecretPrefix begins the secret of every SubjectToken.
const SubjectSecretPrefix = "holdfast.subject."

// SubjectToken lets a subject use Consul's API through a client agent. The token has the current
// Consul rules of its subject and none of its roles, and is deleted together with the subject. The
// secret is not stored. Times are in Unix milliseconds.
type SubjectToken struct {
	ID         string // see SubjectTokenID
	Digest     string // see SecretDigest
	By, Parent string // the name and the certificate of the creator
	Created    int64
	Expires    int64 // 0 if the token does not expire
	LastUsed   int64 // 0 if no use has been recorded
	Indexes
}

// IsSubjectSecret reports whether secret has the form of the secret of a SubjectToken.
func IsSubjectSecret(secret string) bool { return strings.HasPrefix(secret, SubjectSecretPrefix) }

// SecretDigest returns the SHA-256 digest of a secret in hexadecimal.
func SecretDigest(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}

// SubjectTokenID returns the ID of a token, which is also its accessor ID in errors and audit events.
func SubjectTokenID(subject, digest string) string {
	return subject + "/" + digest[:min(len(digest), 16)]
}

// Subject returns the name of the subject of t.
func (t *SubjectToken) Subject() string {
	name, _, _ := strings.Cut(t.ID, "/")
	return name
}

// Kind implements Object.
func (*SubjectToken) Kind() Kind { return KindSubjectToken }

// Key implements Object.
func (t *SubjectToken) Key() string { return t.ID }

func (t *SubjectToken) fields(c *coder) {
	c.text(&t.ID, &t.Digest, &t.By, &t.Parent)
	c.signed(&t.Created, &t.Expires, &t.LastUsed)
}

func (t *SubjectToken) valid() bool {
	return len(t.Digest) == 2*sha256.Size && strings.Trim(t.Digest, "0123456789abcdef") == "" &&
		t.ID == SubjectTokenID(t.Subject(), t.Digest) && t.Expires >= 0
}

// Bearer describes the Token or SubjectToken that a caller has presented.
type Bearer struct {
	Accessor          string // empty if there is no such token
	Expires, LastUsed int64
}

// Bearer returns the token with the given accessor ID or, if that is empty, with the given secret.
// A token is returned even if it has expired.
func (v *View) Bearer(accessor, secret string) Bearer {
	var acl *Token
	var own *SubjectToken
	switch {
	case accessor != "":
		acl, own = Get[*Token](v, accessor), Get[*SubjectToken](v, accessor)
	case IsSubjectSecret(secret):
		own = typed[*SubjectToken](v.aliases[KindSubjectToken].get(SecretDigest(secret)))
	default:
		acl = v.TokenBySecret(secret)
	}
	switch {
	case own != nil:
		return Bearer{own.ID, own.Expires, own.LastUsed}
	case acl != nil:
		return Bearer{acl.AccessorID, acl.Expires, acl.LastUsed}
	}
	return Bearer{}
}

// ofSubjectToken returns the permissions of the SubjectToken in e.
func (v *View) ofSubjectToken(e *entry) *policy.Grant {
	t := e.Object.(*SubjectToken)
	s := Get[*Subject](v, t.Subject())
	if s == nil {
		return nil
	}
	g := e.grant.Load()
	if g == nil || g.subject != s {
		rules := slices.DeleteFunc(from(nil, s.Rules, "subject "+s.Name), func(r policy.Rule) bool { return !r.Space.IsConsul() })
		g = &cachedGrant{Rules: policy.NewRules(rules), Expires: t.Expires, Subject: true, subject: s}
		e.grant.Store(g)
	}
	return &g.Grant
}
