package autopilot

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
)

// cluster builds a cluster with the default configuration from words such as "b:dead,left". A word
// is a healthy voter unless its traits say otherwise. The first leads, and IDs count from 1.
func cluster(t *testing.T, words string) *Cluster {
	t.Helper()
	c := &Cluster{Config: Stored{Config: Defaults()}, Committed: 1000, Now: time.Unix(1e6, 0), Election: time.Second}
	var earlier []Server
	for i, word := range strings.Fields(words) {
		name, traits, _ := strings.Cut(word, ":")
		s := Server{ID: uint64(i + 1), Name: name, Voter: true, Leader: i == 0, Answered: true, Index: 1000}
		before := Server{ID: s.ID, Healthy: true, StableSince: c.Now.Add(-10 * time.Second)}
		for trait := range strings.FieldsFuncSeq(traits, func(r rune) bool { return r == ',' }) {
			switch trait {
			case "learner":
				s.Voter = false
			case "new":
				before.StableSince = c.Now.Add(-9 * time.Second)
			case "recovered":
				before.Healthy = false
			case "slow":
				s.Silent = 300 * time.Millisecond
			case "behind":
				s.Index = 749
			case "receiving":
				s.Receiving = true
			case "unheard": // by a leader that has just been elected
				s.Answered, s.Index = false, 0
			case "silent":
				s.Silent = 5 * time.Second
			case "dead":
				s.Silent = 11 * time.Second
			case "gone":
				s.Silent = time.Hour
			case "left":
				s.Left = true
			default:
				t.Fatalf("unknown trait %q", trait)
			}
		}
		c.Servers, earlier = append(c.Servers, s), append(earlier, before)
	}
	c.Assess(earlier)
	return c
}

func describe(changes ...Change) string {
	var words []string
	for _, change := range changes {
		sign := "-"
		if change.Promote {
			sign = "+"
		}
		words = append(words, fmt.Sprint(sign, change.Server.ID))
	}
	return strings.Join(words, " ")
}

func noCleanup(c *Cluster)              { c.Config.CleanupDeadServers = false }
func minQuorum(n uint64) func(*Cluster) { return func(c *Cluster) { c.Config.MinQuorum = n } }
func expect(n int) func(*Cluster)       { return func(c *Cluster) { c.Expect = n } }

type decision struct {
	name, servers string
	change        func(*Cluster)
	want          string // the changes, or "hint: " and a part of the refusal's hint
}

func (d decision) check(t *testing.T, decide func(*Cluster) ([]Change, error)) {
	t.Helper()
	c := cluster(t, d.servers)
	if d.change != nil {
		d.change(c)
	}
	changes, err := decide(c)
	part, refused := strings.CutPrefix(d.want, "hint: ")
	if refused != (err != nil) || refused && !strings.Contains(fault.From(err).Hint, part) || !refused && describe(changes...) != d.want {
		t.Errorf("%s (%s): got %q, %#v; want %q", d.name, d.servers, describe(changes...), err, d.want)
	}
}

func TestPromotion(t *testing.T) {
	t.Parallel()
	for _, d := range []decision{
		{"second voter", "a b:learner", nil, "+2"},
		{"fourth voter", "a b c d:learner", nil, "+4"},
		{"not stable yet", "a b c d:learner,new", nil, "hint: server_stabilization_time"},
		{"was unhealthy a moment ago", "a b c d:learner,recovered", nil, "hint: server_stabilization_time"},
		{"no stabilization time", "a b:learner,recovered", func(c *Cluster) { c.Config.ServerStabilizationTime = 0 }, "+2"},
		{"slow", "a b c d:learner,slow", nil, "hint: not healthy"},
		{"behind", "a b c d:learner,behind", nil, "hint: not healthy"},
		{"receives the state", "a b c d:learner,receiving", nil, "hint: not healthy"},
		{"replaces a dead voter", "a b c:dead d:learner", nil, "-3 +4"},
		{"an unstable learner replaces nothing", "a b c:gone d:learner,new", nil, "hint: server_stabilization_time"},
		{"a voter may be restarting", "a b c:silent d:learner", nil, "hint: waiting for it to recover"},
		{"a new leader", "a b c:unheard d:learner", nil, "hint: waiting for it to recover"},
		{"a long threshold delays death", "a b c:dead d:learner", func(c *Cluster) { c.Config.LastContactThreshold = time.Minute }, "hint: waiting for it to recover"},
		{"a long election delays death", "a b c:dead d:learner", func(c *Cluster) { c.Election = 5 * time.Second }, "hint: waiting for it to recover"},
		{"slow is not dead", "a b c:slow,behind d:learner", nil, "+4"},
		{"gossip does not decide", "a b c:left d:learner", nil, "+4"},
		{"one learner replaces one voter", "a b c d:dead e:gone f:learner", nil, "-5 +6"},
		{"even size", "a b c d:dead e:learner", nil, "-4 +5"},
		{"the same name first", "a b c d:dead e:gone d:learner", nil, "-4 +6"},
		{"cleanup is off", "a b c:dead d:learner", noCleanup, "+4"},
		{"cleanup is off, the same name", "a b c:dead c:learner", noCleanup, "-3 +4"},
		{"at min_quorum", "a b c:dead d:learner", minQuorum(3), "+4 -3"},
		{"below min_quorum", "a b c:dead d:learner", minQuorum(4), "+4"},
		{"no quorum", "a b:dead c:dead d:learner", nil, "hint: too few voters"},
	} {
		d.check(t, func(c *Cluster) ([]Change, error) { return c.Promotion(uint64(len(c.Servers))) })
	}
}

