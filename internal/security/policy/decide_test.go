package policy

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// grants is a Grants implementation in which subjects and tokens share one namespace.
type grants map[string]*Grant

func (g grants) OfSubject(name string) *Grant   { return g[name] }
func (g grants) OfToken(accessor string) *Grant { return g[accessor] }

// users is a Users implementation at revision 5.
type users map[string]*Account

func (u users) Enabled() bool                { return true }
func (u users) Revision() uint64             { return 5 }
func (u users) Account(name string) *Account { return u[name] }

// rulesOf parses rules such as "key:a/*=write". A trailing * makes the name a prefix.
func rulesOf(t testing.TB, text string) *Rules {
	t.Helper()
	var rules []Rule
	for _, field := range strings.Fields(text) {
		target, level, _ := strings.Cut(field, "=")
		r := resourceOf(t, target)
		rule := Rule{Space: r.Space, Name: r.Name, Prefix: r.Prefix}
		for a := AllowRead; a <= Deny; a++ {
			if a.String() == level {
				rule.Access = a
			}
		}
		if !rule.Valid() {
			t.Fatalf("invalid rule %q", field)
		}
		rules = append(rules, rule)
	}
	return NewRules(rules)
}

func resourceOf(t testing.TB, text string) Resource {
	t.Helper()
	space, name, _ := strings.Cut(text, ":")
	for s := range numSpaces {
		if s.String() == space {
			r := Resource{Space: s}
			r.Name, r.Prefix = strings.CutSuffix(name, "*")
			r.Span, r.OneKey = Span{Start: []byte(name)}, true
			return r
		}
	}
	t.Fatalf("unknown space in %q", text)
	return Resource{}
}

var testCert = Certificate{Issuer: "aa", Serial: "1"}

func withToken(accessor string, mode ACLMode) Principal {
	return NewAnonymous().WithSecret("secret", mode).WithToken(accessor)
}

func TestConsulRules(t *testing.T) {
	for _, c := range []struct {
		name, rules string
		verb        Verb
		resource    string
		deny, allow bool // the result under each default policy
	}{
		{"no rule", "", Read, "key:a", false, true},
		{"the default policy never grants acl", "", Read, "acl", false, false},
		{"the default policy grants operator", "", Write, "operator", false, true},
		{"a rule of another space", "node:*=write", Write, "service:a", false, true},
		{"write includes read", "key:a=write", Read, "key:a", true, true},
		{"write includes list", "key:a*=write", List, "key:a", true, true},
		{"list includes read", "key:a*=list", Read, "key:ab", true, true},
		{"read excludes list", "key:a*=read", List, "key:a", false, false},
		{"list excludes write", "key:a*=list", Write, "key:a", false, false},
		{"an exact rule is not a prefix", "key:a=write", Read, "key:ab", false, true},
		{"an exact rule beats a prefix", "key:a*=deny key:a=read", Read, "key:a", true, true},
		{"the longest prefix wins", "key:*=write key:ab*=read key:a*=write", Write, "key:abc", false, false},
		{"a narrow read opens a wide deny", "key:*=deny key:a*=read", Read, "key:ab", true, true},
		{"deny wins for one name", "key:a=write key:a=deny key:a=read", Read, "key:a", false, false},
		{"write wins over read", "key:a=read key:a=write", Write, "key:a", true, true},
		{"names are case-sensitive", "service:web=write", Write, "service:Web", false, true},
		{"a tree", "key:a*=write", Write, "key:a/*", true, true},
		{"a tree needs a prefix rule", "key:a=write", Write, "key:a*", false, true},
		{"a tree with a weaker prefix below", "key:a*=write key:a/b/*=read", Write, "key:a/*", false, false},
		{"a tree with a weaker key below", "key:a*=write key:a/b=list", Write, "key:a/*", false, false},
		{"a tree with a weaker key beside it", "key:a*=write key:a0=deny key:a=deny", Write, "key:a/*", true, true},
		{"reading a tree with a denied key", "key:*=read key:a/b=deny", Read, "key:a*", false, false},
		{"acl read excludes write", "acl=read", Write, "acl", false, false},
		{"tokens have no etcd keys", "acl=write key:*=write", Read, "etcd:a", false, false},
		{"tokens have no internal rows", "acl=write", Read, "internal", false, false},
	} {
		v := View{Grants: grants{"t": {Rules: rulesOf(t, c.rules)}}}
		r := resourceOf(t, c.resource)
		for mode, want := range map[ACLMode]bool{ACLDeny: c.deny, ACLAllow: c.allow} {
			who := withToken("t", mode)
			if d := Decide(&v, &who, c.verb, &r); d.Allowed != want {
				t.Errorf("%s, mode %d: got %+v", c.name, mode, d)
			}
		}
	}
}

