package membership

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
)

const maxMembers = 5

// sequences calls visit with every sequence of n numbers below limit.
func sequences(n, limit int, visit func([]int)) {
	s := make([]int, n)
	for {
		visit(s)
		i := 0
		for ; i < n && s[i] == limit-1; i++ {
			s[i] = 0
		}
		if i == n {
			return
		}
		s[i]++
	}
}

// surveys calls visit with every list of answers in a cluster of up to maxMembers, and with the
// same answers in a canonical order.
func surveys(visit func(answers, sorted []Answer)) {
	kinds := []Answer{{Fact: Empty, Expect: 1}, {Fact: Empty, Expect: 3}, {Fact: Empty, Expect: 5}}
	for f := Silent; f <= Conflicts; f++ {
		kinds = append(kinds, Answer{Peer: fmt.Sprint(f), Fact: f})
	}
	pick := func(s []int) (answers []Answer) {
		for _, i := range s {
			answers = append(answers, kinds[i])
		}
		return answers
	}
	for peers := range maxMembers {
		sequences(peers, len(kinds), func(s []int) { visit(pick(s), pick(slices.Sorted(slices.Values(s)))) })
	}
}

// starts calls visit with every disk and configuration.
func starts(visit func(Disk, Config)) {
	sequences(7, 2, func(s []int) {
		for expect := range maxMembers + 1 {
			visit(Disk{Member: s[0] > 0, Seen: s[1] > 0, Known: s[2] > 0, Reserved: s[3] > 0}, Config{Join: s[4] > 0, Force: s[5] > 0, Static: s[6] > 0, Expect: expect})
		}
	})
}

// outcome is one input of Decide, and its result.
type outcome struct {
	Disk
	Config
	answers []Answer
	Decision
}

func (o *outcome) count(facts ...Fact) (n int) {
	for _, a := range o.answers {
		if slices.Contains(facts, a.Fact) {
			n++
		}
	}
	return n
}

func (o *outcome) all(facts ...Fact) bool    { return o.count(facts...) == len(o.answers) }
func (o *outcome) is(actions ...Action) bool { return slices.Contains(actions, o.Action) }

func TestInvariants(t *testing.T) {
	t.Parallel()
	invariants := []struct {
		name string
		test func(o *outcome) (applies, holds bool)
	}{
		{"an existing member never creates or joins a cluster", func(o *outcome) (bool, bool) {
			return o.Member, !o.is(Bootstrap, Join)
		}},
		{"an ordinary restart does not depend on the peers", func(o *outcome) (bool, bool) {
			return o.Member && !o.Join && !o.Force, o.is(Start)
		}},
		{"an empty disk is never started or forced", func(o *outcome) (bool, bool) {
			return !o.Member, !o.is(Start, Force)
		}},
		{"an empty disk never resumes a known identity", func(o *outcome) (bool, bool) {
			return !o.Member && (o.Known && !o.all(Denies) || o.count(Readmits, Conflicts) > 0), o.is(Wait, Refuse, Replace)
		}},
		{"only the cluster can replace an identity", func(o *outcome) (bool, bool) {
			return o.is(Replace), o.count(Readmits) > 0
		}},
		{"a recovery needs a request, and no peer with data", func(o *outcome) (bool, bool) {
			return o.is(Force), o.Force && o.all(Silent, Empty, Witness)
		}},
		{"the last survivor can always recover", func(o *outcome) (bool, bool) {
			return o.Member && o.Force && o.all(Silent, Empty, Witness), o.is(Force)
		}},
		{"silence never justifies a new cluster unless the policy says so", func(o *outcome) (bool, bool) {
			return o.count(Silent) > 0 && !o.Static && !o.Force, !o.is(Bootstrap, Force)
		}},
		{"empty members never outvote a survivor or a witness", func(o *outcome) (bool, bool) {
			return !o.Static && !o.all(Empty, Silent), !o.is(Bootstrap)
		}},
		{"a member that awaits a cluster or data never bootstraps", func(o *outcome) (bool, bool) {
			return o.Join || o.Seen || o.Reserved || o.count(Expects) > 0, !o.is(Bootstrap)
		}},
		{"a member joins only a cluster that is configured or can take it", func(o *outcome) (bool, bool) {
			return o.is(Join), o.Join || o.count(HasLeader, Expects) > 0
		}},
		{"the members of a static cluster start in any order", func(o *outcome) (bool, bool) {
			return o.Disk == Disk{} && o.Static && !o.Join && o.all(Silent, Empty, Running, HasLeader, Denies), o.is(Bootstrap)
		}},
		{"a decision cites only an answer that was given", func(o *outcome) (bool, bool) {
			return o.Reason >= Silent, slices.Contains(o.answers, Answer{Peer: o.Peer, Fact: o.Reason})
		}},
	}
	applied := make([]bool, len(invariants))
	surveys(func(answers, sorted []Answer) {
		if !slices.Equal(answers, sorted) {
			return // covered by TestOrderOfAnswersIsIrrelevant
		}
		o := new(outcome)
		starts(func(disk Disk, c Config) {
			*o = outcome{disk, c, answers, Decide(disk, c, answers)}
			for i, invariant := range invariants {
				applies, holds := invariant.test(o)
				if applies && !holds {
					t.Fatalf("got %+v, but %s", *o, invariant.name)
				}
				applied[i] = applied[i] || applies
			}
		})
	})
	if i := slices.Index(applied, false); i >= 0 {
		t.Errorf("no input tests that %s", invariants[i].name)
	}
}

