package lifecycle

import (
	"errors"
	"fmt"
	"iter"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/providertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// seedsPerProcessor seeds share a processor, because a seed mostly waits.
const seedsPerProcessor = 3

// outcome is the result of one seed.
type outcome struct {
	plan
	passed  int // moves
	took    time.Duration
	failure violation
	details string // output of the last commands, and logs
	script  string
	logs    []byte // of all processes

	quorumLosses int

	provider string // the key provider, if the plan needs one
	finished bool   // the plan has run until its end or until a violation
}

// where names the step that failed.
func (o outcome) where() string {
	return fmt.Sprintf("seed %d, step %d, %s", o.seed, o.passed+1, o.moves[o.passed])
}

var providerNames = []string{"kms", "holdfast", "transit", "tpm"}

// providerOf returns the key provider of a seed.
func providerOf(seed uint64) string { return providerNames[seed%uint64(len(providerNames))] }

func startProvider(t *testing.T, name string) keyProvider {
	if program, ok := map[string]string{"transit": "vault", "tpm": "swtpm"}[name]; ok {
		_, err := exec.LookPath(program)
		testkit.Check(t, err)
	}

	var p interface {
		Location() string
		Stop()
		Start()
	}
	switch name {
	case "holdfast":
		return keyProvider{}
	case "kms":
		p = providertest.StartKMS(t)
	case "transit":
		p = providertest.StartVault(t)
	case "tpm":
		p = providertest.StartTPM(t)
	}
	return keyProvider{location: p.Location(), stop: p.Stop, start: p.Start}
}

// runPlan executes a plan in a temporary directory. A laboratory binary gets the bug plant.
func runPlan(t *testing.T, binary, plant string, p plan) (o outcome) {
	o.plan = p
	t.Run(fmt.Sprint("seed-", p.seed), func(t *testing.T) {
		s := settingsFor(t, binary, p)
		s.plant = plant
		w := newWorld(t, s, p)
		if p.has("move-to-provider") {
			o.provider = providerOf(p.seed)
			w.provider = startProvider(t, o.provider)
		}

		began := time.Now()
		o.passed, o.failure = w.execute(p)
		o.quorumLosses = w.quorumLosses
		o.took, o.finished = time.Since(began).Round(time.Second), true
		if o.failure != "" {
			o.details = strings.Join(w.outputs[max(0, len(w.outputs)-8):], "\n")
			for _, h := range slices.Concat(w.members, w.standbys, w.former.members, w.discovery.agents) {
				o.details += fmt.Sprintf("\n--- log of %s\n%s", h, h.log())
			}
			for _, h := range w.hosts {
				_ = h.archiveLog() // the report does without it
				text, _ := os.ReadFile(filepath.Join(h.dir, "logs"))
				o.logs = append(o.logs, text...)
			}
			o.script = w.reproduction(o.where(), s.private)
		}
	})
	return o
}

// has reports whether the plan has a step.
func (p plan) has(name string) bool {
	return slices.ContainsFunc(p.moves, func(m move) bool { return m.step.name == name })
}

// runPlans executes plans in parallel, and passes one outcome at a time to report. It begins no
// further plan after one that could not start, because the others would lack the same program.
func runPlans(t *testing.T, plans iter.Seq[plan], report func(outcome)) {
	binary := clustertest.Binary(t)
	next, stop := iter.Pull(plans)
	defer stop()

	var mu sync.Mutex
	take := func() (plan, bool) {
		mu.Lock()
		defer mu.Unlock()
		return next()
	}
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) * seedsPerProcessor {
		workers.Go(func() {
			for p, ok := take(); ok; p, ok = take() {
				o := runPlan(t, binary, os.Getenv(plantVariable), p)
				mu.Lock()
				report(o)
				if !o.finished {
					stop()
				}
				mu.Unlock()
			}
		})
	}
	workers.Wait()
}

// generated returns the plans of the sample's seeds: one round, or as many as a search has time for.
func (m *mode) generated(yield func(plan) bool) {
	var round []plan
	for seed := range sample.Seeds(int(m.roundSeeds)) {
		if seed == 0 {
			continue // The first round begins with seed 1.
		}
		position := (seed - 1) % m.roundSeeds
		if round == nil || position == 0 {
			round = m.round((seed - 1) / m.roundSeeds)
		}
		if !yield(round[position]) {
			return
		}
	}
}

// plansOf returns the plans of consecutive seeds.
func (m *mode) plansOf(first, count uint64) (plans []plan) {
	for n := (first - 1) / m.roundSeeds; n*m.roundSeeds < first-1+count; n++ {
		plans = append(plans, m.round(n)...)
	}
	return plans[(first-1)%m.roundSeeds:][:count]
}

