package lifecycle

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
)

const longestRoute = 5 // from the start to any pair

// mode is a kind of deployment, with what its operators do.
type mode struct {
	name    string
	steps   []*step
	mishaps []*mishap
	starts  []situation // in which a seed can begin; the first needs no words in a plan

	// roundSeeds consecutive seeds, from seed 1 on, form a round. Each round covers every possible
	// pair of steps. TestRoundsCoverAllPairs fails when new steps need more seeds.
	roundSeeds uint64
	// lateSeeds has, for each group of late steps, the position in a round of the first seed that can
	// have those steps. A new group of steps does not change the plans of the seeds before it.
	lateSeeds  []uint64
	planLength int
	spared     func(situation, *step) bool // the step gets no mishap, because it tests another binary

	prelude string                  // shell functions of this mode
	begin   func(*world, situation) // starts the first cluster
	check   func(*world)            // tests the invariants after a step
	adopted func(*world)            // a new history has begun; can be nil
	halfway func(*world)            // tests the invariants that a half-done command could break
}

var modes = []*mode{serverMode, etcdMode, consulMode, listedMode}

// move is a step with its mishap, if it has one.
type move struct {
	step   *step
	mishap *mishap
}

func (m move) String() string {
	if m.mishap == nil {
		return m.step.name
	}
	return m.step.name + "(" + m.mishap.name + ")"
}

// plan is what one seed does.
type plan struct {
	mode  *mode
	seed  uint64
	start situation
	moves []move
}

// prefix returns the words that name the start of a plan.
func (m *mode) prefix(start situation) (words []string) {
	if start.members != m.starts[0].members {
		words = append(words, fmt.Sprintf("%d:", start.members))
	}
	if start.released {
		words = append(words, "released:")
	}
	if start.etcd {
		words = append(words, "etcd:")
	}
	return words
}

func (p plan) String() string {
	words := p.mode.prefix(p.start)
	for _, m := range p.moves {
		words = append(words, m.String())
	}
	return strings.Join(words, " ")
}

// parsePlan reads what String prints, so that a developer can shorten a plan that fails.
func (m *mode) parsePlan(seed uint64, text string) (plan, error) {
	end := strings.LastIndex(text, ":") + 1
	prefix, text := strings.Fields(text[:end]), text[end:]
	i := slices.IndexFunc(m.starts, func(s situation) bool { return slices.Equal(m.prefix(s), prefix) })
	if i < 0 {
		return plan{}, fmt.Errorf("no plan of the mode %s begins with %q", m.name, strings.Join(prefix, " "))
	}
	p := plan{mode: m, seed: seed, start: m.starts[i]}
	s := p.start
	for word := range strings.FieldsSeq(text) {
		name, trouble, _ := strings.Cut(strings.TrimSuffix(word, ")"), "(")
		allowed := m.allowed(s)
		i := slices.IndexFunc(allowed, func(t *step) bool { return t.name == name })
		if i < 0 {
			return p, fmt.Errorf("%q is no step that is possible after %q", name, p)
		}
		next := move{step: allowed[i]}
		if trouble != "" {
			j := slices.IndexFunc(m.mishaps, func(k *mishap) bool { return k.name == trouble && k.fits(s, next.step) })
			if j < 0 {
				return p, fmt.Errorf("%q is no mishap that %s can have after %q", trouble, name, p)
			}
			next.mishap = m.mishaps[j]
		}
		p.moves, s = append(p.moves, next), next.step.after(s)
	}
	return p, nil
}

// pair names two steps, of which the second directly follows the first.
type pair [2]string

// pairsOf returns the pairs in a sequence.
func pairsOf(moves []move) (pairs []pair) {
	for i := 1; i < len(moves); i++ {
		pairs = append(pairs, pair{moves[i-1].step.name, moves[i].step.name})
	}
	return pairs
}

// possiblePairs returns for each possible pair the number of reachable situations that allow it.
func (m *mode) possiblePairs() map[pair]int {
	pairs := map[pair]int{}
	seen := map[situation]bool{}
	for queue := slices.Clone(m.starts); len(queue) > 0; queue = queue[1:] {
		for _, first := range m.allowed(queue[0]) {
			next := first.after(queue[0])
			for _, second := range m.allowed(next) {
				pairs[pair{first.name, second.name}]++
			}
			if !seen[next] {
				seen[next] = true
				queue = append(queue, next)
			}
		}
	}
	return pairs
}

// planner makes the plans of one round.
type planner struct {
	*mode
	random  *rand.Rand
	missing map[pair]int
	tried   map[move]int
}

