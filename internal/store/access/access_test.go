package access

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// store applies changes and keeps their rows. After every change, it checks that the rows load as
// the same view.
type store struct {
	*View
	t    *testing.T
	rows map[string][]byte
	now  int64
}

func newStore(t *testing.T) *store {
	t.Parallel()
	s := &store{View: Empty(), t: t, rows: map[string][]byte{}, now: 1000}
	s.must()
	return s
}

func (s *store) try(ops ...Op) (*Result, *fault.Error) {
	s.t.Helper()
	ch := &Change{Datacenter: "dc1", Ops: ops}
	if f := ch.Validate(); f != nil {
		return nil, f
	}
	before, change := dump(s.View), AppendChange(nil, ch)
	r, f := s.Apply(ch, s.now)
	if dump(s.View) != before || !bytes.Equal(AppendChange(nil, ch), change) {
		s.t.Fatal("Apply modified its input")
	}
	if f != nil {
		return nil, f
	}
	for _, row := range r.Rows {
		if s.rows[string(row.Key)] = row.Value; row.Value == nil {
			delete(s.rows, string(row.Key))
		}
	}
	loaded, err := Load(func(add func([]byte) error) (err error) {
		for _, key := range slices.Sorted(maps.Keys(s.rows)) {
			err = errors.Join(err, add(s.rows[key]))
		}
		return err
	})
	if s.View = r.View; err != nil || dump(loaded) != dump(s.View) {
		s.t.Fatalf("the rows load as\n%s(%v), want\n%s", dump(loaded), err, dump(s.View))
	}
	return r, nil
}

func (s *store) must(ops ...Op) *Result {
	s.t.Helper()
	r, f := s.try(ops...)
	if f != nil {
		s.t.Fatalf("%v: %s", f, f.Hint)
	}
	return r
}