func TestCleanup(t *testing.T) {
	t.Parallel()
	for _, d := range []decision{
		{"all healthy", "a b c d", nil, ""},
		{"no replacement", "a b c:gone", nil, ""},
		{"no replacement among five", "a b c d:gone e:gone", expect(5), ""},
		{"no replacement among four", "a b c d:gone", expect(4), ""},
		{"a learner is no voter yet", "a b c:gone d:learner", nil, ""},
		{"the replacement came first", "a b c:dead d", expect(3), "-3"},
		{"one at a time", "a:left b:dead c:gone d e f", nil, "-3"},
		{"restarting", "a b c:silent d", nil, ""},
		{"a new leader", "a b c d:unheard,left", nil, ""},
		{"cleanup is off", "a b c:dead d", noCleanup, ""},
		{"cleanup is off, the same name", "a b c:dead c", noCleanup, "-3"},
		{"min_quorum", "a b c:dead d", minQuorum(4), ""},
		{"above min_quorum", "a b c:dead d", minQuorum(3), "-3"},
		{"left", "a b c:left,silent", noCleanup, "-3"},
		{"left, whatever min_quorum says", "a b c:left,silent", minQuorum(3), "-3"},
		{"left, but it carries the quorum", "a b:left c:gone", nil, ""},
		{"no quorum", "a b:left,gone c:left,gone", nil, ""},
		{"a dead learner", "a b:learner,gone", nil, "-2"},
		{"a learner that is starting", "a :learner,unheard,dead", nil, ""},
		{"a learner that receives the state", "a b:learner,gone,receiving", nil, ""},
		{"a dead learner, cleanup is off", "a b:learner,gone", noCleanup, ""},
	} {
		d.check(t, func(c *Cluster) ([]Change, error) {
			if change, ok := c.Cleanup(); ok {
				return []Change{change}, nil
			}
			return nil, nil
		})
	}
}

func TestRemovalOnRequest(t *testing.T) {
	t.Parallel()
	for _, d := range []decision{
		{"a running voter", "a b c", minQuorum(3), "-3"},
		{"one of two", "a b", nil, "-2"},
		{"a dead voter", "a b c:dead", nil, "-3"},
		{"a learner", "a b:learner", nil, "-2"},
		{"the only voter", "a", nil, "hint: only voter"},
		{"it carries the quorum", "a b:silent c", nil, "hint: only 1 of the other 2"},
		{"a new leader does not know yet", "a b:unheard c", nil, "hint: only 1 of the other 2"},
	} {
		d.check(t, func(c *Cluster) ([]Change, error) {
			change, err := c.Removal(uint64(len(c.Servers)))
			return []Change{change}, err
		})
	}
}

func TestSuccessor(t *testing.T) {
	t.Parallel()
	c := cluster(t, "a b:behind c d:silent e:learner")
	for id, want := range map[uint64]string{0: "c", 1: "a", 2: "b", 4: "", 5: "", 6: ""} {
		if got, err := c.Successor(id); got.Name != want || (err != nil) != (want == "") {
			t.Errorf("Successor(%d) = %q, %v; want %q", id, got.Name, err, want)
		}
	}
	if got, err := cluster(t, "a b:learner").Successor(0); err == nil {
		t.Errorf("the only voter hands over to %q", got.Name)
	}
}

func TestHealth(t *testing.T) {
	t.Parallel()
	for servers, want := range map[string]string{
		"a": "true 0", "a b c": "true 1", "a b c d": "true 1", "a b c d e": "true 2", "a b c:slow": "false 0",
		"a b c:unheard": "false 0", "a b c d:learner,behind": "false 1", "a b:dead c:dead": "false 0",
	} {
		c := cluster(t, servers)
		if got := fmt.Sprint(c.Healthy(), c.FailureTolerance()); got != want {
			t.Errorf("%s: healthy and failure tolerance are %s, want %s", servers, got, want)
		}
	}
}

// TestInvariants applies the automatic decisions to random clusters and checks the package's
// invariants after every single change.
func TestInvariants(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	applied := 0
	for range 20_000 {
		words := "leader"
		for range random.IntN(8) {
			words += " " + pick("a", "b", "c", "d", "e") + ":" + pick("", "", "learner") + "," + pick("", "", "", "slow", "unheard", "silent", "dead", "gone") + "," + pick("", "", "", "left")
		}
		c := cluster(t, words)
		c.Expect, c.Config.MinQuorum, c.Config.CleanupDeadServers = random.IntN(6), random.Uint64N(6), random.IntN(4) > 0
		var changes []Change
		if s := c.Servers[random.IntN(len(c.Servers))]; !s.Voter {
			changes, _ = c.Promotion(s.ID) // a refusal has no changes
		} else if change, ok := c.Cleanup(); ok {
			changes = []Change{change}
		}
		for _, change := range changes {
			applied++
			s := change.Server
			i := slices.IndexFunc(c.Servers, func(x Server) bool { return x.ID == s.ID })
			if change.Promote {
				c.Servers[i].Voter = true
			} else {
				c.Servers = slices.Delete(c.Servers, i, i+1)
			}
			switch {
			case c.countVoters(c.responsive) <= c.voters()/2:
				t.Fatalf("%s: %s costs the quorum", words, describe(change))
			case change.Promote:
			case s.Silent <= time.Second || !s.Left && s.Silent <= 10*time.Second:
				t.Fatalf("%s: %s removes a server that may be running", words, describe(change))
			case s.Voter && !s.Left && uint64(c.voters()) < c.Config.MinQuorum:
				t.Fatalf("%s: %s goes below min_quorum %d", words, describe(change), c.Config.MinQuorum)
			}
		}
	}
	if applied < 1000 {
		t.Errorf("only %d changes were checked", applied)
	}
}
