package rebuild

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// credential is something that grants access in the model. The version is empty unless its kind
// has versions.
type credential struct {
	kind          *credentialKind
	name, version string
}

func (c credential) String() string {
	return strings.TrimSpace(c.kind.what + " " + c.name + " " + c.version)
}

// credentialKind says how a kind of credential begins and ends.
type credentialKind struct {
	what  string
	give  func(name string) requests
	works func(m *state.Machine, c credential) bool
	// A kind has either end, or replace, which ends all versions but the given version.
	end     func(name string) requests
	replace func(name, version string) requests
	// touch, if set, changes the credential, or an object that depends on it, without ending it.
	touch func(name, text string) requests
}

type requests = []state.Request

func credentialKinds() []*credentialKind {
	return slices.Concat(rowCredentials(), userCredentials(), aclCredentials())
}

// rowIs returns the request that sets a row of the ca keyspace, or deletes it if value is empty.
func rowIs(key, value string) requests {
	if value == "" {
		return requests{&state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan([]byte(key))}}
	}
	return requests{caspace.Put([]byte(key), []byte(value))}
}

func rowOf(m *state.Machine, key string) string {
	value, err := caspace.ValuesOf(m)([]byte(key))
	if err != nil {
		panic(err)
	}
	return string(value)
}

func rowCredentials() (kinds []*credentialKind) {
	for _, row := range []struct{ what, prefix, valid, ended string }{
		{"certificate", caspace.RevokedRows + "issuer/", "", `{}`},
		{"private key", caspace.CompromisedRows, "", `{}`},
		{"unrecorded certificate", caspace.CutoffRows + "client/", "", `"2030-01-01T00:00:00Z"`},
		{"member", caspace.DeniedMemberRows, "", `{}`},
		{"renewal", caspace.RenewalChainRows + "issuer/", "", `{"ended":true}`},
		{"join secret", caspace.JoinSecretRows, `{}`, `{"revoked":"then"}`},
		{"grant", caspace.GrantRows, `{"to":"ci"}`, `{"to":"ci","revoked":"then","revokedBy":"ann"}`},
		{"deactivated ACME account", caspace.ACMEAccountRows + "web/", `{"status":"valid"}`, `{"status":"deactivated"}`},
		{"deleted ACME account", caspace.ACMEAccountRows + "web/", `{"status":"valid"}`, ""},
		{"EAB key", caspace.ACMEExternalRows + "web/", `{"secret":"s"}`, `{"secret":"s","account":"revoked"}`},
		{"swarm", caspace.SwarmRows + "web/", `{}`, ""},
		{"CA", caspace.AuthorityRows, `{"policy":{"profiles":["server"]}}`, `{"ended":{"profiles":["server"]},"policy":{"profiles":[]}}`},
	} {
		kinds = append(kinds, &credentialKind{
			what:  row.what,
			give:  func(name string) requests { return rowIs(row.prefix+name, row.valid) },
			end:   func(name string) requests { return rowIs(row.prefix+name, row.ended) },
			works: func(m *state.Machine, c credential) bool { return rowOf(m, row.prefix+c.name) == row.valid },
		})
	}
	key := func(name, version string) requests {
		return rowIs(caspace.ACMEAccountRows+"web/"+name, fmt.Sprintf(`{"key":%q}`, version))
	}
	return append(kinds, &credentialKind{
		what: "ACME account key", give: func(name string) requests { return key(name, firstVersion) }, replace: key,
		works: func(m *state.Machine, c credential) bool {
			return strings.Contains(rowOf(m, caspace.ACMEAccountRows+"web/"+c.name), `"`+c.version+`"`)
		},
	})
}

const firstVersion = "v0"

