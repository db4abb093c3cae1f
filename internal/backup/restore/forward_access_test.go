package restore

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/state"
)

func links(ids ...string) (out []access.Link) {
	for _, id := range ids {
		out = append(out, access.Link{ID: id})
	}
	return out
}

func keyRule(prefix string, level policy.Access) policy.Rule {
	return policy.Rule{Space: policy.Key, Name: prefix, Prefix: true, Access: level}
}

func aclPolicy(id string, rules ...policy.Rule) *access.Policy {
	return &access.Policy{ID: id, Name: id, Rules: rules, Source: access.Source(rules)}
}

func aclToken(id string, policies ...string) *access.Token {
	return &access.Token{AccessorID: id, SecretID: "secret-" + id, Policies: links(policies...)}
}

func (f *former) access(verb access.Verb, objects ...access.Object) {
	f.t.Helper()
	for _, o := range objects {
		f.do(accessRequest(access.Op{Verb: verb, Object: o}))
	}
}

func mayWrite(v *access.View, token, key string) bool {
	who := policy.NewAnonymous().WithSecret("", policy.ACLDeny).WithToken(token)
	return policy.Decide(&policy.View{Grants: v}, &who, policy.Write, &policy.Resource{Space: policy.Key, Name: key}).Allowed
}

func tallied(list []carryover.Tally) string {
	var parts []string
	for _, t := range list {
		parts = append(parts, t.Kind+"="+strings.Join(t.Names, ","))
	}
	return strings.Join(parts, " ")
}

func undoneKinds(o outcome) string {
	var kinds []string
	for _, u := range o.Undone {
		kinds = append(kinds, u.Kind)
	}
	return strings.Join(kinds, " ")
}