// TestPrefixDecisions checks that a decision for a prefix never allows more than the decisions for
// the names with that prefix. Recursive deletes and the unfiltered fast path rely on this.
func TestPrefixDecisions(t *testing.T) {
	names := []string{""}
	for i := 0; len(names[i]) < 4; i++ {
		names = append(names, names[i]+"a", names[i]+"b")
	}
	random, allowed := rand.New(rand.NewPCG(1, 2)), 0
	for range 2000 {
		var rules []Rule
		for range random.IntN(5) {
			rules = append(rules, Rule{Space: Key, Name: names[random.IntN(15)], Prefix: random.IntN(3) > 0, Access: Access(1 + random.IntN(4))})
		}
		v, who := View{Grants: grants{"t": {Rules: NewRules(rules)}}}, withToken("t", ACLMode(1+random.IntN(2)))
		verb, prefix := []Verb{Read, Write}[random.IntN(2)], names[random.IntN(7)]
		if !Decide(&v, &who, verb, &Resource{Space: Key, Name: prefix, Prefix: true}).Allowed {
			continue
		}
		allowed++
		for _, name := range names {
			if strings.HasPrefix(name, prefix) && !Decide(&v, &who, verb, &Resource{Space: Key, Name: name}).Allowed {
				t.Fatalf("%v: may %s the prefix %q but not %q", rules, verb, prefix, name)
			}
		}
	}
	if allowed < 500 {
		t.Errorf("only %d prefixes were allowed", allowed)
	}
}

// eachRequest calls f with requests for every space and action.
func eachRequest(f func(Verb, *Resource)) {
	for _, a := range Actions() {
		f(Do, &Resource{Space: Control, Action: a})
	}
	for space := range numSpaces {
		for verb := range Do + 1 {
			f(verb, &Resource{Space: space, Name: "x", Owner: "x", Span: Span{Start: []byte("x")}, OneKey: true})
		}
	}
}

func TestWithoutValidToken(t *testing.T) {
	everything := rulesOf(t, "acl=write operator=write key:*=write node:*=write service:*=write")
	v := View{Now: 100, Grants: grants{"": {Rules: everything}, "x": {Rules: everything}, "expired": {Rules: everything, Expires: 100}}}
	for name, who := range map[string]Principal{
		"unresolved":        NewAnonymous().WithSecret("x", ACLAllow),
		"unknown":           withToken("other", ACLAllow),
		"expired":           withToken("expired", ACLAllow),
		"the system":        NewSystem("x").WithSecret("", ACLAllow),
		"an admin":          NewHolder("x", testCert, RoleAdmin, true).WithSecret("", ACLAllow),
		"a member":          NewMember("x", testCert).WithAgentSecret("", ACLAllow),
		"a subject":         NewHolder("x", testCert, RoleClient, false).WithSecret("", ACLAllow),
		"an agent":          NewHolder("x", testCert, RoleAgent, true).WithAgentSecret("", ACLAllow),
		"nobody":            Principal{}.WithSecret("x", ACLAllow).WithToken("x"),
		"a token, ACLs off": NewHolder("y", testCert, RoleNone, false).WithToken("x"),
	} {
		if who.IsAdmin() || who.OpenWhenAuthOff() {
			t.Errorf("%s keeps its other permissions", name)
		}
		eachRequest(func(verb Verb, r *Resource) {
			if Decide(&v, &who, verb, r).Allowed {
				t.Errorf("%s may %s %+v", name, verb, r)
			}
		})
	}
}

