package admintypes

import "testing"

func TestServes(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		edit func(*Status, *StatusMember)
		want bool
	}{
		"ready":          {func(*Status, *StatusMember) {}, true},
		"still starting": {func(_ *Status, m *StatusMember) { m.Behind = true }, false},
		"learner":        {func(_ *Status, m *StatusMember) { m.Learner = true }, false},
		"never started":  {func(_ *Status, m *StatusMember) { m.Name = "" }, false},
		"unreachable":    {func(_ *Status, m *StatusMember) { m.Answers = false }, false},
		"not a member":   {func(_ *Status, m *StatusMember) { m.ID = "3" }, false},
		"no leader":      {func(s *Status, _ *StatusMember) { s.Leader = "" }, false},
	} {
		s := &Status{Leader: "1", Members: []StatusMember{{ID: "1", Name: "a", Answers: true}, {ID: "2", Name: "b", Answers: true}}}
		test.edit(s, &s.Members[1])
		if got := s.Serves("2"); got != test.want {
			t.Errorf("%s: Serves = %t, want %t", name, got, test.want)
		}
	}
}
