package health

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
)

// scenario is a cluster of the members a, b, c and so on, which a leads.
type scenario struct {
	members, learners, down string
	joining                 string // learners that have not published client URLs
	cuts                    string // "ab" is cut in both directions, and "a>b" only for the connections from a to b
	age                     seconds
	edit                    func(r map[string]*memberReport)
}

func (c scenario) fails(from, to string) bool {
	cuts := strings.Fields(c.cuts)
	return strings.Contains(c.down, to) || slices.Contains(cuts, from+to) || slices.Contains(cuts, to+from) || slices.Contains(cuts, from+">"+to)
}

// statusOn returns the assessment of one member.
func (c scenario) statusOn(self string) *assessment {
	a := &assessment{
		Status:   &admintypes.Status{Member: self, Leader: "a"},
		remedies: EtcdMode(new(config.Config), nil).remedies, reports: map[string]*memberReport{},
	}
	ids := strings.Split(c.members, "")
	for _, id := range ids {
		r := &memberReport{Leader: "a", Silent: map[string]int64{}, Condition: &condition{Unreachable: map[string]seconds{}}}
		for _, peer := range ids {
			if peer == id {
				continue
			}
			r.Silent[peer] = 1
			if c.fails(id, peer) {
				r.Condition.Unreachable[peer] = c.age
			}
			if strings.Contains(c.down, peer) || c.fails(id, peer) && c.fails(peer, id) {
				r.Silent[peer] = int64(c.age)
			}
		}
		a.reports[id] = r
		a.Members = append(a.Members, admintypes.StatusMember{
			ID: id, Name: "m" + id, PeerURLs: []string{"https://" + id + ":2380"},
			Leader: id == "a", Learner: strings.Contains(c.learners, id), Answers: !c.fails(self, id),
		})
		if !strings.Contains(c.joining, id) {
			a.Members[len(a.Members)-1].ClientURLs = []string{"https://" + id + ":2379"}
		}
	}
	if c.edit != nil {
		c.edit(a.reports)
	}
	for _, m := range a.Members {
		if !m.Answers {
			delete(a.reports, m.ID)
		}
	}
	a.assessMembers()
	return a
}

func TestEveryMemberReportsReducedTolerance(t *testing.T) {
	t.Parallel()
	with := func(id string, s condition) func(map[string]*memberReport) {
		return func(r map[string]*memberReport) {
			s := s
			s.Unreachable = r[id].Condition.Unreachable
			r[id].Condition = &s
		}
	}
	for name, test := range map[string]struct {
		scenario
		canLose int
		on      string // the member whose problems must contain all parts of want
		want    string // empty if no member may report a problem
	}{
		"healthy":       {scenario{members: "abc"}, 1, "", ""},
		"single member": {scenario{members: "a"}, 0, "", ""},
		"follower cut off from the leader": {scenario{members: "abc", cuts: "ac", age: 20, edit: with("c", condition{Leaderless: 20})}, 0,
			"b", "members-disconnected|ma (a) and mc (c) have been unable to reach each other for 20s; one more failure will stop writes|https://a:2380 and https://c:2380"},
		"an end of a cut":           {scenario{members: "abc", cuts: "ac", age: 20}, 0, "a", "member-silent|it is running: mb (b) receives|check firewalls"},
		"cut between followers":     {scenario{members: "abc", cuts: "bc", age: 20}, 0, "a", "members-disconnected|mb (b) and mc (c)"},
		"connections in one way":    {scenario{members: "abc", cuts: "c>a", age: 20}, 0, "a", "members-disconnected|mc (c) has been unable to reach ma (a)"},
		"five with one cut":         {scenario{members: "abcde", cuts: "bc", age: 20}, 2, "e", "members-disconnected"},
		"five with a cut-off voter": {scenario{members: "abcde", cuts: "ac", age: 20, edit: with("a", condition{Missed: map[string]seconds{"c": 20}})}, -2, "e", "members-disconnected|tolerates one more"},
		"five in a star":            {scenario{members: "abcde", cuts: "bc bd be cd ce de", age: 20}, 0, "b", "member-silent|one more failure will stop writes"},
		"no voter can lead":         {scenario{members: "abc", cuts: "b>a", down: "c", age: 20}, -1, "a", "no-quorum|no 2 voting members are connected|members-disconnected"},
		"learner cut off":           {scenario{members: "abcd", learners: "d", cuts: "ad", age: 20}, 1, "b", "members-disconnected|md (d)"},
		"joining with a snapshot":   {scenario{members: "abcd", learners: "d", joining: "d", edit: with("a", condition{Snapshots: []string{"d"}})}, 1, "", ""},
		"joining slowly":            {scenario{members: "abcd", learners: "d", joining: "d", edit: with("d", condition{Starting: true, Behind: 60})}, 1, "", ""},
		"learner needs a snapshot":  {scenario{members: "abcd", learners: "d", edit: with("a", condition{Snapshots: []string{"d"}})}, 1, "b", "member-behind|md (d) is so far behind"},
		"learner restarts":          {scenario{members: "abcd", learners: "d", edit: with("d", condition{Starting: true})}, 1, "b", "member-behind|md (d) is starting"},
		"voter needs a snapshot":    {scenario{members: "abc", edit: with("a", condition{Snapshots: []string{"c"}})}, 0, "b", "member-behind|mc (c) is so far behind"},
		"voter cannot apply":        {scenario{members: "abc", edit: with("c", condition{Behind: 15})}, 0, "b", "member-behind|mc (c) has been unable to apply writes in time for 15s"},
		"voter misses heartbeats":   {scenario{members: "abc", edit: with("a", condition{Missed: map[string]seconds{"c": 12}})}, 0, "b", "member-behind|heartbeats for 12s"},
		"voter restarts":            {scenario{members: "abc", edit: with("c", condition{Starting: true})}, 0, "b", "member-behind|mc (c) is starting|one more failure will stop writes|send clients to the other"},
		"leader is stalled":         {scenario{members: "abc", edit: with("a", condition{Leaderless: 15})}, 0, "b", "member-behind|stalled as the leader"},
		"single member is stuck":    {scenario{members: "a", edit: with("a", condition{Behind: 15})}, 0, "a", "member-behind"},
		"election and large write":  {scenario{members: "abc", edit: with("c", condition{Leaderless: 9, Behind: 14})}, 1, "", ""},
		"voter waits for its repair": {scenario{members: "abc", edit: func(r map[string]*memberReport) {
			r["c"].Condition.Behind, r["c"].Repair = 20, &memberRepair{Since: 20}
		}}, 0, "b", "member-behind|the repair continues automatically"},
		"slow voters still have a quorum": {scenario{members: "abc", edit: func(r map[string]*memberReport) {
			for _, x := range r {
				x.Condition.Behind = 20
			}
		}}, 0, "b", "member-behind"},
	} {
		for id := range strings.SplitSeq(test.members, "") {
			if strings.Contains(test.down, id) {
				continue
			}
			a := test.statusOn(id)
			if a.Healthy() != (test.want == "") {
				t.Errorf("%s: on %s, the problems are %+v, want %q", name, id, a.Needs, test.want)
			}
			if test.canLose >= -1 && a.Quorum.CanLose != test.canLose { // -2: the members know different facts
				t.Errorf("%s: on %s, canLose is %d, want %d", name, id, a.Quorum.CanLose, test.canLose)
			}
			text := fmt.Sprint(a.Needs, a.Quorum.Text)
			for part := range strings.SplitSeq(test.want, "|") {
				if id == test.on && !strings.Contains(text, part) {
					t.Errorf("%s: on %s, %s does not contain %q", name, id, text, part)
				}
			}
			if test.down == "" && strings.Contains(text, "member remove") {
				t.Errorf("%s: on %s, a remedy removes a running member: %s", name, id, text)
			}
		}
	}
}

