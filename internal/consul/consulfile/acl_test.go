package consulfile

import (
	"bytes"
	"reflect"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
)

const (
	policyID = "6a3ac0d1-0000-0000-0000-00000000000a"
	roleID   = "6a3ac0d1-0000-0000-0000-00000000000b"
	tokenID  = "6a3ac0d1-0000-0000-0000-00000000000c"
	ruleID   = "6a3ac0d1-0000-0000-0000-00000000000d"
	savedAt  = 1e12 // the time of the snapshots in these tests
)

// everyACL has each field of the ACL objects, in the order of a snapshot.
func everyACL() []access.Object {
	identities := []access.Identity{
		{Kind: access.ServiceIdentity, Name: "web", Datacenters: []string{"dc1", "dc2"}},
		{Kind: access.NodeIdentity, Name: "n", Datacenters: []string{"dc1"}},
		{Kind: access.TemplatedPolicy, Template: "builtin/service", Name: "db", Datacenters: []string{"dc1"}},
		{Kind: access.TemplatedPolicy, Template: "builtin/dns"},
	}
	links := []access.Link{{ID: policyID}}
	return []access.Object{
		&access.Token{AccessorID: access.AnonymousID, SecretID: access.AnonymousSecret, Description: "anyone", Policies: links},
		&access.Token{AccessorID: tokenID, SecretID: "s3cret", Description: "t", Policies: links, Roles: []access.Link{{ID: roleID}}, Identities: identities,
			Local: true, AuthMethod: "ci", Created: savedAt - 2, LastUsed: savedAt - 1, Expires: savedAt + 1},
		&access.Policy{ID: policyID, Name: "global-management", Description: "p", Source: `key_prefix "a/" { policy = "write" }`, Datacenters: []string{"dc1"}},
		&access.Policy{ID: access.ManagementPolicyID, Name: "renamed", Source: "rules of another version"},
		&access.Role{ID: roleID, Name: "r", Description: "r", Policies: links, Identities: identities},
		&access.BindingRule{ID: ruleID, Description: "b", AuthMethod: "ci", Selector: "value.a == b", BindType: "templated-policy", BindName: "builtin/node", BindVarName: "${value.a}"},
		&access.AuthMethod{Name: "ci", Type: "jwt", DisplayName: "CI", Description: "m", MaxTokenTTL: int64(time.Hour), TokenLocality: "global",
			Config: `{"A":["x"],"B":{"c":true},"Leeway":150000000000,"N":null}`},
	}
}

// restored returns the store of a new cluster that has restored the objects.
func restored(t testing.TB, objects []access.Object) *access.View {
	t.Helper()
	ch, _, err := (&Snapshot{ACLs: objects}).ACLChange("dc1")
	check(t, err)
	r, f := access.Empty().Apply(ch, savedAt)
	if f != nil {
		t.Fatal(f, f.Hint)
	}
	return r.View
}

func saved(t testing.TB, v *access.View) []byte {
	t.Helper()
	var out bytes.Buffer
	s := source(nil)
	s.Access = v
	check(t, Write(&out, s))
	return out.Bytes()
}

func reread(t testing.TB, file []byte) *Snapshot {
	t.Helper()
	s, err := Read(bytes.NewReader(file), 16*room)
	check(t, err)
	return s
}

func TestACLRoundTrip(t *testing.T) {
	t.Parallel()
	file := saved(t, restored(t, everyACL()))
	if !bytes.Contains(state(t, file), []byte(bootstrapKey)) {
		t.Error("the snapshot allows another bootstrap")
	}
	s := reread(t, file)
	for _, want := range everyACL() {
		found := want.Key() == access.ManagementPolicyID // its rules are replaced
		for _, got := range s.ACLs {
			found = found || reflect.DeepEqual(got, want)
		}
		if !found {
			t.Errorf("%s %s has changed", want.Kind(), want.Key())
		}
	}
	v := restored(t, s.ACLs)
	want := []policy.Rule{{Space: policy.Key, Name: "a/", Prefix: true, Access: policy.AllowWrite}}
	if got := access.Get[*access.Policy](v, policyID).Rules; !reflect.DeepEqual(got, want) {
		t.Errorf("the rules are %v", got)
	}
	if p := v.PolicyByName("renamed"); p == nil || len(p.Rules) == 0 || v.Datacenter() != "dc1" || len(s.Skipped) > 0 {
		t.Errorf("built-in policy %v, datacenter %q, skipped %v", p, v.Datacenter(), s.Skipped)
	}
	if _, err := Read(bytes.NewReader(file), 200); fault.From(err).Kind != fault.Exhausted {
		t.Errorf("above the limit: %v", err)
	}
}

