package consulagent

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/store/state"
)

// free is the answer of server n without a member. Lower numbers have lower node IDs.
func free(n, expect int) serverStatus {
	c := contact{Name: fmt.Sprint("s", n), NodeID: fmt.Sprintf("%08d-0000-0000-0000-000000000000", n), Address: fmt.Sprintf("127.0.0.%d:8300", n), Expect: expect}
	return serverStatus{contact: c, Level: state.MaxLevel, at: c.Address}
}

func (s serverStatus) with(change func(*serverStatus)) serverStatus {
	change(&s)
	return s
}

func (s serverStatus) holding(p *plan) serverStatus {
	return s.with(func(s *serverStatus) { s.Plan = p })
}

func (s serverStatus) in(cluster uint64, leader bool) serverStatus {
	return s.with(func(s *serverStatus) { s.Cluster, s.Member, s.Leader = cluster, 1, leader })
}

func (s serverStatus) ofEarlierRelease() serverStatus {
	return s.with(func(s *serverStatus) { s.earlier, s.Level = true, state.StaticLevel })
}

func planOf(all ...serverStatus) *plan {
	p, _ := newPlan(all, func() (uint64, error) { return rand.Uint64() | 1, nil })
	return p
}

func TestDecideFormation(t *testing.T) {
	t.Parallel()
	s1, s2, s3, s4 := free(1, 3), free(2, 3), free(3, 3), free(4, 3)
	seen := func(s *serverStatus) { s.Seen = true }
	p, q := planOf(s1, s2, s3), planOf(s2, s1, s3)
	old1, old3 := s1.ofEarlierRelease(), s3.ofEarlierRelease()
	type list = []serverStatus
	for name, c := range map[string]struct {
		own    serverStatus
		others list
		silent []contact
		want   move
		why    string
	}{
		"too few":                      {own: s1, others: list{s2}, why: "2 of 3 servers"},
		"the lowest proposes":          {own: s1, others: list{s2, s3}, want: propose},
		"the others wait":              {own: s2, others: list{s1, s3}},
		"the others pledge":            {own: s2, others: list{s1.holding(p), s3}, want: pledge},
		"one pledge is missing":        {own: s1.holding(p), others: list{s2.holding(p), s3}},
		"all have pledged":             {own: s1.holding(p), others: list{s2.holding(p), s3.holding(p)}, want: create},
		"only the proposer commits":    {own: s2.holding(p), others: list{s1.holding(p), s3.holding(p)}},
		"the others follow":            {own: s2.holding(p), others: list{s1.in(p.Cluster, false)}, silent: []contact{s3.contact}, want: create},
		"a further server appears":     {own: s1.holding(p), others: list{s2.holding(p), s3.holding(p), s4}, want: propose},
		"a plan omits a server":        {own: s2, others: list{s1.holding(p), s3, s4}},
		"bound to another proposer":    {own: s3.holding(q), others: list{s1.holding(p), s2.holding(q)}},
		"released by the proposer":     {own: s3.holding(q), others: list{s1.holding(p), s2.holding(p)}, want: pledge},
		"a value on one server":        {own: free(1, 0), others: list{free(2, 0), s3}, want: propose},
		"no value":                     {own: free(1, 0), others: list{free(2, 0)}, why: "no server that belongs to a cluster"},
		"conflicting values":           {own: s1, others: list{s2, free(3, 2)}, why: `3 on "s1", 3 on "s2", 2 on "s3"`},
		"bootstrap overrides":          {own: free(1, 1), others: list{s2}, want: propose},
		"a silent server is not free":  {own: s1, others: list{s2, s3}, silent: []contact{s4.contact}, why: `"s4" (127.0.0.4:8300) is unreachable`},
		"nor at the commit":            {own: s1.holding(p), others: list{s2.holding(p)}, silent: []contact{s3.contact}, why: "is unreachable"},
		"nor with bootstrap":           {own: free(1, 1), silent: []contact{s4.contact}, why: "is unreachable"},
		"a cluster without a leader":   {own: s1, others: list{s2, s3, s4.in(7, false)}, why: "has no leader"},
		"a cluster with a leader":      {own: free(1, 1), others: list{s4.in(7, true)}, want: join},
		"this one has seen a cluster":  {own: free(1, 1).with(seen), why: "this server has already seen a cluster"},
		"another has seen a cluster":   {own: s1, others: list{s2, s3.with(seen)}, why: `"s3" (127.0.0.3:8300) has already seen a cluster`},
		"an earlier release founds":    {own: s2, others: list{old1, s3}, why: "earlier release"},
		"an earlier release is joined": {own: s1, others: list{s2, old3.with(func(s *serverStatus) { s.joined, s.Leader = true, true })}, want: join},
		"an earlier release follows":   {own: s1.holding(planOf(s1, free(2, 0).ofEarlierRelease(), old3)), others: list{free(2, 0).ofEarlierRelease(), old3}, want: create},
	} {
		d := decideFormation(c.own, c.others, c.silent)
		if d.move != c.want || !strings.Contains(d.why, c.why) || (d.why == "") != (c.why == "") {
			t.Errorf("%s: move %d, %q; want %d, %q", name, d.move, d.why, c.want, c.why)
		}
	}
}