func TestSubjectsAndACLsStayRemoved(t *testing.T) {
	t.Parallel()
	all, part := keyRule("", policy.AllowWrite), keyRule("a/", policy.AllowWrite)
	f := newFormer(t)
	f.access(access.Bootstrap, aclToken("admin", access.ManagementPolicyID))
	f.access(access.Create, aclPolicy("all", all), aclPolicy("gone", all), aclPolicy("cut", all),
		&access.Role{ID: "role", Name: "role", Policies: links("all")},
		aclToken("deleted", "all"), aclToken("unlinked", "all"), aclToken("denied", "all"), aclToken("of-gone", "gone"),
		aclToken("of-cut", "cut"), aclToken("reused", "all"), aclToken("same", "all"),
		&access.Token{AccessorID: "of-role", SecretID: "secret-of-role", Roles: links("role")},
		&access.AuthMethod{Name: "old"}, &access.AuthMethod{Name: "jwt"},
		&access.BindingRule{ID: "r1", AuthMethod: "old"}, &access.BindingRule{ID: "r2", AuthMethod: "jwt"},
		&access.Token{AccessorID: "login", SecretID: "secret-login", AuthMethod: "old", Policies: links("all")},
		&access.Subject{Name: "removed"}, &access.Subject{Name: "again"},
		&access.Subject{Name: "less", Rules: []policy.Rule{all}}, &access.Subject{Name: "more", Rules: []policy.Rule{part}})
	f.mark()
	f.access(access.Delete, aclToken("deleted"), aclToken("reused"), aclPolicy("gone"), &access.Role{ID: "role"}, &access.AuthMethod{Name: "old"},
		&access.BindingRule{ID: "r2"}, &access.Subject{Name: "removed"}, &access.Subject{Name: "again"})
	f.access(access.Create, aclPolicy("deny", keyRule("x", policy.Deny)), aclPolicy("unused", all), aclPolicy("team-a", keyRule("", policy.Deny)),
		aclToken("new", "all"), &access.Token{AccessorID: "reused", SecretID: "secret-other"}, &access.Subject{Name: "again"},
		&access.BindingRule{ID: "r3", AuthMethod: "jwt", BindType: "policy", BindName: "team-${value.team}"})
	f.access(access.Update, aclToken("unlinked"), aclToken("denied", "all", "deny"), aclPolicy("cut", part),
		&access.Subject{Name: "less", Rules: []policy.Rule{part}}, &access.Subject{Name: "more", Rules: []policy.Rule{part, all}})

	const want = "acl-auth-method=old acl-binding-rule=r1,r2 acl-binding-rule-added=r3 acl-policy=gone acl-policy-added=deny,team-a " +
		"acl-policy-changed=cut acl-revocation=deleted,login,reused acl-role=role acl-token=deleted,login,reused acl-token-changed=denied,unlinked " +
		"subject=again,removed subject-changed=less"
	narrowed := []string{"deleted", "unlinked", "denied", "of-gone", "of-cut", "reused", "of-role", "login"}
	for name, read := range readers() {
		o := f.restore(read, false)
		v := o.m.Access()
		if got := tallied(o.Kept); got != want || len(o.Undone) > 0 {
			t.Errorf("%s: carried over %s, and undone %v", name, got, o.Undone)
		}
		for _, token := range append(narrowed, "new") {
			if mayWrite(v, token, "x") {
				t.Errorf("%s: token %s can write", name, token)
			}
		}
		if !mayWrite(v, "same", "x") || !mayWrite(v, "denied", "y") || !mayWrite(v, "of-cut", "a/1") {
			t.Errorf("%s: a permission was lost that both states have", name)
		}
		subjects := access.All[*access.Subject](v)
		if len(subjects) != 2 || !slices.Equal(subjects[0].Rules, []policy.Rule{part}) || !slices.Equal(subjects[1].Rules, []policy.Rule{part}) {
			t.Errorf("%s: subjects %+v", name, subjects)
		}
		if v.PolicyByName("unused") != nil || v.Len(access.KindAuthMethod) != 1 || v.Len(access.KindBindingRule) != 1 || access.Get[*access.Revocation](v, "deleted") == nil {
			t.Errorf("%s: wrong policies, auth methods, binding rules or revocations", name)
		}
		if report, err := json.Marshal(o.Carried); err != nil || strings.Contains(string(report), "secret-") {
			t.Errorf("%s: the report contains a secret: %s, %v", name, report, err)
		}
	}
	o := f.restore(readLog, true)
	if got := tallied(o.Skipped); got != want || len(o.Kept) > 0 {
		t.Errorf("skipped %s, and carried over %v", got, o.Kept)
	}
	for _, token := range narrowed {
		if !mayWrite(o.m.Access(), token, "x") {
			t.Errorf("token %s cannot write although revocations were skipped", token)
		}
	}
}

func TestBootstrapStaysClosed(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.do(&state.SetReadOnly{On: true})
	f.mark()
	f.do(&state.SetReadOnly{})
	f.access(access.Bootstrap, aclToken("admin", access.ManagementPolicyID))
	for name, read := range readers() {
		o := f.restore(read, false)
		v := o.m.Access()
		if v.BootstrapIndex() == 0 || v.Len(access.KindToken) != 1 || tallied(o.Kept) != "acl-bootstrap=bootstrap" {
			t.Fatalf("%s: reset index %d, %d tokens, carried over %v", name, v.BootstrapIndex(), v.Len(access.KindToken), o.Kept)
		}
		if undoneKinds(o) != "acl-management" || !strings.Contains(o.Undone[0].Text, fmt.Sprintf("write %d to", v.BootstrapIndex())) {
			t.Errorf("%s: undone %v", name, o.Undone)
		}
	}
	if o := f.restore(readLog, true); o.m.Access().BootstrapIndex() != 0 || undoneKinds(o) != "acl-bootstrap" {
		t.Errorf("with skipped revocations: undone %v", o.Undone)
	}
}