func TestUnusedACLs(t *testing.T) {
	t.Parallel()
	if got, want := state(t, saved(t, access.Empty())), state(t, written(t, nil)); !bytes.Equal(got, want) {
		t.Errorf("a cluster without ACLs wrote %q", got)
	}
	builtin := []access.Object{&access.Policy{ID: access.ManagementPolicyID}, &access.Token{AccessorID: access.AnonymousID}}
	if ch, _, err := (&Snapshot{ACLs: builtin}).ACLChange("dc1"); ch != nil || err != nil {
		t.Errorf("a snapshot with only the built-in objects would delete all tokens: %v", err)
	}
}

// withRecord returns a snapshot with one record.
func withRecord(t testing.TB, table byte, record structure) []byte {
	b := appendValue(append(appendValue(nil, structure{"LastIndex": uint64(1)}), table), record)
	return packed(t, [2]string{metaName, "{}"}, [2]string{stateName, string(b)})
}

func TestLegacyTokens(t *testing.T) {
	t.Parallel()
	management := []any{structure{"ID": access.ManagementPolicyID}}
	for name, c := range map[string]struct {
		record structure
		kept   bool
	}{
		"with rules":          {structure{"AccessorID": tokenID, "SecretID": "s", "Type": "client", "Rules": `key "" { policy = "deny" }`}, false},
		"without an accessor": {structure{"SecretID": "s", "Type": "management"}, false},
		"upgraded":            {structure{"AccessorID": tokenID, "SecretID": "s", "Type": "management", "Policies": management}, true},
		"without permissions": {structure{"AccessorID": tokenID, "SecretID": "s"}, true},
	} {
		if s := reread(t, withRecord(t, tableTokens, c.record)); (len(s.ACLs) == 1) != c.kept || (s.Skipped[legacyTokens] == 1) == c.kept {
			t.Errorf("%s: %v, skipped %v", name, s.ACLs, s.Skipped)
		}
	}
}

func TestExpirationIsNeverLost(t *testing.T) {
	t.Parallel()
	token := func(expires []byte) []byte {
		return withRecord(t, tableTokens, structure{"AccessorID": tokenID, "SecretID": "s", "ExpirationTime": expires})
	}
	if _, err := Read(bytes.NewReader(token([]byte("soon"))), room); err == nil {
		t.Error("a malformed time was accepted")
	}
	epoch, err := time.Unix(0, 0).UTC().MarshalBinary()
	check(t, err)
	if v := restored(t, reread(t, token(epoch)).ACLs); v.TokenBySecret("s") != nil {
		t.Error("an expired token was restored")
	}
}

func TestACLsThatCannotBeRestored(t *testing.T) {
	t.Parallel()
	rules := func(text string) access.Object { return &access.Policy{ID: policyID, Name: "p", Source: text} }
	for _, c := range []struct {
		object           access.Object
		refusal, warning string
	}{
		{rules(`key "a" { policy = `), `policy "p"`, ""},
		{rules(`namespace "default" { key "a" { policy = "deny" } }`), "Consul Enterprise", ""},
		{rules(`kee "a" { policy = "deny" }`), "", "have no effect, as in Consul: 1 (p)"},
		{&access.Token{AccessorID: tokenID, SecretID: "s3cret", Policies: []access.Link{{}}}, tokenID, ""},
		{&access.AuthMethod{Name: "k", Type: "kubernetes"}, "", "jwt is supported: 1 (k)"},
	} {
		ch, warnings, err := (&Snapshot{ACLs: []access.Object{c.object}}).ACLChange("dc1")
		if c.refusal == "" {
			if err != nil || len(ch.Ops) != 2 || len(warnings) != 1 || !strings.Contains(warnings[0], c.warning) {
				t.Errorf("%v: %q, %v", c.object, warnings, err)
			}
		} else if err == nil || !strings.Contains(fault.From(err).Hint, c.refusal) || strings.Contains(fault.From(err).Hint, "s3cret") {
			t.Errorf("%v: %v", c.object, err)
		}
	}
}

// aclsAgain checks that objects that can be restored can also be saved and restored again.
func aclsAgain(t *testing.T, objects []access.Object) {
	t.Helper()
	ch, _, err := (&Snapshot{ACLs: objects}).ACLChange("dc1")
	if ch == nil || err != nil {
		return
	}
	r, f := access.Empty().Apply(ch, savedAt)
	if f != nil {
		return
	}
	var out bytes.Buffer
	s := source(nil)
	s.Access = r.View
	_, err = s.state(&out)
	check(t, err)
	c := &collector{skipped: map[string]int{}, left: 16 * room}
	check(t, c.read(&out))
	if want := len(aclObjects(r.View, s.Time)); len(c.acls) != want {
		t.Fatalf("%d ACL objects were read, but %d were written", len(c.acls), want)
	}
	_, _, err = (&Snapshot{ACLs: c.acls}).ACLChange("dc1")
	check(t, err)
}
