package lifecycle

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/providertest"
	"holdfast.dev/holdfast/internal/testutil/record"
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

// providerOf returns the key provider of a seed. If the program of that provider is missing, it
// returns a provider that needs no program.
func providerOf(seed uint64) string {
	names := []string{"kms", "holdfast", "transit", "tpm"}
	name := names[seed%4]
	if program := map[string]string{"transit": "vault", "tpm": "swtpm"}[name]; program != "" {
		if _, err := exec.LookPath(cmp.Or(os.Getenv(strings.ToUpper(program)), program)); err != nil {
			name = names[seed%2]
		}
	}
	return cmp.Or(os.Getenv("LIFECYCLE_PROVIDER"), name)
}

func startProvider(t *testing.T, name string) keyProvider {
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
	default:
		t.Fatalf("PROVIDER=%s: write kms, holdfast, transit or tpm", name)
	}
	return keyProvider{location: p.Location(), stop: p.Stop, start: p.Start}
}

// runPlan executes a plan in a temporary directory.
func runPlan(t *testing.T, s settings, p plan) (o outcome) {
	t.Run(fmt.Sprint("seed-", p.seed), func(t *testing.T) {
		w := newWorld(t, s, p)
		o.plan = p
		if slices.ContainsFunc(p.moves, func(m move) bool { return m.step.name == "move-to-provider" }) {
			o.provider = providerOf(p.seed)
			w.provider = startProvider(t, o.provider) // skips the seed if the program of PROVIDER is missing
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

// runPlans executes plans in parallel until all are done or report returns false.
func runPlans(t *testing.T, s settings, plans []plan, report func(outcome) (proceed bool)) {
	var mu sync.Mutex
	next := func() (p plan, ok bool) {
		mu.Lock()
		defer mu.Unlock()
		if ok = len(plans) > 0; ok {
			p, plans = plans[0], plans[1:]
		}
		return p, ok
	}
	var workers sync.WaitGroup
	for range number(t, "LIFECYCLE_PROCS", 2) * seedsPerProcessor {
		workers.Go(func() {
			for p, ok := next(); ok; p, ok = next() {
				o := runPlan(t, s, p)
				mu.Lock()
				if !report(o) {
					plans = nil
				}
				mu.Unlock()
			}
		})
	}
	workers.Wait()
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
		t.Logf("seed %d was NOT RUN: %s", o.seed, o.plan)
		return
	}
	if o.failure == "" {
		t.Logf("seed %d passed in %s: %s", o.seed, o.took, o.plan)
		return
	}
	t.Errorf("%s: %s\nplan: %s\n%s", o.where(), o.failure, o.plan, o.details)
	fmt.Printf("----- script that reproduces seed %d\n%s----- end of the script\n", o.seed, o.script)
	if dir := os.Getenv("LIFECYCLE_OUT"); dir != "" {
		file := filepath.Join(dir, fmt.Sprintf("%s-seed-%d", o.mode.name, o.seed))
		if err := errors.Join(os.WriteFile(file+".sh", []byte(o.script), 0o700), os.WriteFile(file+".log", o.logs, 0o600)); err != nil {
			t.Error(err)
		}
		t.Logf("the script is also in %s.sh, and all logs are in %[1]s.log", file)
	}
}

// TestSeeds is `make test-lifecycle`.
func TestSeeds(t *testing.T) {
	if os.Getenv("LIFECYCLE_MODE")+os.Getenv("LIFECYCLE_SEEDS") == "" {
		t.Skip("`make test-lifecycle` runs it")
	}
	name := cmp.Or(os.Getenv("LIFECYCLE_MODE"), serverMode.name)
	i := slices.IndexFunc(modes, func(m *mode) bool { return m.name == name })
	if i < 0 {
		t.Fatalf("MODE=%s: write server, etcd or consul", name)
	}
	m := modes[i]
	first := number(t, "LIFECYCLE_FIRST", 1)
	plans := m.plansOf(first, number(t, "LIFECYCLE_SEEDS", m.roundSeeds-(first-1)%m.roundSeeds))
	if text := os.Getenv("LIFECYCLE_PLAN"); text != "" {
		p, err := m.parsePlan(plans[0].seed, text)
		if err != nil {
			t.Fatal(err)
		}
		plans = []plan{p}
	}
	s := settingsFor(t, clustertest.Binary(t), plans)
	began, limit := time.Now(), time.Duration(number(t, "LIFECYCLE_MINUTES", 0))*time.Minute
	missing := m.possiblePairs()
	possible, seeds, failed, moves, quorumLosses := len(missing), 0, 0, 0, 0
	notRun := map[string]int{} // seeds, by provider
	runPlans(t, s, plans, func(o outcome) bool {
		if judge(t, o); !o.finished {
			notRun[o.provider]++
			return true
		}
		seeds, moves, quorumLosses = seeds+1, moves+o.passed, quorumLosses+o.quorumLosses
		if o.failure != "" {
			failed++
		}
		for _, p := range pairsOf(o.moves[:o.passed]) {
			delete(missing, p)
		}
		return limit == 0 || time.Since(began) < limit
	})
	t.Logf("%d of %d seeds from %d on, %d failed, %d steps in %s", seeds, len(plans), first, failed, moves, time.Since(began).Round(time.Second))
	if quorumLosses > 0 && failed == 0 {
		record.Figure(t, "lost-quorum", "The surviving member continued with its data after all %d losses of quorum in %d sequences of operations.", quorumLosses, seeds)
	}
	t.Logf("pairs of steps covered: %d of %d possible%s", possible-len(missing), possible, m.describe(missing))
	for provider, n := range notRun {
		t.Logf("NOT RUN: %d seeds, because the key provider %s is not available", n, provider)
	}
	if seeds == 0 {
		t.Error("no seed has run")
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