// consulSnapshot returns the restore of a Consul snapshot that contains the given objects.
func consulSnapshot(objects ...access.Object) *state.ConsulRestore {
	r := &state.ConsulRestore{ACLs: &access.Change{Ops: []access.Op{{Verb: access.Clear}}}}
	for _, o := range objects {
		r.ACLs.Ops = append(r.ACLs.Ops, access.Op{Verb: access.Import, Object: o})
	}
	return r
}

func TestConsulSnapshotRemovesAccess(t *testing.T) {
	t.Parallel()
	all := aclPolicy("all", keyRule("", policy.AllowWrite))
	f := newFormer(t)
	f.access(access.Create, all, aclToken("absent", "all"), aclToken("present", "all"), aclToken("deleted", "all"))
	f.mark()
	// The deletion shares an entry with the snapshot, and must keep its place after it.
	f.do(consulSnapshot(all, aclToken("present", "all"), aclToken("deleted", "all")), accessRequest(access.Op{Verb: access.Delete, Object: aclToken("deleted")}))
	for name, read := range readers() {
		if v := f.restore(read, false).m.Access(); mayWrite(v, "absent", "x") || mayWrite(v, "deleted", "x") || !mayWrite(v, "present", "x") {
			t.Errorf("%s: tokens %v", name, access.All[*access.Token](v))
		}
	}
}

func TestConsulSnapshotHonorsAnOverflow(t *testing.T) {
	t.Parallel()
	all := aclPolicy("all", keyRule("", policy.AllowWrite))
	f := newFormer(t)
	f.access(access.Create, all, aclToken("unrecorded", "all"))
	f.mark()
	f.do(consulSnapshot(all)) // removes the token without a record, like a deletion at the limit
	f.access(access.Import, &access.Revocation{AccessorID: "overflow", Until: math.MaxInt64})
	f.do(consulSnapshot(all, aclToken("unrecorded", "all")))
	for name, read := range readers() {
		if mayWrite(f.restore(read, false).m.Access(), "unrecorded", "x") {
			t.Errorf("%s: the token has returned", name)
		}
	}
}

// TestUnknownLinkAfterGap checks that a token does not keep access that a policy from a gap may deny.
func TestUnknownLinkAfterGap(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.access(access.Create, aclPolicy("all", keyRule("", policy.AllowWrite)), &access.Role{ID: "role", Name: "role", Policies: links("all")},
		aclToken("direct", "all"), aclToken("other", "all"), &access.Token{AccessorID: "of-role", SecretID: "s", Roles: links("role")})
	f.mark()
	f.access(access.Create, aclPolicy("deny", keyRule("x", policy.Deny)))
	f.access(access.Update, aclToken("direct", "all", "deny"), &access.Role{ID: "role", Name: "role", Policies: links("all", "deny")})
	f.log = f.log[1:]
	o := f.restore(readLog, false)
	if v := o.m.Access(); mayWrite(v, "direct", "x") || mayWrite(v, "of-role", "x") || !mayWrite(v, "other", "x") || undoneKinds(o) != "acl-unconfirmed" {
		t.Errorf("tokens %v, undone %v", access.All[*access.Token](v), o.Undone)
	}
}

func TestTokenDeletedInAnotherHistory(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.access(access.Create, aclToken("deleted"), aclToken("kept"))
	f.mark()
	f.access(access.Delete, aclToken("deleted"))
	for name, read := range map[string]reader{"log": readLog, "full backup": readFullBackup} {
		v := f.restore(func(f *former, l *Carryover) { l.nextHistory(); read(f, l) }, false).m.Access()
		if v.TokenBySecret("secret-deleted") != nil || v.TokenBySecret("secret-kept") == nil {
			t.Errorf("%s: tokens %v", name, access.All[*access.Token](v))
		}
	}
}