// judge fails the test if a seed failed, and prints and saves the script that reproduces it.
func judge(t *testing.T, o outcome) {
	if o.provider != "" {
		t.Logf("seed %d has the key provider %s", o.seed, o.provider)
	}
	if !o.finished {
		t.Errorf("seed %d could not start: %s", o.seed, o.plan)
		return
	}
	if o.failure == "" {
		t.Logf("seed %d passed in %s: %s", o.seed, o.took, o.plan)
		return
	}
	t.Errorf("%s: %s\nplan: %s\n%s", o.where(), o.failure, o.plan, o.details)
	fmt.Printf("----- script that reproduces seed %d\n%s----- end of the script\n", o.seed, o.script)

	dir := filepath.Join(clustertest.Root(t), "bin")
	file := filepath.Join(dir, fmt.Sprintf("%s-seed-%d", o.mode.name, o.seed))
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(file+".sh", []byte(o.script), 0o700), os.WriteFile(file+".log", o.logs, 0o600)); err != nil {
		t.Error(err)
	}
	t.Logf("the script is also in %s.sh, and all logs are in %[1]s.log", file)
}

// rerun returns the command that repeats a plan up to its failed step. The command contains the plan,
// so that it stays valid when the planner changes.
func (o outcome) rerun(test string) string {
	p := o.plan
	p.moves = p.moves[:o.passed+1]
	variables := fmt.Sprintf("%s=%d LIFECYCLE_PLAN='%s'", sample.SeedVariable, p.seed, p)
	if p.start.released && releasedCommit() != lastRelease {
		variables += " LIFECYCLE_RELEASE=" + releasedCommit()
	}
	return fmt.Sprintf("%s go -C test test -count=1 -v -timeout 0 -run '^%s$' ./lifecycle", variables, test)
}

func TestServer(t *testing.T) { testMode(t, serverMode) }

func TestEtcd(t *testing.T) { testMode(t, etcdMode) }

func TestConsul(t *testing.T) { testMode(t, consulMode) }

func TestListed(t *testing.T) { testMode(t, listedMode) }

// selectPlans returns the plans that the environment asks for, and whether the planner makes them.
func selectPlans(t *testing.T, m *mode) (plans iter.Seq[plan], generated bool) {
	switch text := os.Getenv("LIFECYCLE_PLAN"); {
	case text != "":
		return slices.Values(parsePlans(t, m, fixedPlan{uint64(sample.Seed()), text})), false
	case sample.Full() || sample.Duration() > 0:
		return m.generated, true
	case testing.Short():
		return slices.Values(shortPlans(t, m)), false
	}
	return slices.Values(parsePlans(t, m, gatePlans[m]...)), false
}

// testMode runs the selected plans of a mode, and reports what they have covered.
func testMode(t *testing.T, m *mode) {
	t.Parallel()
	plans, generated := selectPlans(t, m)
	missing := m.possiblePairs()
	possible := len(missing)

	began := time.Now()
	var seeds, failed, moves, quorumLosses int
	runPlans(t, plans, func(o outcome) {
		judge(t, o)
		if !o.finished {
			return
		}
		if o.failure != "" {
			failed++
			t.Logf("rerun: %s", o.rerun(t.Name()))
		}
		seeds++
		moves += o.passed
		quorumLosses += o.quorumLosses
		for _, p := range pairsOf(o.moves[:o.passed]) {
			delete(missing, p)
		}
	})

	t.Logf("%d seeds, %d failed, %d steps in %s", seeds, failed, moves, time.Since(began).Round(time.Second))
	t.Logf("pairs of steps covered: %d of %d possible", possible-len(missing), possible)
	if generated && sample.Duration() == 0 {
		t.Log(m.describe(missing))
	}
	if quorumLosses > 0 && failed == 0 {
		record.Figure(t, "lost-quorum", "The surviving member continued with its data after all %d losses of quorum in %d sequences of operations.", quorumLosses, seeds)
	}
}

// describe lists missing pairs, with one line for each first step.
func (m *mode) describe(missing map[pair]int) (text string) {
	for _, first := range m.steps {
		var seconds []string
		for _, second := range m.steps {
			if missing[pair{first.name, second.name}] > 0 {
				seconds = append(seconds, second.name)
			}
		}
		if seconds != nil {
			text += fmt.Sprintf("\nmissing after %s: %s", first.name, strings.Join(seconds, " "))
		}
	}
	return text
}
