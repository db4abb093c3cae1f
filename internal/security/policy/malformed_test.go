package policy

import (
	"errors"
	"testing"
)

func TestMalformedActionIsDeniedEvenToSystem(t *testing.T) {
	who := NewSystem("test")
	for _, c := range []struct {
		verb   Verb
		action Action
		want   bool
	}{
		{Do, MemberAdd, true},
		{Read, MemberAdd, false},
		{NoVerb, MemberAdd, false},
		{Do, NoAction, false},
		{Do, numActions, false},
	} {
		if got := Decide(&View{}, &who, c.verb, &Resource{Space: Control, Action: c.action}).Allowed; got != c.want {
			t.Errorf("verb %v, action %d: allowed = %t, want %t", c.verb, c.action, got, c.want)
		}
	}
}

func TestDecodePrincipalRejectsUnknownValues(t *testing.T) {
	for name, edit := range map[string]func(*Principal){
		"kind":     func(p *Principal) { p.kind = System + 1 },
		"role":     func(p *Principal) { p.role = RoleKMS + 1 },
		"ACL mode": func(p *Principal) { p.acl = ACLAllow + 1 },
	} {
		p := NewHolder("app", testCert, RoleNone, false)
		edit(&p)
		if _, _, err := DecodePrincipal(p.AppendBinary(nil)); !errors.Is(err, ErrMalformedPrincipal) {
			t.Errorf("unknown %s: got %v, want %v", name, err, ErrMalformedPrincipal)
		}
	}
}

func TestRuleForUnnamedSpaceHasNoNameOrPrefix(t *testing.T) {
	for rule, want := range map[Rule]bool{
		{Space: Operator, Access: AllowWrite}:               true,
		{Space: Operator, Access: AllowWrite, Name: "a"}:    false,
		{Space: Operator, Access: AllowWrite, Prefix: true}: false,
	} {
		if got := rule.Valid(); got != want {
			t.Errorf("%#v: valid = %t, want %t", rule, got, want)
		}
	}
}
