package access

import (
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
)

func TestTokenFollowsItsSubject(t *testing.T) {
	t.Parallel()
	const secret = SubjectSecretPrefix + "x"
	token := &SubjectToken{ID: SubjectTokenID("app", SecretDigest(secret)), Digest: SecretDigest(secret), Expires: 100}
	subject := func(key string) *Subject {
		return &Subject{Name: "app", Roles: []policy.BuiltinRole{policy.AuditorRole}, Rules: []policy.Rule{
			exact(policy.Key, key, policy.AllowWrite), exact(policy.EtcdKey, "e", policy.AllowWrite),
		}}
	}
	v := Empty()
	if _, f := v.Apply(&Change{Ops: []Op{{Verb: Create, Object: token}}}, 1); f == nil {
		t.Error("a token was created without a subject")
	}
	for i, step := range []struct {
		now  int64
		ops  []Op
		want string // the only key of the token; empty if the token must be unknown
	}{
		{1, []Op{{Verb: Create, Object: subject("a")}, {Verb: Create, Object: token}}, "a"},
		{2, []Op{{Verb: Update, Object: subject("b")}}, "b"},
		{3, []Op{{Verb: Clear}, {Verb: Touch, Object: token}, {Verb: Expire}}, "b"},
		{4, []Op{{Verb: Delete, Object: subject("b")}, {Verb: Create, Object: subject("b")}}, ""},
		{5, []Op{{Verb: Create, Object: token}}, "b"},
		{100, []Op{{Verb: Expire}}, ""},
	} {
		ch := &Change{Ops: step.ops}
		result, f := v.Apply(ch, step.now)
		if f != nil || ch.Validate() != nil {
			t.Fatalf("step %d: %v, %v", i, f, ch.Validate())
		}
		v = result.View
		g := v.OfToken(v.Bearer("", secret).Accessor)
		if (g == nil) != (step.want == "") || g != nil && (len(g.Roles) > 0 || len(g.Rules.All()) != 1 || g.Rules.All()[0].Name != step.want) {
			t.Errorf("step %d: the token has %+v, want only the key %q", i, g, step.want)
		}
		if v.Bearer("", token.Digest).Accessor != "" || v.Bearer("", token.ID).Accessor != "" {
			t.Errorf("step %d: a stored value works as the secret", i)
		}
	}
}
