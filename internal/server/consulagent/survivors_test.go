package consulagent

import (
	"encoding/json"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// running is the answer of member n of cluster 7, without a leader.
func running(n int, term, index uint64) serverStatus {
	return free(n, 0).with(func(s *serverStatus) { s.identity, s.Term, s.Index = identity{7, uint64(n)}, term, index })
}

func stopped(n int, term, index uint64) serverStatus {
	return running(n, term, index).with(func(s *serverStatus) { s.Recovering = []string{"the list"} })
}

func TestDecideRecovery(t *testing.T) {
	t.Parallel()
	type list = []serverStatus
	own := stopped(2, 5, 100)
	leads := func(s *serverStatus) { s.Leader = true }
	earlier := free(1, 0).ofEarlierRelease().with(func(s *serverStatus) { s.joined = true })
	for name, c := range map[string]struct {
		own    serverStatus
		voters int
		listed []int
		others list
		want   membership.Action
		why    string
	}{
		"the only survivor":            {own, 3, nil, nil, membership.Force, ""},
		"a survivor is missing":        {own, 5, []int{1}, nil, membership.Wait, "is unreachable"},
		"the other lags":               {own, 5, []int{1}, list{stopped(1, 5, 99)}, membership.Force, ""},
		"this one lags":                {own, 5, []int{3}, list{stopped(3, 5, 101)}, membership.Wait, "has the newest data"},
		"a longer log of an old term":  {own, 5, []int{1}, list{stopped(1, 4, 500)}, membership.Force, ""},
		"equal logs, higher id":        {own, 5, []int{1}, list{stopped(1, 5, 100)}, membership.Wait, "has the newest data"},
		"equal logs, lower id":         {own, 5, []int{3}, list{stopped(3, 5, 100)}, membership.Force, ""},
		"all have the file":            {own, 3, []int{1, 3}, list{stopped(1, 5, 1), stopped(3, 5, 1)}, membership.Force, ""},
		"the other was forced":         {own, 5, []int{3}, list{running(3, 9, 1).with(func(s *serverStatus) { s.Epoch = 1 })}, membership.Replace, ""},
		"a leader answers":             {own, 5, nil, list{running(9, 5, 1).with(leads)}, membership.Start, "has a leader"},
		"a quorum with this one":       {own, 3, nil, list{running(1, 5, 1)}, membership.Start, "2 of 3 voters"},
		"a quorum with an old release": {own, 3, nil, list{earlier}, membership.Start, "2 of 3 voters"},
		"a minority runs":              {own, 5, nil, list{running(1, 5, 1)}, membership.Force, ""},
		"another cluster has a leader": {own, 3, nil, list{free(1, 0).in(8, true)}, membership.Force, ""},
		"another cluster is listed":    {own, 3, []int{1}, list{free(1, 0).in(8, true)}, membership.Wait, "another cluster"},
		"a new server is listed":       {own, 3, []int{6}, list{free(6, 3)}, membership.Force, ""},
		"an old release is listed":     {own, 5, []int{1}, list{earlier}, membership.Wait, "earlier release"},
		"newer data without the file":  {own, 5, []int{1}, list{running(1, 5, 101)}, membership.Wait, "give it the same file"},
		"equal data without the file":  {own, 5, []int{1}, list{running(1, 5, 100)}, membership.Force, ""},
		"the files differ":             {own, 5, nil, list{stopped(1, 5, 1).with(func(s *serverStatus) { s.Recovering = []string{"other"} })}, membership.Wait, "a different list"},
		"this one had left":            {stopped(2, 0, 0), 3, nil, nil, membership.Wait, "none of the listed servers has a member's data"},
	} {
		var members []state.Member
		for n := 1; n <= c.voters; n++ {
			members = append(members, state.Member{ID: uint64(n), Name: free(n, 0).Name})
		}
		var listed []listedServer
		for _, n := range c.listed {
			listed = append(listed, listedServer{ID: free(n, 0).NodeID})
		}
		if got, why := decideRecovery(c.own, members, listed, c.others); got != c.want || !strings.Contains(why, c.why) {
			t.Errorf("%s: verdict %d, %q; want %d, %q", name, got, why, c.want, c.why)
		}
	}
}

func TestLeftBehind(t *testing.T) {
	t.Parallel()
	own, other := running(1, 5, 100), running(2, 5, 100)
	forced, dismisses := func(s *serverStatus) { s.Epoch = 1 }, func(s *serverStatus) { s.Dismissed = true }
	leads := func(s *serverStatus) { s.Leader = true }
	for name, c := range map[string]struct {
		own, other   serverStatus
		mutual, want bool
	}{
		"a peer":                        {own, other, false, false},
		"removed":                       {own, other.with(dismisses), false, true},
		"forced without it":             {own.with(leads), other.with(forced), false, true},
		"a removed server was forced":   {own.with(leads), other.with(forced).with(dismisses), true, false},
		"a forced copy of itself":       {own, own.with(forced), false, false},
		"it has no state yet":           {running(1, 0, 0), other.with(forced), false, false},
		"another cluster":               {own, other.in(8, true).with(forced).with(dismisses), false, false},
		"removed by the former cluster": {own.with(forced), other.with(dismisses), false, false},
		"both were forced":              {own.with(forced), other.with(forced).with(dismisses), true, false},
		"its own leader knows better":   {own.with(leads), other.with(dismisses), false, false},
	} {
		if got := leftBehind(c.own, c.other, c.mutual); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

const (
	idA = "6f1c2a54-0b7e-4d39-9a10-3c5e8d27b4f1"
	idB = "d2907e13-58ac-4c6b-8f42-b71a09e6c3d8"
)

// peersFiles maps files to their keys, or to a part of the error.
var peersFiles = map[string]string{
	`[{"id":"` + idB + `","address":"10.0.0.2:8300","non_voter":false},{"ID":"` + strings.ToUpper(idA) + `","Address":"a.example:8300"}]`: idA + " " + idB,
	" [\n \"10.0.0.2:8300\", \"[0:0::1]:8300\"]\n":                                                    "10.0.0.2:8300 [::1]:8300",
	`[{"id":"` + idA + `","address":"10.0.0.1:8300"},{"id":"` + idA + `","address":"10.0.0.2:8300"}]`: "entries 1 and 2",
	`[{"id":"` + idA + `","address":"10.0.0.1:8300","non_voter":true}]`:                               "no voting server",
	`[{"id":"` + idA + `","address":"10.0.0.1:8300","voter":true}]`:                                   "voter: unknown key",
	`[{"id":"` + idA + `","address":"10.0.0.1"}]`:                                                     "entry 1: address",
	`[{"id":"` + idA + `","address":"010.0.0.1:8300"}]`:                                               "entry 1: address",
	`[{"id":"node1","address":"10.0.0.1:8300"}]`:                                                      "node-id file",
	`[{"address":"10.0.0.1:8300"}]`:                                                                   "node-id file",
	"[\n\"10.0.0.1:8300\",\n]":                                                                        "line ",
	`["10.0.0.1:8300", {}]`:                                                                           "line 1",
	`["a.example:8300"]`:                                                                              "IP address",
	`{}`:                                                                                              "expected a list",
	`[]`:                                                                                              "no voting server",
	``:                                                                                                "expected a list",
}

func TestParsePeers(t *testing.T) {
	t.Parallel()
	for text, want := range peersFiles {
		listed, err := parsePeers([]byte(text))
		if err != nil && !strings.Contains(err.Error(), want) || err == nil && strings.Join(keysOf(listed), " ") != want {
			t.Errorf("%s: %v, %v; want %s", text, listed, err, want)
		}
	}
	example := peersInfo[strings.Index(peersInfo, "[") : strings.Index(peersInfo, "]")+1]
	if listed, err := parsePeers([]byte(example)); len(listed) != 2 {
		t.Errorf("the example of peers.info: %v", err)
	}
}

func FuzzParsePeers(f *testing.F) {
	for text := range peersFiles {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Bounded(t, len(data), func() {
			if listed, err := parsePeers(data); err == nil && (len(listed) == 0 || len(listed) > maxServers) {
				t.Errorf("%d servers", len(listed))
			}
		})
	})
}

// FuzzServerStatus: whatever another server answers, the decisions do not panic, and no answer alone
// makes a server that has seen a cluster bootstrap another one.
func FuzzServerStatus(f *testing.F) {
	for _, s := range []serverStatus{free(1, 3).holding(planOf(free(1, 3), free(2, 3))), stopped(1, 5, 100), {}} {
		data, err := json.Marshal(s)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Bounded(t, len(data), func() {
			_, _ = decodeIdentity(data)
			s, err := decodeServerStatus(data)
			if err != nil {
				return
			}
			decideFormation(free(2, 2), []serverStatus{s}, nil)
			decideRecovery(stopped(2, 5, 100), nil, []listedServer{{ID: s.NodeID}}, []serverStatus{s})
			if d := decideFormation(free(2, 2).with(func(s *serverStatus) { s.Seen = true }), []serverStatus{s}, nil); d.move != hold && d.move != join {
				t.Errorf("move %d", d.move)
			}
		})
	})
}
