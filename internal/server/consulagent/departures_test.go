package consulagent

import (
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/consul/agent"
)

func TestDepartures(t *testing.T) {
	t.Parallel()
	server := func(expect string) map[string]string { return map[string]string{"role": "consul", "expect": expect} }
	own := consultypes.Member{Name: "a", Status: agent.MemberAlive, Tags: server("3")}
	var d departures
	for _, step := range []struct {
		what   string
		other  consultypes.Member
		left   []string
		expect int
	}{
		{"a client has left", consultypes.Member{Name: "b", Status: agent.MemberLeft}, nil, 3},
		{"alive", consultypes.Member{Name: "b", Status: agent.MemberAlive, Tags: server("5")}, nil, 5},
		{"failed", consultypes.Member{Name: "b", Status: agent.MemberFailed, Tags: server("5")}, nil, 5},
		{"pruned", consultypes.Member{}, []string{"b"}, 3},
		{"back", consultypes.Member{Name: "b", Status: agent.MemberAlive, Tags: server("")}, nil, 3},
		{"left", consultypes.Member{Name: "b", Status: agent.MemberLeft, Tags: server("5")}, []string{"b"}, 3},
	} {
		if g := d.observe([]consultypes.Member{own, step.other}); !slices.Equal(g.Left, step.left) || g.Expect != step.expect {
			t.Errorf("%s: %+v, want %v and %d", step.what, g, step.left, step.expect)
		}
	}
}
