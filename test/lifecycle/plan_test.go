package lifecycle

import (
	"crypto/sha256"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestRoundsCoverAllPairs(t *testing.T) {
	t.Parallel()
	for _, m := range modes {
		for number := range uint64(2) {
			checkRound(t, m, number)
		}
	}
}

func checkRound(t *testing.T, m *mode, number uint64) {
	missing := m.possiblePairs()
	possible, happened := len(missing), map[*mishap]bool{}
	var last uint64
	for _, p := range m.round(number) {
		s := p.start
		for _, next := range p.moves {
			if !slices.Contains(m.allowed(s), next.step) {
				t.Fatalf("%s, seed %d: %s is not possible in %+v", m.name, p.seed, next, s)
			}
			s, happened[next.mishap] = next.step.after(s), true
		}
		for _, pair := range pairsOf(p.moves) {
			if missing[pair] > 0 {
				delete(missing, pair)
				last = p.seed
			}
		}
	}
	if len(missing) > 0 {
		t.Errorf("%s: round %d lacks %d pairs; raise roundSeeds%s", m.name, number, len(missing), m.describe(missing))
	}
	for _, k := range m.mishaps {
		if !happened[k] {
			t.Errorf("%s: round %d lacks the mishap %s", m.name, number, k.name)
		}
	}
	t.Logf("%s: seeds %d to %d cover all %d possible pairs of %d steps", m.name, number*m.roundSeeds+1, last, possible, len(m.steps))
}

func TestPlanDependsOnlyOnSeed(t *testing.T) {
	t.Parallel()
	for _, m := range modes {
		for i, p := range m.plansOf(m.roundSeeds, 2) {
			seed := m.roundSeeds + uint64(i)
			if alone := m.plansOf(seed, 1)[0]; p.seed != seed || !reflect.DeepEqual(p, alone) {
				t.Errorf("%s: seed %d is %s in a range, but %s alone", m.name, p.seed, p, alone)
			}
		}
		for _, p := range m.round(0) {
			if parsed, err := m.parsePlan(p.seed, p.String()); err != nil || !reflect.DeepEqual(p, parsed) {
				t.Errorf("%s: %q is read as %q: %v", m.name, p, parsed, err)
			}
		}
	}
}

// establishedPlans returns four rounds of the server mode with only the first group of late steps.
func establishedPlans() []plan {
	m := *serverMode
	m.roundSeeds = m.lateSeeds[1] - 1
	return m.plansOf(1, 4*m.roundSeeds)
}

// CI and the planted bugs rely on what the established seeds of the server mode do.
func TestServerPlansStay(t *testing.T) {
	t.Parallel()
	digest := sha256.New()
	for _, p := range establishedPlans() {
		fmt.Fprintln(digest, p)
	}
	if got, want := fmt.Sprintf("%x", digest.Sum(nil)[:8]), "f43b71b670b52b1f"; got != want {
		t.Errorf("the plans have the digest %s instead of %s; if that is intended, run TestPlanted with HOLDFAST_FULL=1 and update it", got, want)
	}
}

func TestStepsListKnownMishaps(t *testing.T) {
	t.Parallel()
	for _, m := range modes {
		for _, s := range m.steps {
			for name := range strings.FieldsSeq(s.mishaps) {
				if !slices.ContainsFunc(m.mishaps, func(k *mishap) bool { return k.name == name }) {
					t.Errorf("%s: %s lists the unknown mishap %s", m.name, s.name, name)
				}
			}
		}
	}
}
