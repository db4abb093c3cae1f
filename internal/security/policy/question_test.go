package policy

import (
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// oneSubject gives every subject the same permissions.
type oneSubject struct{ Grant }

func (s *oneSubject) OfSubject(string) *Grant { return &s.Grant }
func (*oneSubject) OfToken(string) *Grant     { return nil }

func TestQuestionsAgreeWithDecide(t *testing.T) {
	view := &View{Grants: &oneSubject{Grant{Subject: true, Rules: NewRules([]Rule{
		{Space: EtcdKey, Name: "a", Prefix: true, Access: AllowRead},
		{Space: EtcdKey, Name: "ab", Prefix: true, Access: AllowWrite},
		{Space: EtcdKey, Name: "b", Access: AllowWrite},
		{Space: Key, Name: "a", Prefix: true, Access: AllowRead},
		{Space: Key, Name: "aa", Prefix: true, Access: Deny},
		{Space: Key, Name: "ab", Prefix: true, Access: AllowWrite},
		{Space: Key, Name: "ab", Access: Deny},
		{Space: Key, Name: "b", Access: AllowWrite},
	})}}}
	who := NewHolder("app", Certificate{}, RoleClient, false)
	suffixes := []string{"", "a", "b", "c", "aa", "ab", "bc", "abc"}

	for _, space := range []Space{EtcdKey, Key} {
		for _, verb := range []Verb{Read, Write} {
			allowed := func(name string) bool {
				r := Resource{Space: space, Name: name, Span: Span{Start: []byte(name)}, OneKey: true}
				return Decide(view, &who, verb, &r).Allowed
			}
			for _, name := range suffixes {
				want := map[Scope]bool{OneName: allowed(name), EveryName: true, SomeName: false}
				for _, suffix := range suffixes {
					want[EveryName] = want[EveryName] && allowed(name+suffix)
					want[SomeName] = want[SomeName] || allowed(name+suffix)
				}

				for scope, want := range want {
					q := Question{Verb: verb, Space: space, Scope: scope, Name: name}
					got := Answer(view, &who, q)
					if space == EtcdKey {
						got = q.Within(EtcdSpans(view, &who, verb))
					}
					if got != want {
						t.Errorf("%v = %v, want %v", q, got, want)
					}
				}
			}
		}
	}
}

func FuzzParseQuestion(f *testing.F) {
	f.Add("write:key:some:a:b")
	f.Add("do:action:one:")
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		if q, ok := ParseQuestion(text); ok && (q.String() != text || !q.Space.IsConsul()) {
			t.Errorf("%q is parsed as %v", text, q)
		}
	})
}