func TestNodeCertificate(t *testing.T) {
	v := View{Grants: grants{"t": {}}}
	agent := NewHolder("n1", testCert, RoleAgent, true)
	own, forwarded := agent.WithAgentSecret("", ACLDeny).WithToken("t"), agent.WithSecret("", ACLDeny).WithToken("t")
	for _, c := range []struct {
		verb     Verb
		resource string
		want     bool
	}{
		{Write, "node:n1", true}, {Read, "service:web", true},
		{Read, "node:n2", false}, {Write, "node:n10", false}, {Read, "node:n1*", false}, {Write, "service:web", false},
		{Write, "session:n1", false}, {Read, "key:a", false},
	} {
		r := resourceOf(t, c.resource)
		r.Owner = "n1"
		if got := Decide(&v, &own, c.verb, &r).Allowed; got != c.want {
			t.Errorf("the agent may %s %s: %v", c.verb, c.resource, got)
		}
		if Decide(&v, &forwarded, c.verb, &r).Allowed {
			t.Errorf("a caller of the agent may %s %s", c.verb, c.resource)
		}
	}
}

func TestSubjects(t *testing.T) {
	web := &Grant{Rules: rulesOf(t, "etcd:/web/*=write etcd:/web/ro/*=read etcd:/shared=read key:config/*=read")}
	client := NewHolder("web", testCert, RoleClient, false)
	for _, v := range []View{{Grants: grants{"web": web}}, {Grants: grants{"web": web}, Users: users{}}} {
		for _, c := range []struct {
			verb     Verb
			resource string
			want     bool
		}{
			{Write, "etcd:/web/a", true}, {Write, "etcd:/web/ro/a", true}, {Read, "etcd:/shared", true}, {Read, "key:config/a", true},
			{Read, "etcd:/web", false}, {Write, "etcd:/shared", false}, {Read, "etcd:/shared2", false}, {Write, "key:config/a", false},
			{Read, "key:/web/a", false}, {Read, "etcd:config/a", false}, {Read, "internal", false}, {Read, "acl", false},
		} {
			r := resourceOf(t, c.resource)
			for _, who := range []Principal{client, client.WithUser("web", 1, false)} {
				if d := Decide(&v, &who, c.verb, &r); d.Allowed != c.want || d.Basis == StaleRevision {
					t.Errorf("%s %s: %+v", c.verb, c.resource, d)
				}
			}
			for name, who := range map[string]Principal{
				"another issuer": NewHolder("web", testCert, RoleNone, false),
				"the KMS issuer": NewHolder("web", testCert, RoleKMS, false),
				"another name":   NewHolder("Web", testCert, RoleClient, false),
				"a login":        client.WithUser("web", 5, true),
			} {
				if Decide(&v, &who, c.verb, &r).Allowed {
					t.Errorf("%s may %s %s", name, c.verb, c.resource)
				}
			}
		}
		if v.Unrestricted(&client) {
			t.Error("the keys of a lease are not checked for a subject")
		}
	}
}

// TestAdminActions pins who may perform the actions that require a built-in role.
func TestAdminActions(t *testing.T) {
	v := View{Users: users{"root": {Root: true}}, Grants: grants{"management": {Rules: rulesOf(t, "acl=write operator=write")}}}
	callers := map[string]Principal{
		"root":       NewAnonymous().WithUser("root", 5, true),
		"member":     NewMember("m", testCert),
		"management": withToken("management", ACLAllow),
	}
	for _, role := range BuiltinRoles() {
		v.Grants.(grants)[role.String()] = &Grant{Roles: []BuiltinRole{role}}
		callers[role.String()] = NewHolder(role.String(), testCert, role.Issuer(), false)
		if role.Issuer() != RoleClient {
			callers["client named "+role.String()] = NewHolder(role.String(), testCert, RoleClient, false)
		}
	}
	want := map[string]string{
		"operator": "ca read, access read", "auditor": "ca read, access read", "backup": "backup take", "kms": "kms use",
		"ca-operator": "ca read, ca manage, ca issue, ca revoke", "management": "access read",
	}
	for name, who := range callers {
		var got []string
		for _, a := range Actions() {
			allowed := Decide(&v, &who, Do, &Resource{Space: Control, Action: a}).Allowed
			if allowed && a.EquivalentToAdmin() && !who.IsAdmin() || !allowed && who.IsAdmin() {
				t.Errorf("%s may %s: %v", name, a, allowed)
			}
			if allowed && a.Class() == ClassAdmin && !who.IsAdmin() {
				got = append(got, a.String())
			}
		}
		if strings.Join(got, ", ") != want[name] {
			t.Errorf("%s may perform %q, want %q", name, got, want[name])
		}
	}
}

