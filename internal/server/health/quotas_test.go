package health

import (
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

func TestRefusedWritesOfAllMembersAreAdvice(t *testing.T) {
	t.Parallel()
	a := assessment{
		Status: &admintypes.Status{Members: []admintypes.StatusMember{
			{ID: "1", Name: "m1"}, {ID: "2", Name: "m2"}, {ID: "3", Name: "m3"}, {ID: "4", Name: "unreachable"},
		}},
		reports: map[string]*memberReport{
			"1": {},
			"2": {PrefixRefusals: refusedWrites{Count: 3, Ago: 90}},
			"3": {PrefixRefusals: refusedWrites{Count: 1, Ago: 600}, StoreRefusals: refusedWrites{Count: 2, Ago: -5}},
		},
	}

	a.assessRefusedWrites()

	var got []string
	for _, advice := range a.Advice {
		got = append(got, advice.What)
	}
	want := []string{
		"writes were refused because they would exceed the quota of a prefix: 3 on m2 (2), 1 on m3 (3), most recently 1m30s ago",
		"writes were refused because they would exceed the quota of the store: 2 on m3 (3), most recently 0s ago",
	}
	if !slices.Equal(got, want) || len(a.Needs) > 0 {
		t.Errorf("got the advice %q and the problems %v, want only the advice %q", got, a.Needs, want)
	}
}
