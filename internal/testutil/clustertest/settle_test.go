package clustertest

import (
	"strings"
	"testing"
)

func settled() []View {
	return []View{
		{Self: "a", Leader: "a", Voters: []string{"a", "b", "c"}, Level: 10, Applied: 7},
		{Self: "b", Leader: "a", Voters: []string{"c", "b", "a"}, Level: 10, Applied: 7},
	}
}

func TestAgreementNamesWhatDiffers(t *testing.T) {
	for name, c := range map[string]struct {
		change func([]View)
		want   string
	}{
		"dead leader":   {func(v []View) { v[0].Leader, v[1].Leader = "c", "c" }, "no member is the leader"},
		"two leaders":   {func(v []View) { v[1].Leader = "b" }, "disagree on the leader"},
		"missing voter": {func(v []View) { v[0].Voters = v[0].Voters[:2] }, "voters"},
		"other voter":   {func(v []View) { v[1].Voters[0] = "d" }, "voters"},
		"learner":       {func(v []View) { v[1].Self = "d" }, "voters"},
		"lower level":   {func(v []View) { v[0].Level = 2 }, "feature level"},
		"rising level":  {func(v []View) { v[1].Raising = true }, "feature level"},
		"behind":        {func(v []View) { v[1].Applied-- }, "applied index 6, want 7"},
	} {
		views := settled()
		c.change(views)
		if err := Agreement(3, func() ([]View, error) { return views, nil })(); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want an error with %q", name, err, c.want)
		}
	}
}

func TestAgreementIsReachedUnderLoad(t *testing.T) {
	views := settled()
	probe := Agreement(3, func() ([]View, error) {
		views[0].Applied, views[1].Applied = views[0].Applied+5, views[0].Applied
		return views, nil
	})
	if first, second := probe(), probe(); first == nil || second != nil {
		t.Errorf("the probes returned %v and %v, want an error and then nil", first, second)
	}
}
