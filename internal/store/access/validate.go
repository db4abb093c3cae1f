package access

import (
	"cmp"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Limits on the length of names and secrets, in bytes.
const (
	maxPolicyName   = 128
	maxRoleName     = 256
	maxMethodName   = 128
	maxIdentityName = 256
	maxSubjectName  = 64 // the limit of a common name in a certificate
	maxKey          = 256
	MaxSecretBytes  = 4096
)

// Validate returns a fault if ch cannot succeed in any state.
func (ch *Change) Validate() *fault.Error {
	if len(ch.Datacenter) > maxKey {
		return ErrInvalid.WithHint("the name of the datacenter is too long")
	}
	for i := range ch.Ops {
		if f := ch.Ops[i].validate(); f != nil {
			return f
		}
	}
	return nil
}

func (op *Op) validate() *fault.Error {
	malformed := ErrInvalid.WithHint("malformed operation")
	if op.Verb == Expire || op.Verb == Clear {
		if op.Object != nil {
			return malformed
		}
		return nil
	}
	if op.Verb < Create || op.Verb > Import || op.Object == nil {
		return malformed
	}
	kind := op.Object.Kind()
	needsToken := op.Verb == Bootstrap || op.Verb == Logout || op.Verb == Touch && kind != KindSubjectToken
	if kind == kindSettings || kind == KindRevocation && op.Verb != Import || needsToken && kind != KindToken {
		return malformed
	}
	if key := op.Object.Key(); key == "" || len(key) > maxKey || !printable(key) {
		return ErrInvalid.WithHint("the ID or name of a %s must have 1 to %d printable ASCII characters", kind, maxKey)
	}
	switch op.Verb {
	case Delete, Logout:
		if IsBuiltin(op.Object) {
			return ErrInvalid.WithHint("Delete operation not permitted on the builtin %s", kind)
		}
		return nil
	case Check, Touch:
		return nil
	}
	if len(rowValue(op.Object)) > MaxObjectBytes {
		return ErrInvalid.WithHint("a %s is limited to %d MiB", kind, MaxObjectBytes>>20)
	}
	return validObject(op.Object, op.Verb)
}

func validObject(o Object, verb Verb) *fault.Error {
	switch o := o.(type) {
	case *Policy:
		name := strings.TrimPrefix(o.Name, "builtin/")
		if name != o.Name && !IsBuiltin(o) || !validName(name, maxPolicyName, "-_/") {
			return ErrInvalid.WithHint("Invalid Policy: invalid Name. Use up to %d letters, digits, '-', '_' and '/', without the prefix builtin/", maxPolicyName)
		}
		if !validRules(o.Rules, true) {
			return ErrInvalid.WithHint("the policy has an invalid rule")
		}
	case *Role:
		if !validName(o.Name, maxRoleName, "-_") {
			return ErrInvalid.WithHint("Invalid Role: invalid Name. Use up to %d letters, digits, '-' and '_'", maxRoleName)
		}
		return cmp.Or(validIdentities(o.Identities), validLinks(verb, o.Policies))
	case *AuthMethod:
		if !validName(o.Name, maxMethodName, "-_") {
			return ErrInvalid.WithHint("Invalid Auth Method: invalid Name. Use up to %d letters, digits, '-' and '_'", maxMethodName)
		}
	case *BindingRule:
		if !validName(o.AuthMethod, maxMethodName, "-_") {
			return ErrInvalid.WithHint("Invalid Binding Rule: no valid AuthMethod is set")
		}
	case *Token:
		if verb != Update && !validSecret(o) {
			return ErrInvalid.WithHint("Invalid Token: the SecretID must have 1 to %d bytes and differ from the AccessorID", MaxSecretBytes)
		}
		if o.AuthMethod != "" && !validName(o.AuthMethod, maxMethodName, "-_") || o.Expires < 0 {
			return ErrInvalid.WithHint("Invalid Token: invalid AuthMethod or ExpirationTime")
		}
		return cmp.Or(validIdentities(o.Identities), validLinks(verb, o.Policies), validLinks(verb, o.Roles))
	case *Subject:
		return validSubject(o)
	case *SubjectToken:
		if verb != Create || !o.valid() {
			return ErrInvalid.WithHint("the token of a subject needs the SHA-256 digest of its secret, and cannot be changed")
		}
	case *Enforcement:
		if o.Policy.Mode > policy.ACLAllow {
			return ErrInvalid.WithHint("unknown ACL mode")
		}
	}
	return nil
}

func validSecret(t *Token) bool {
	if IsBuiltin(t) {
		return t.SecretID == AnonymousSecret && t.Expires == 0 && t.AuthMethod == ""
	}
	return t.SecretID != "" && len(t.SecretID) <= MaxSecretBytes && t.SecretID != t.AccessorID
}

// validLinks checks that imported links have the stored form, because Import does not resolve them.
func validLinks(verb Verb, links []Link) *fault.Error {
	if verb == Import && slices.ContainsFunc(links, func(l Link) bool { return l.ID == "" || l.Name != "" }) {
		return ErrInvalid.WithHint("an imported link must have an ID and no name")
	}
	return nil
}

func validSubject(s *Subject) *fault.Error {
	switch {
	case !ValidSubjectName(s.Name):
		return ErrInvalid.WithHint("a name must have 1 to %d letters, digits and the characters . _ - @ : and must begin with a letter or digit", maxSubjectName)
	case slices.ContainsFunc(s.Roles, func(r policy.BuiltinRole) bool { return !r.Valid() }), !validRules(s.Rules, false):
		return ErrInvalid.WithHint("the subject has an invalid role or rule")
	case s.Issuer() != policy.RoleClient && (len(s.Roles) > 1 || len(s.Rules) > 0),
		slices.ContainsFunc(s.Roles, func(r policy.BuiltinRole) bool { return r.Issuer() != s.Issuer() }):
		return ErrInvalid.WithHint("the roles admin, standby, kms and agent cannot be combined with other roles or permissions")
	case slices.ContainsFunc(s.Rules, func(r policy.Rule) bool { return r.Space == policy.ACL && r.Access == policy.AllowWrite }):
		return ErrInvalid.WithHint("write access to ACLs is equivalent to admin; use the role admin")
	}
	return nil
}

// validRules reports whether all rules can be stored. Policies cannot have rules for etcd keys.
func validRules(rules []policy.Rule, consulOnly bool) bool {
	return !slices.ContainsFunc(rules, func(r policy.Rule) bool { return !r.Valid() || consulOnly && !r.Space.IsConsul() })
}

func validIdentities(identities []Identity) *fault.Error {
	for _, i := range identities {
		needsName := true
		switch i.Kind {
		case ServiceIdentity:
		case NodeIdentity:
			if len(i.Datacenters) != 1 || i.Datacenters[0] == "" {
				return ErrInvalid.WithHint("Node identity is missing the datacenter field")
			}
		case TemplatedPolicy:
			t, ok := TemplateNamed(i.Template)
			if !ok {
				return ErrInvalid.WithHint("no such ACL templated policy with Name %+q", i.Template)
			}
			needsName = t.HasVariable
		default:
			return ErrInvalid.WithHint("unknown kind of identity")
		}
		if needsName && !ValidIdentityName(i.Name) || !needsName && i.Name != "" {
			return ErrInvalid.WithHint("the identity or templated policy has an invalid name %+q. Use up to %d lowercase letters, digits, '-' and '_', "+
				"beginning and ending with a letter or digit", i.Name[:min(len(i.Name), maxIdentityName)], maxIdentityName)
		}
	}
	return nil
}

// ValidIdentityName reports whether name can be the name in a service or node identity.
func ValidIdentityName(name string) bool {
	return validName(name, maxIdentityName, "-_") && ascii.Lower(name) == name && alphanumeric(name[0]) && alphanumeric(name[len(name)-1])
}

// ValidSubjectName reports whether name can be the name of a subject.
func ValidSubjectName(name string) bool {
	return validName(name, maxSubjectName, "._-@:") && alphanumeric(name[0])
}

func validName(name string, limit int, punctuation string) bool {
	for i := range len(name) {
		if !alphanumeric(name[i]) && strings.IndexByte(punctuation, name[i]) < 0 {
			return false
		}
	}
	return name != "" && len(name) <= limit
}

func alphanumeric(c byte) bool { return c >= '0' && c <= '9' || c|0x20 >= 'a' && c|0x20 <= 'z' }

func printable(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' })
}