func TestOrderOfAnswersIsIrrelevant(t *testing.T) {
	t.Parallel()
	surveys(func(answers, sorted []Answer) {
		starts(func(disk Disk, c Config) {
			if c.Expect%3 != 0 {
				return // one set and one unset size are enough, because the sizes of the peers vary
			}
			if got, want := Decide(disk, c, answers), Decide(disk, c, sorted); got != want {
				t.Fatalf("%+v, %+v, %+v: got %+v, but %+v in another order", disk, c, answers, got, want)
			}
		})
	})
}

func TestBootstrapNeedsAgreedSize(t *testing.T) {
	t.Parallel()
	for n := 1; n <= maxMembers; n++ {
		sequences(n, maxMembers+1, func(sizes []int) {
			var answers []Answer
			for _, size := range sizes[1:] {
				answers = append(answers, Answer{Fact: Empty, Expect: size})
			}
			want := slices.Contains(sizes, 1)
			for size := 2; size <= n; size++ {
				want = want || slices.Contains(sizes, size) && !slices.ContainsFunc(sizes, func(s int) bool { return s != 0 && s != size })
			}
			if d := Decide(Disk{}, Config{Expect: sizes[0]}, answers); (d.Action == Bootstrap) != want {
				t.Fatalf("sizes %v: got %+v, want bootstrap = %t", sizes, d, want)
			}
		})
	}
}

// TestNeverTwoClusters lets each empty host decide in every state in which a cluster exists, and
// with every view of the other hosts. The modes make the bootstrap itself atomic.
func TestNeverTwoClusters(t *testing.T) {
	t.Parallel()
	const reachable, unreachable, undiscovered = 0, 1, 2
	states := []Fact{Empty, Witness, Running, HasLeader}
	for hosts := 2; hosts <= maxMembers; hosts++ {
		sequences(hosts-1, len(states), func(peers []int) {
			sequences(hosts-1, 3, func(view []int) {
				var answers []Answer
				used := 0 // hosts that belong or belonged to the first cluster
				for i, p := range peers {
					if states[p] != Empty {
						used++
					}
					switch view[i] {
					case reachable:
						answers = append(answers, Answer{Fact: states[p]})
					case unreachable:
						answers = append(answers, Answer{Fact: Silent})
					}
				}
				for expect := 1; expect <= hosts; expect++ {
					// With a complete list of hosts, one survivor is enough. With discovery, both
					// clusters would need a majority of the hosts.
					protected := used > 0 && !slices.Contains(view, undiscovered) || 2*expect > hosts && used >= expect
					if protected && Decide(Disk{}, Config{Expect: expect}, answers).Action == Bootstrap {
						t.Fatalf("peers %v, view %v, size %d: a second cluster was bootstrapped", peers, view, expect)
					}
				}
			})
		})
	}
}

func TestSurveyAsksAllPeersAtOnce(t *testing.T) {
	t.Parallel()
	var asked sync.WaitGroup
	asked.Add(3)
	down := errors.New("down")
	responses, failures := Survey([]int{1, 2, 3}, func(peer int) (int, error) {
		asked.Done()
		asked.Wait()
		return 10 * peer, map[int]error{2: down}[peer]
	})
	if got, want := fmt.Sprint(responses, failures), "map[1:10 3:30] map[2:down]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestRestrictionsOfForce(t *testing.T) {
	t.Parallel()
	sequences(3, 2, func(s []int) {
		c := Config{Force: true, Spent: s[0] > 0, Declared: s[1] > 0, Revoked: s[2] > 0}
		for peers := range maxMembers {
			sequences(peers, int(Unlisted)+1, func(facts []int) {
				o := outcome{Config: c}
				for _, f := range facts {
					o.answers = append(o.answers, Answer{Fact: Fact(f)})
				}
				want := !c.Spent && o.all(Silent, Empty, Witness, Unlisted)
				if c.Declared {
					want = !c.Spent && !c.Revoked && o.all(Empty, Witness)
				}
				if got := Decide(Disk{Member: true}, c, o.answers); (got.Action == Force) != want || (got.Action == Start) != c.Spent {
					t.Fatalf("Decide(%+v, %v) = %+v, want a recovery: %t, and a normal start: %t", c, facts, got, want, c.Spent)
				}
			})
		}
	})
}