// round returns the plans of a round. They depend on nothing but its number.
func (m *mode) round(number uint64) (plans []plan) {
	p := planner{random: rand.New(rand.NewPCG(number, 0)), tried: map[move]int{}}
	for i := range m.roundSeeds {
		if group := slices.Index(m.lateSeeds, i+1) + 1; i == 0 || group > 0 {
			known := *m
			known.steps = slices.DeleteFunc(slices.Clone(m.steps), func(s *step) bool { return s.late > group })
			known.mishaps = slices.DeleteFunc(slices.Clone(m.mishaps), func(k *mishap) bool { return k.late > group })
			p.mode, p.missing = &known, known.possiblePairs()
			for _, earlier := range plans {
				for _, covered := range pairsOf(earlier.moves) {
					delete(p.missing, covered)
				}
			}
		}
		// A seed can upgrade only once, so the pairs with that step need many seeds.
		start := m.starts[i%uint64(len(m.starts))]
		plans = append(plans, plan{m, number*m.roundSeeds + i + 1, start, p.moves(start)})
	}
	return plans
}

// moves returns one sequence.
func (p *planner) moves(s situation) (moves []move) {
	var last *step
	for route := p.opening(); len(moves) < p.planLength; route = route[1:] {
		if len(route) == 0 {
			route = p.route(s, last, p.planLength-len(moves))
		}
		next := route[0]
		if last != nil {
			delete(p.missing, pair{last.name, next.name})
		}
		moves = append(moves, move{next, p.mishap(s, next)})
		s, last = next.after(s), next
	}
	return moves
}

// opening returns the first steps. Most seeds get a schedule and many a standby, because the
// invariants have most to say about those.
func (p *planner) opening() (route []*step) {
	for _, s := range p.steps {
		if p.random.Float64() < s.opens {
			route = append(route, s)
		}
	}
	p.random.Shuffle(len(route), func(i, j int) { route[i], route[j] = route[j], route[i] })
	return route
}

// route returns a shortest sequence of at most limit steps that ends with a missing pair, or one
// random step if there is no such sequence. On a legacy binary, pairs that need an upgrade
// come first, once a few steps have created something to upgrade.
func (p *planner) route(s situation, last *step, limit int) []*step {
	if s.legacy() && limit <= p.planLength-p.planLength/4 {
		upgrades := func(before, after situation) bool { return before.legacy() && !after.legacy() }
		if route := p.search(s, last, limit-1, upgrades); route != nil {
			return route
		}
	}
	if route := p.search(s, last, limit, func(_, _ situation) bool { return true }); route != nil {
		return route
	}
	allowed := p.allowed(s)
	return []*step{allowed[p.random.IntN(len(allowed))]}
}

// search looks breadth first for a missing pair whose second step is wanted. Of the pairs that the
// same route leads to, it takes the one that the fewest situations allow.
func (p *planner) search(s situation, last *step, limit int, wanted func(before, after situation) bool) (best []*step) {
	type position struct {
		situation
		last *step
	}
	if limit = min(limit, longestRoute); len(p.missing) == 0 {
		return nil
	}
	routes := map[position][]*step{{s, last}: nil}
	for queue := []position{{s, last}}; best == nil && len(queue) > 0 && len(routes[queue[0]]) < limit; queue = queue[1:] {
		from, fewest := queue[0], math.MaxInt
		allowed := p.allowed(from.situation)
		for _, i := range p.random.Perm(len(allowed)) {
			to := position{allowed[i].after(from.situation), allowed[i]}
			route := func() []*step { return append(slices.Clone(routes[from]), to.last) }
			if from.last != nil && wanted(from.situation, to.situation) {
				if n := p.missing[pair{from.last.name, to.last.name}]; n > 0 && n < fewest {
					best, fewest = route(), n
				}
			}
			if _, seen := routes[to]; !seen {
				routes[to] = route()
				queue = append(queue, to)
			}
		}
	}
	return best
}

// mishap returns for every second step the mishap that the step has had least often in this round.
func (p *planner) mishap(s situation, next *step) (rarest *mishap) {
	if p.spared(s, next) || p.random.IntN(2) == 0 {
		return nil
	}
	for _, i := range p.random.Perm(len(p.mishaps)) {
		m := p.mishaps[i]
		if m.fits(s, next) && (rarest == nil || p.tried[move{next, m}] < p.tried[move{next, rarest}]) {
			rarest = m
		}
	}
	p.tried[move{next, rarest}]++
	return rarest
}