func userCredentials() []*credentialKind {
	change := func(op state.AuthOp, user, role string) *state.AuthChange {
		return &state.AuthChange{Op: op, User: user, Role: role}
	}
	add := func(name string) requests {
		return requests{&state.AuthChange{Op: state.UserAdd, User: name, Hash: []byte(firstVersion)}}
	}
	permission := state.Permission{Span: storage.KeySpan([]byte("k")), Read: true}
	withRole := func(name string) requests {
		return append(add(name), change(state.RoleAdd, "", name), &state.AuthChange{Op: state.RoleGrant, Role: name, Permission: permission}, change(state.UserGrantRole, name, name))
	}
	mayRead := func(m *state.Machine, c credential) bool {
		permissions, _ := m.Auth().Role(c.name)
		return m.Auth().HasRole(c.name, c.name) && len(permissions) > 0
	}
	return []*credentialKind{
		{what: "user", give: withRole, works: mayRead, end: func(name string) requests { return requests{change(state.UserDelete, name, "")} }},
		{what: "role", give: withRole, works: mayRead, end: func(name string) requests { return requests{change(state.RoleDelete, "", name)} }},
		{what: "role of a user", give: withRole, works: mayRead, end: func(name string) requests { return requests{change(state.UserRevokeRole, name, name)} }},
		{what: "permission", give: withRole, works: mayRead, end: func(name string) requests {
			return requests{&state.AuthChange{Op: state.RoleRevoke, Role: name, Permission: permission}}
		}},
		{
			what: "password", give: add,
			replace: func(name, version string) requests {
				return requests{&state.AuthChange{Op: state.UserChangePassword, User: name, Hash: []byte(version)}}
			},
			works: func(m *state.Machine, c credential) bool {
				u, _ := m.Auth().User(c.name)
				return bytes.Equal(u.PasswordHash(), []byte(c.version))
			},
		},
	}
}

func aclCredentials() []*credentialKind {
	do := func(verb access.Verb, objects ...access.Object) (out requests) {
		for _, o := range objects {
			out = append(out, &state.AccessChange{Ops: []access.Op{{Verb: verb, Object: o}}})
		}
		return out
	}
	writes := func(version string) []policy.Rule {
		return []policy.Rule{{Space: policy.Key, Name: version + "/", Prefix: true, Access: policy.AllowWrite}}
	}
	aclPolicy := func(name, version string) *access.Policy {
		return &access.Policy{ID: name, Name: name, Rules: writes(version), Source: access.Source(writes(version))}
	}
	token := func(name, text string) access.Object {
		return &access.Token{AccessorID: name, SecretID: "secret-" + name, Description: text, Policies: []access.Link{{ID: name}}}
	}
	withToken := func(name string) requests { return do(access.Create, aclPolicy(name, firstVersion), token(name, "")) }
	describe := func(name, text string) requests { return do(access.Update, token(name, text)) }
	describePolicy := func(name, text string) requests {
		p := aclPolicy(name, firstVersion)
		p.Description = text
		return do(access.Update, p)
	}
	mayWrite := func(m *state.Machine, c credential) bool {
		who := policy.NewAnonymous().WithSecret("", policy.ACLDeny).WithToken(c.name)
		key := &policy.Resource{Space: policy.Key, Name: cmp.Or(c.version, firstVersion) + "/k"}
		return policy.Decide(&policy.View{Grants: m.Access()}, &who, policy.Write, key).Allowed
	}
	subject := func(name, version string) access.Object { return &access.Subject{Name: name, Rules: writes(version)} }
	addSubject := func(name string) requests { return do(access.Create, subject(name, firstVersion)) }
	hasRule := func(m *state.Machine, c credential) bool {
		s := access.Get[*access.Subject](m.Access(), c.name)
		return s != nil && slices.Equal(s.Rules, writes(cmp.Or(c.version, firstVersion)))
	}
	remove := func(kind access.Kind) func(string) requests {
		return func(name string) requests { return do(access.Delete, access.Named(kind, name)) }
	}
	return []*credentialKind{
		{what: "subject", give: addSubject, works: hasRule, end: remove(access.KindSubject)},
		{what: "rule of a subject", give: addSubject, works: hasRule, replace: func(name, version string) requests { return do(access.Update, subject(name, version)) }},
		{what: "ACL token", give: withToken, works: mayWrite, touch: describe, end: remove(access.KindToken)},
		{what: "ACL policy", give: withToken, works: mayWrite, touch: describePolicy, end: remove(access.KindPolicy)},
		{what: "rule of an ACL policy", give: withToken, works: mayWrite, touch: describe, replace: func(name, version string) requests { return do(access.Update, aclPolicy(name, version)) }},
	}
}