func TestBriefCutIsNoProblemForOtherMembers(t *testing.T) {
	t.Parallel()
	if a := (scenario{members: "abc", cuts: "ac", age: 9}).statusOn("b"); !a.Healthy() || a.Quorum.CanLose != 1 {
		t.Errorf("got %+v and %+v, want no problem", a.Needs, a.Quorum)
	}
}

func TestStalledQuorum(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ members, stuck, want, wrong string }{
		{"abc", "bc", "fewer than 2 connected voting members are keeping up", "one more failure|send clients"},
		{"abc", "abc", "a majority must store each write", "one more failure|send clients"},
		{"a", "a", "the only voting member is not keeping up", "leader|other|tolerates"},
	} {
		a := scenario{members: test.members, edit: func(r map[string]*memberReport) {
			for id := range strings.SplitSeq(test.stuck, "") {
				r[id].Condition.Behind = 20
			}
		}}.statusOn("a")
		text := fmt.Sprint(a.Needs, a.Quorum.Text)
		if !strings.Contains(text, test.want) || regexp.MustCompile(test.wrong).MatchString(text) {
			t.Errorf("%s of %s stuck: got %s, want %q and not %q", test.stuck, test.members, text, test.want, test.wrong)
		}
	}
}

func TestDeadMemberAfterClockStep(t *testing.T) {
	t.Parallel()
	a := scenario{members: "abc", down: "c", age: 20, edit: func(r map[string]*memberReport) {
		r["a"].Silent["c"], r["b"].Silent["c"] = -3600, -3600
	}}.statusOn("a")
	if want := "mc (c) is unreachable; one more failure will stop writes"; len(a.Needs) != 1 || a.Needs[0].What != want {
		t.Errorf("got %+v, want only %q", a.Needs, want)
	}
}

func TestSpareVoters(t *testing.T) {
	t.Parallel()
	ring := func(x, y int) bool { return (x-y+5)%5 == 1 || (y-x+5)%5 == 1 }
	oneCut := func(x, y int) bool { return x+y != 1 }
	for name, test := range map[string]struct {
		voters, want int
		connected    func(x, y int) bool
	}{
		"ring":         {5, 1, ring},
		"one cut of 4": {4, 1, oneCut},
		"one cut of 7": {7, 3, oneCut},
		"no links":     {3, -1, func(int, int) bool { return false }},
		"lower bound":  {101, 48, oneCut},
	} {
		voters := make([]int, test.voters)
		for i := range voters {
			voters[i] = i
		}
		if got := spareVoters(voters, test.voters/2+1, test.connected); got != test.want {
			t.Errorf("%s: got %d, want %d", name, got, test.want)
		}
	}
}