func TestPlanMembers(t *testing.T) {
	t.Parallel()
	s1, s2, s3 := free(1, 3), free(2, 3), free(3, 3)
	for want, p := range map[string]*plan{
		"s1 s2 s3":           planOf(s1, s2, s3),
		"s1 s2 ":             planOf(s1, s2, s3.ofEarlierRelease()),
		"s1 learner learner": planOf(s1, s2.ofEarlierRelease(), s3.ofEarlierRelease()),
	} {
		var got []string
		for _, m := range p.members(func(at string) string { return at }) {
			if m.Learner {
				m.Name += "learner"
			}
			got = append(got, m.Name)
		}
		if strings.Join(got, " ") != want || (p.Level == state.MaxLevel) != (want == "s1 s2 s3") {
			t.Errorf("members %q at level %d, want %q", got, p.Level, want)
		}
	}
}

// TestFormationAgrees runs five servers that expect three and see each other only in part. Each reads
// the others one by one, so its view is stale. Two sets of three always overlap, so there must never
// be two clusters, and once all see each other there must be one.
func TestFormationAgrees(t *testing.T) {
	t.Parallel()
	for seed := range uint64(60) {
		r := rand.New(rand.NewPCG(seed, 1))
		var servers [5]serverStatus
		var sees [5][]int
		var read [5][]serverStatus
		for i := range servers {
			servers[i] = free(i+1, 3)
			sees[i] = slices.DeleteFunc(r.Perm(5), func(j int) bool { return j == i })
		}
		count := [5]int{2, 2, 2, 2, 2}
		for step := range 3000 {
			i := r.IntN(5)
			own := &servers[i]
			if own.belongs() {
				continue
			}
			if step > 1000 || r.IntN(200) == 0 {
				count[i] = min(count[i]+1, 4)
			}
			if n := len(read[i]); n < count[i] {
				read[i] = append(read[i], servers[sees[i][n]])
				continue
			}
			switch d := decideFormation(*own, read[i], nil); d.move {
			case propose:
				own.Plan = planOf(append([]serverStatus{*own}, read[i]...)...)
			case pledge:
				own.Plan = d.plan
			case create:
				*own = own.in(own.Plan.Cluster, true).holding(nil)
			case join:
				*own = own.in(read[i][slices.IndexFunc(read[i], serverStatus.belongs)].Cluster, true).holding(nil)
			case hold:
			}
			read[i] = nil
		}
		for _, s := range servers {
			if s.Cluster == 0 || s.Cluster != servers[0].Cluster {
				t.Fatalf("seed %d: %s is in cluster %x, s1 in %x", seed, s.Name, s.Cluster, servers[0].Cluster)
			}
		}
	}
}

// TestPastFormat pins the sealed file "formation" (docs/formats/pki.md).
func TestPastFormat(t *testing.T) {
	t.Parallel()
	const golden = `{"seen":true,"plan":{"cluster":"7","proposer":"i","level":2,"servers":[{"name":"a","nodeID":"i","address":"10.0.0.1:8300",` +
		`"expect":3,"member":"9","earlier":true}]},"silent":[{"name":"a","nodeID":"i","address":"10.0.0.1:8300","expect":3}]}`
	c := contact{"a", "i", "10.0.0.1:8300", 3}
	data, err := json.Marshal(formationState{true, &plan{7, "i", 2, []plannedServer{{c, 9, true}}}, []contact{c}})
	if err != nil || string(data) != golden {
		t.Errorf("%s, %v", data, err)
	}
}