// randomAccessChange applies a random change to a few policies, roles and tokens, if it is valid.
func (f *former) randomAccessChange(rng *rand.Rand) {
	id := func(kind string) string { return fmt.Sprint(kind, rng.IntN(4)) }
	some := func(kind string) (out []access.Link) {
		for range rng.IntN(3) {
			out = append(out, access.Link{ID: id(kind)})
		}
		return out
	}
	var o access.Object
	switch rng.IntN(3) {
	case 0:
		levels := []policy.Access{policy.AllowRead, policy.AllowWrite, policy.AllowWrite, policy.Deny}
		p := aclPolicy(id("p"), keyRule("abc"[:rng.IntN(4)], levels[rng.IntN(4)]))
		p.Name, o = fmt.Sprint("name", rng.IntN(6)), p
	case 1:
		o = &access.Role{ID: id("r"), Name: fmt.Sprint("name", rng.IntN(6)), Policies: some("p")}
	default:
		t := aclToken(id("t"))
		t.Policies, t.Roles, o = some("p"), some("r"), t
	}
	verbs := []access.Verb{access.Create, access.Create, access.Update, access.Update, access.Update, access.Delete}
	r := accessRequest(access.Op{Verb: verbs[rng.IntN(len(verbs))], Object: o})
	if _, rejected := f.m.Access().Apply(&r.Change, 0); rejected == nil {
		f.do(r)
	}
}

// TestRestoredTokensHaveTheirLaterPermissions checks random histories, in which rules deny, names
// are exchanged and IDs are reused.
func TestRestoredTokensHaveTheirLaterPermissions(t *testing.T) {
	t.Parallel()
	allowed := 0
	for seed := range uint64(25) {
		rng, f := rand.New(rand.NewPCG(seed, 0)), newFormer(t)
		for range 60 {
			f.randomAccessChange(rng)
		}
		f.mark()
		earlier := f.m.Access()
		for range 40 {
			f.randomAccessChange(rng)
		}
		for name, read := range map[string]reader{"log": readLog, "log after a gap": readAfterGap} {
			o := f.restore(read, false)
			if strings.Contains(undoneKinds(o), "acl-conflict") {
				t.Errorf("seed %d, %s: got the conflicts %v in a single history", seed, name, o.Undone)
			}
			v := o.m.Access()
			for _, token := range access.All[*access.Token](v) {
				if earlier.TokenBySecret(token.SecretID) == nil {
					t.Errorf("seed %d, %s: the later %s was restored", seed, name, token)
				}
				for _, key := range []string{"x", "ax", "abx", "abcx"} {
					got := mayWrite(v, token.AccessorID, key)
					if got != mayWrite(f.m.Access(), token.AccessorID, key) {
						t.Errorf("seed %d, %s: %s may write %s: %v", seed, name, token, key, got)
					}
					if got {
						allowed++
					}
				}
			}
		}
	}
	if allowed < 20 {
		t.Errorf("only %d writes were allowed, so the histories test too little", allowed)
	}
}

func TestSubjectTokensAndACLPolicyAreForwardOnly(t *testing.T) {
	t.Parallel()
	token := func(subject, secret string) *access.SubjectToken {
		digest := access.SecretDigest(secret)
		return &access.SubjectToken{ID: access.SubjectTokenID(subject, digest), Digest: digest}
	}
	f := newFormer(t)
	f.access(access.Create, &access.Subject{Name: "app"}, &access.Subject{Name: "again"}, token("app", "kept"), token("app", "revoked"), token("again", "old"))
	f.mark()
	f.access(access.Delete, token("app", "revoked"), &access.Subject{Name: "again"})
	f.access(access.Create, &access.Subject{Name: "again"}, &access.Enforcement{Policy: access.ACLSettings{Mode: policy.ACLDeny}})
	for name, read := range readers() {
		v := f.restore(read, false).m.Access()
		if left := access.All[*access.SubjectToken](v); len(left) != 1 || left[0].ID != token("app", "kept").ID || v.Enforcement().Policy.Mode != policy.ACLDeny {
			t.Errorf("%s: restored the tokens %+v with %v", name, left, v.Enforcement().Policy)
		}
	}
}