// dump describes everything in a view that is replicated.
func dump(v *View) string {
	lines := []string{fmt.Sprintln(v.bytes)}
	for kind := range numKinds {
		for e := range v.objects[kind].each {
			lines = append(lines, fmt.Sprintf("%q %v\n", rowValue(e.Object), alias(e.Object) == "" || v.aliases[kind].get(alias(e.Object)) == e))
		}
		lines = append(lines, fmt.Sprintln(kind, v.objects[kind].len, v.aliases[kind].len))
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}

func (s *store) mayWrite(accessor string, space policy.Space, name string) bool {
	who := policy.NewAnonymous().WithSecret("", policy.ACLDeny).WithToken(accessor)
	return policy.Decide(&policy.View{Grants: s.View, Now: s.now}, &who, policy.Write, &policy.Resource{Space: space, Name: name}).Allowed
}

func create(o Object) Op                { return Op{Verb: Create, Object: o} }
func update(o Object) Op                { return Op{Verb: Update, Object: o} }
func remove(kind Kind, key string) Op   { return Op{Verb: Delete, Object: Named(kind, key)} }
func byName(name string) []Link         { return []Link{{Name: name}} }
func token(id string) *Token            { return &Token{AccessorID: id, SecretID: "secret-" + id} }
func loginToken(id, by string) *Token   { t := token(id); t.AuthMethod = by; return t }
func linked(id string, l []Link) *Token { t := token(id); t.Policies = l; return t }

func keyPolicy(id, name, key string) *Policy {
	return &Policy{ID: id, Name: name, Rules: []policy.Rule{{Space: policy.Key, Name: key, Access: policy.AllowWrite}}}
}

func TestRefusedChanges(t *testing.T) {
	s := newStore(t)
	s.must(create(keyPolicy("p", "app", "a")), create(token("t")), create(&Subject{Name: "web"}))
	identity := func(i Identity) Op { return create(&Role{ID: "r", Name: "r", Identities: []Identity{i}}) }
	roles := func(r ...policy.BuiltinRole) []policy.BuiltinRole { return r }
	for name, c := range map[string]struct {
		op   Op
		want *fault.Error
	}{
		"a used ID":                  {create(keyPolicy("p", "other", "a")), ErrExists},
		"a used name":                {create(keyPolicy("q", "APP", "a")), ErrExists},
		"a used secret":              {create(&Token{AccessorID: "u", SecretID: "secret-t"}), ErrExists},
		"the anonymous secret":       {create(&Token{AccessorID: "u", SecretID: AnonymousSecret}), ErrExists},
		"an accessor as a secret":    {create(&Token{AccessorID: "u", SecretID: "t"}), ErrExists},
		"a secret as an accessor":    {create(&Token{AccessorID: "secret-t", SecretID: "x"}), ErrExists},
		"no secret":                  {create(&Token{AccessorID: "u"}), ErrInvalid},
		"a missing policy":           {create(linked("u", byName("none"))), ErrInvalid},
		"a missing auth method":      {create(loginToken("u", "none")), ErrInvalid},
		"a reserved name":            {create(keyPolicy("q", "builtin/x", "a")), ErrInvalid},
		"a policy for etcd keys":     {create(&Policy{ID: "q", Name: "q", Rules: []policy.Rule{{Space: policy.EtcdKey, Prefix: true, Access: policy.AllowRead}}}), ErrInvalid},
		"new built-in rules":         {update(keyPolicy(ManagementPolicyID, "global-management", "a")), ErrInvalid},
		"deleting a built-in policy": {remove(KindPolicy, ManagementPolicyID), ErrInvalid},
		"deleting anonymous":         {remove(KindToken, AnonymousID), ErrInvalid},
		"deleting a revocation":      {remove(KindRevocation, "t"), ErrInvalid},
		"changing the settings":      {update(&settings{}), ErrInvalid},
		"updating a missing object":  {update(keyPolicy("q", "q", "a")), ErrNotFound},
		"a stale update":             {Op{Verb: Update, Index: 1, Object: keyPolicy("p", "app", "b")}, ErrChanged},
		"a check without an index":   {Op{Verb: Check, Object: Named(KindPolicy, "p")}, ErrChanged},
		"a logout without a login":   {Op{Verb: Logout, Object: Named(KindToken, "t")}, ErrInvalid},
		"a wildcard identity":        {identity(Identity{Kind: ServiceIdentity, Name: "*"}), ErrInvalid},
		"a node without datacenter":  {identity(Identity{Kind: NodeIdentity, Name: "n"}), ErrInvalid},
		"an unknown template":        {identity(Identity{Kind: TemplatedPolicy, Template: "builtin/x"}), ErrInvalid},
		"a template without a name":  {identity(Identity{Kind: TemplatedPolicy, Template: "builtin/service"}), ErrInvalid},
		"roles of two issuers":       {create(&Subject{Name: "x", Roles: roles(policy.OperatorRole, policy.AdminRole)}), ErrInvalid},
		"a subject's new issuer":     {update(&Subject{Name: "web", Roles: roles(policy.AdminRole)}), ErrInvalid},
		"a subject that writes ACLs": {create(&Subject{Name: "x", Rules: []policy.Rule{{Space: policy.ACL, Access: policy.AllowWrite}}}), ErrInvalid},
	} {
		if _, f := s.try(create(token("first")), c.op); f == nil || !f.Is(c.want) || strings.Contains(f.Hint, "secret-") {
			t.Errorf("%s: got %+v, want %v", name, f, c.want)
		}
	}
	if Get[*Token](s.View, "first") != nil {
		t.Error("a refused change was partly applied")
	}
}

func TestGrantsFollowChanges(t *testing.T) {
	s := newStore(t)
	s.must(create(keyPolicy("p", "app", "a")), create(&Role{ID: "r", Name: "team", Policies: byName("app")}),
		create(linked("direct", byName("App"))), create(&Token{AccessorID: "member", SecretID: "s", Roles: byName("team")}))
	check := func(step, key string, direct, member bool) {
		t.Helper()
		if d, m := s.mayWrite("direct", policy.Key, key), s.mayWrite("member", policy.Key, key); d != direct || m != member {
			t.Errorf("after %s: the tokens may write %q: %v, %v", step, key, d, m)
		}
	}
	check("creation", "a", true, true)
	old := *s
	s.must(update(keyPolicy("p", "renamed", "b")))
	check("an update", "a", false, false)
	check("an update", "b", true, true)
	if !old.mayWrite("direct", policy.Key, "a") {
		t.Error("the update changed an earlier view")
	}
	elsewhere := keyPolicy("p", "renamed", "b")
	elsewhere.Datacenters = []string{"dc2"}
	s.must(update(elsewhere))
	check("a restriction to another datacenter", "b", false, false)
	s.must(update(keyPolicy("p", "renamed", "b")), remove(KindRole, "r"))
	check("deleting the role", "b", true, false)
	s.must(remove(KindPolicy, "p"), create(keyPolicy("q", "renamed", "b")))
	check("replacing the policy by one with the same name", "b", false, false)
	if links := s.Links(KindPolicy, Get[*Token](s.View, "direct").Policies); links != nil {
		t.Errorf("links: %v", links)
	}
}

func TestUpdateKeepsFixedFields(t *testing.T) {
	s := newStore(t)
	first := &Token{AccessorID: "t", SecretID: "s", Local: true, Expires: 5000}
	if r := s.must(create(first)); r.Narrowed {
		t.Error("a new token wakes all blocking queries")
	}
	s.now++
	got := s.must(update(&Token{AccessorID: "t", SecretID: "other", Description: "d", Expires: 9000})).Objects[0]
	want := &Token{AccessorID: "t", SecretID: "s", Description: "d", Local: true, Created: 1000, Expires: 5000, Indexes: Indexes{3, 4}}
	if !reflect.DeepEqual(got, want) || s.TokenBySecret("other") != nil {
		t.Errorf("got %q", rowValue(got))
	}
	s.must(Op{Verb: Touch, Object: Named(KindToken, "t")})
	if used := s.TokenBySecret("s"); used.LastUsed != s.now || s.Revision() != 4 || Hash(used) != Hash(want) {
		t.Errorf("after a use: last used %d, revision %d", used.LastUsed, s.Revision())
	}
}

func TestBootstrap(t *testing.T) {
	s := newStore(t)
	s.must(Op{Verb: Bootstrap, Object: linked("first", []Link{{ID: ManagementPolicyID}})})
	index := s.BootstrapIndex()
	for _, wrong := range []uint64{0, index + 1} {
		if _, f := s.try(Op{Verb: Bootstrap, Index: wrong, Object: token("second")}); f == nil || !f.Is(ErrBootstrapped) {
			t.Errorf("index %d: %v", wrong, f)
		}
	}
	s.must(Op{Verb: Bootstrap, Index: index, Object: token("second")})
	if s.BootstrapIndex() <= index || !s.mayWrite("first", policy.ACL, "") {
		t.Error("a reset must change the index and keep existing tokens")
	}
}

func TestExpiry(t *testing.T) {
	s := newStore(t)
	early, late := token("early"), token("late")
	early.Expires, late.Expires = 2000, 3000
	s.must(create(late), create(early))
	if s.ExpiryDue(1999) || !s.ExpiryDue(2000) {
		t.Error("the first expiry is not due at 2000")
	}
	s.now = 2000
	s.must(Op{Verb: Expire})
	if s.TokenBySecret(early.SecretID) != nil || s.TokenBySecret(late.SecretID) == nil || s.ExpiryDue(2999) || !s.ExpiryDue(3000) {
		t.Error("only the first token must be removed")
	}
	s.must(remove(KindToken, "late"))
	s.now = 3000
	if s.must(Op{Verb: Expire}); s.Len(KindRevocation) != 0 {
		t.Error("the revocation outlives its token")
	}
}

func TestDeletingAnAuthMethod(t *testing.T) {
	s := newStore(t)
	for _, name := range []string{"a", "b"} {
		s.must(create(&AuthMethod{Name: name}), create(&BindingRule{ID: name, AuthMethod: name}), create(loginToken(name, name)))
	}
	s.must(remove(KindAuthMethod, "a"))
	if rules := All[*BindingRule](s.View); len(rules) != 1 || rules[0].ID != "b" || Get[*Token](s.View, "a") != nil || Get[*Token](s.View, "b") == nil {
		t.Error("exactly the rules and tokens of the method must be deleted")
	}
}

func TestImport(t *testing.T) {
	s := newStore(t)
	renamed := Clone(Get[*Policy](s.View, ManagementPolicyID))
	renamed.Name = "root"
	s.must(update(renamed), create(keyPolicy("p", "global-management", "a")), create(token("revoked")), create(token("newer")), create(&Subject{Name: "web"}))
	s.must(remove(KindToken, "revoked"))
	expired := token("expired")
	expired.Expires = 1
	ops := []Op{{Verb: Clear}}
	for _, o := range []Object{keyPolicy(ManagementPolicyID, "global-management", "a"), linked("kept", []Link{{ID: ManagementPolicyID}}), token("revoked"), expired} {
		ops = append(ops, Op{Verb: Import, Object: o})
	}
	r := s.must(ops...)
	if got := fmt.Sprint(All[*Token](s.View)); r.Revoked != 1 || got != "[token "+AnonymousID+" token kept]" {
		t.Errorf("%d revoked; %s", r.Revoked, got)
	}
	if !s.mayWrite("kept", policy.ACL, "") || s.BootstrapIndex() == 0 || s.OfSubject("web") == nil || s.Len(KindPolicy) != 2 {
		t.Error("the built-in rules and the subjects must stay, and the bootstrap must end")
	}
}

func TestReusedAccessorKeepsTheOldSecretRevoked(t *testing.T) {
	s := newStore(t)
	leaked, rotated := &Token{AccessorID: "t", SecretID: "leaked"}, &Token{AccessorID: "t", SecretID: "rotated", Expires: 5000}
	restore := func(o *Token) int { return s.must(Op{Verb: Clear}, Op{Verb: Import, Object: o}).Revoked }
	s.must(create(leaked), remove(KindToken, "t"), create(rotated))
	if restore(rotated) != 0 || s.TokenBySecret("rotated") == nil {
		t.Error("the current token was not restored")
	}
	if restore(leaked) != 1 || s.TokenBySecret("leaked") != nil {
		t.Error("the deleted token was restored")
	}
	s.must(create(rotated), remove(KindToken, "t"))
	s.now = 6000
	if s.must(Op{Verb: Expire}); restore(leaked) != 1 {
		t.Error("the revocation ended with the later token's expiry")
	}
}

func TestSubjectsOfOtherIssuers(t *testing.T) {
	s := newStore(t)
	s.must(create(&Subject{Name: "ann", Roles: []policy.BuiltinRole{policy.AdminRole}}))
	if s.OfSubject("ann") != nil {
		t.Error("a client certificate has the permissions of an admin with the same name")
	}
}

// sample has every kind of object and every field.
func sample() *Change {
	rules := []policy.Rule{{Space: policy.Key, Name: "a/", Prefix: true, Access: policy.AllowList}}
	identities := []Identity{{Kind: TemplatedPolicy, Template: "builtin/node", Name: "n", Datacenters: []string{"dc1"}}}
	return &Change{Datacenter: "dc1", Ops: []Op{
		create(&Policy{ID: "p", Name: "n", Description: "d", Source: "s", Rules: rules, Datacenters: []string{"dc1"}, Indexes: Indexes{1, 2}}),
		create(&Role{ID: "r", Name: "n", Description: "d", Policies: []Link{{"p", "n"}}, Identities: identities}),
		create(&AuthMethod{Name: "m", Type: "jwt", DisplayName: "n", Description: "d", MaxTokenTTL: 3, TokenLocality: "local", Config: "{}"}),
		create(&BindingRule{ID: "b", Description: "d", AuthMethod: "m", Selector: "s", BindType: "role", BindName: "n", BindVarName: "v"}),
		{Verb: Bootstrap, Object: &Token{
			AccessorID: "t", SecretID: "s", Description: "d", Policies: []Link{{ID: "p"}}, Roles: byName("n"), Identities: identities,
			Local: true, AuthMethod: "m", Created: 4, Expires: 5000, LastUsed: 6,
		}},
		{Verb: Import, Object: &Revocation{AccessorID: "u", Until: 7000}},
		create(&Subject{Name: "web", Description: "d", Roles: []policy.BuiltinRole{policy.AuditorRole}, Rules: rules, Created: 8}),
		{Verb: Check, Index: 2, Object: Named(KindPolicy, "p")},
		{Verb: Expire},
	}}
}

// TestGolden pins the encodings of a change, of its rows and of a grant. It also pins the rules of
// the built-in policies and templates, which every member must evaluate identically.
func TestGolden(t *testing.T) {
	t.Parallel()
	r, f := Empty().Apply(sample(), 1000)
	if f != nil {
		t.Fatal(f, f.Hint)
	}
	got := fmt.Sprintf("change %x\n", AppendChange(nil, sample()))
	for _, row := range r.Rows {
		got += fmt.Sprintf("row %x %x\n", row.Key, row.Value)
	}
	got += "grant " + hex.EncodeToString(AppendGrant(nil, r.View.OfToken("t"))) + "\n"
	for _, o := range builtins() {
		got += fmt.Sprintf("builtin %x\n", Hash(o))
	}
	for _, template := range Templates() {
		got += template.Name + "\n" + Source(template.Rules("x"))
	}
	want, err := os.ReadFile("testdata/access-v1.txt")
	if err != nil || got != string(want) {
		t.Errorf("the format has changed (%v):\n%s", err, got)
	}
}

func FuzzDecodeChange(f *testing.F) {
	f.Add(AppendChange(nil, sample()))
	for _, op := range sample().Ops {
		for verb := Create; verb <= Import; verb++ {
			f.Add(AppendChange(nil, &Change{Ops: []Op{{Verb: verb, Object: op.Object}}}))
		}
	}
	base, _ := Empty().Apply(sample(), 1000)
	f.Fuzz(func(t *testing.T, data []byte) {
		var ch Change
		var err error
		if fuzztest.Bounded(t, len(data), func() { ch, err = DecodeChange(data) }); err != nil {
			return
		}
		if !bytes.Equal(AppendChange(nil, &ch), data) {
			t.Fatal("a change has two encodings")
		}
		if ch.Validate() != nil {
			return
		}
		if r, f := base.View.Apply(&ch, 2000); f == nil && r.View.TokenBySecret("").AccessorID != AnonymousID {
			t.Fatal("the anonymous token was replaced")
		}
	})
}

func FuzzDecodeRow(f *testing.F) {
	r, _ := Empty().Apply(sample(), 1000)
	for _, row := range r.Rows {
		f.Add(row.Value)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		if o, err := decodeRow(data); err == nil && !bytes.Equal(rowValue(o), data) {
			t.Fatal("a row has two encodings")
		}
	})
}

func FuzzDecodeGrant(f *testing.F) {
	r, _ := Empty().Apply(sample(), 1000)
	f.Add(AppendGrant(nil, r.View.OfToken("t")))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		g, err := DecodeGrant(data)
		if err != nil {
			return
		}
		again, err := DecodeGrant(AppendGrant(nil, g))
		if err != nil || !slices.Equal(again.Rules.All(), g.Rules.All()) || again.Expires != g.Expires {
			t.Fatalf("the grant does not survive encoding: %v", err)
		}
	})
}