func TestMaintainerHasOnlyItsActions(t *testing.T) {
	v := View{Grants: grants{"cron": {Roles: []BuiltinRole{MaintainerRole}}}}
	who := NewHolder("cron", testCert, RoleClient, false)
	var got []string
	eachRequest(func(verb Verb, r *Resource) {
		if verb != Browse && r.Action.Class() != ClassOpen && Decide(&v, &who, verb, r).Allowed {
			got = append(got, r.Action.String())
		}
	})
	const want = "member list, defragment, move leader, alarm list, nospace disarm, compact, status"
	if strings.Join(got, ", ") != want {
		t.Errorf("a maintainer may perform %q, want %s", got, want)
	}
}

func TestSecretIsNeverShown(t *testing.T) {
	who := NewAnonymous().WithSecret("s3cr3t", ACLDeny).WithToken("accessor")
	shown := fmt.Sprintf("%v %+v %#v %s", who, who, who, who.AppendBinary(nil))
	if strings.Contains(shown, "s3cr3t") || !strings.Contains(shown, "accessor") {
		t.Errorf("the principal is shown as %q", shown)
	}
	if back, _, err := DecodePrincipal(who.AppendBinary(nil)); err != nil || back != who.WithoutSecret() {
		t.Errorf("decoded %v, %v", back, err)
	}
}

func TestDecideDoesNotAllocate(t *testing.T) {
	g := &Grant{Rules: rulesOf(t, "etcd:a*=write key:a*=write key:ab*=read")}
	v := View{Grants: grants{"g": g}, Users: users{"u": {Write: NewPermissionSet(Span{Start: []byte("a")})}}}
	for _, c := range []struct {
		who   Principal
		space Space
	}{
		{withToken("g", ACLDeny), Key}, {NewHolder("g", testCert, RoleClient, false), EtcdKey}, {NewAnonymous().WithUser("u", 5, true), EtcdKey},
	} {
		key := []byte("ac")
		if n := testing.AllocsPerRun(10, func() {
			who, r := c.who, Resource{Space: c.space, Name: "ac", Span: Span{Start: key}, OneKey: true}
			if !Decide(&v, &who, Write, &r).Allowed {
				t.Error("denied")
			}
		}); n != 0 {
			t.Errorf("%v: %v allocations", c.who, n)
		}
	}
}

type passwordUsers struct{ enabled bool }

func (u passwordUsers) Enabled() bool  { return u.enabled }
func (passwordUsers) Revision() uint64 { return 1 }
func (passwordUsers) Account(name string) *Account {
	return map[string]*Account{"root": {Root: true}}[name]
}

// TestPasswordClientGetsOnlyItsEtcdUser uses the user root, who has every permission that a user can have.
func TestPasswordClientGetsOnlyItsEtcdUser(t *testing.T) {
	t.Parallel()
	for _, enabled := range []bool{false, true} {
		for _, user := range []string{"", "root"} {
			v, who := &View{Users: passwordUsers{enabled}}, NewPasswordClient().WithUser(user, 1, true)
			loggedIn := enabled && user != ""
			for i := range 256 {
				a := Action(i)
				want := a.Class() != ClassNone && a.Class() != ClassAdmin && loggedIn || a == Authenticate && enabled
				if got := Decide(v, &who, Do, &Resource{Space: Control, Action: a}).Allowed; got != want {
					t.Errorf("enabled: %t, user %q: %v is allowed: %t", enabled, user, a, got)
				}
				for _, verb := range []Verb{Read, Write, Browse, List} {
					r := &Resource{Space: Space(i), OneKey: true, Span: Span{Start: []byte("k")}}
					if got := Decide(v, &who, verb, r).Allowed; got != (loggedIn && r.Space == EtcdKey && (verb == Read || verb == Write)) {
						t.Errorf("enabled: %t, user %q: verb %d in space %d is allowed: %t", enabled, user, verb, i, got)
					}
				}
			}
		}
	}
}
