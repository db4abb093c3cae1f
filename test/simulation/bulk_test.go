package simulation

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// verdict is the result of one seed, which a child process prints on a separate line.
type verdict struct {
	Seed       uint64
	Begun      bool // no more than that
	Hash       string
	Stats      stats
	Judged     map[string]int
	Violations []string
}

const verdictMark = "@@ "

// batchVariable passes a batch to a child process.
const batchVariable = "SIM_BATCH"

// batch is the consecutive seeds that one child process runs.
type batch struct {
	First, Count uint64
	Flips        bool
	Until        time.Time // if set, only the first seed may begin later

	again bool // another batch has these seeds too
}

func (b batch) expired() bool { return !b.Until.IsZero() && time.Now().After(b.Until) }

// batchSeeds is how many seeds one process runs: what engines that met a fault have left behind goes with it.
const batchSeeds = 10

// processors is the number of concurrent child processes. It is read before TestMain lowers it.
var processors = runtime.GOMAXPROCS(0)

// TestSeeds runs seeds in child processes. It is also the test that such a process runs.
func TestSeeds(t *testing.T) {
	if text := os.Getenv(batchVariable); text != "" {
		var b batch
		testkit.Check(t, json.Unmarshal([]byte(text), &b))
		runBatch(t, b)
		return
	}

	count := sample.Pick[uint64](16, 1000)
	if testing.Short() {
		count = 12
	}
	total := bulk(t, count, false)
	record.Figure(t, "simulation", "%s", total)
}

// TestSeedsWithFlips is like TestSeeds, but bits flip continuously. Even seeds flip many bits, and odd
// seeds flip bits on all members at once.
func TestSeedsWithFlips(t *testing.T) {
	if testing.Short() {
		t.Skip("a seed with continuous bit flips takes a minute")
	}
	total := bulk(t, sample.Pick[uint64](2, 60), true)
	record.Figure(t, "simulation", "With continuous bit flips, %s", total)
}

// runBatch prints the verdicts of a child process.
func runBatch(t *testing.T, b batch) {
	say := func(v verdict) {
		line, err := json.Marshal(v)
		testkit.Check(t, err)
		fmt.Printf("%s%s\n", verdictMark, line)
	}
	for seed := b.First; seed < b.First+b.Count && (seed == b.First || !b.expired()); seed++ {
		say(verdict{Seed: seed, Begun: true})
		r := simulate(t, seedPlan(seed, b.Flips), nil, nil)
		say(verdict{Seed: seed, Hash: r.hash, Stats: r.stats, Judged: r.judged, Violations: r.violations})
	}
}

// tally collects the verdicts of concurrent child processes.
type tally struct {
	t     *testing.T
	flips bool

	mu     sync.Mutex
	stats  stats
	judged map[string]int
	hashes map[uint64]string
	failed map[uint64]bool
}

func (c *tally) add(v verdict, again bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	known := cmp.Or(c.hashes[v.Seed], v.Hash)
	c.hashes[v.Seed] = known
	if len(v.Violations) == 0 && known != v.Hash {
		v.Violations = []string{fmt.Sprintf("another run had the trace hash %s, this one %s", known, v.Hash)}
	}
	if len(v.Violations) > 0 && !c.failed[v.Seed] {
		c.failed[v.Seed] = true
		c.t.Errorf("seed %d: %s", v.Seed, some(v.Violations))
		c.t.Logf("rerun: %s", rerun(v.Seed, c.flips))
	}
	if again {
		return
	}

	c.stats.add(v.Stats)
	c.stats.Seeds++
	for what, n := range v.Judged {
		c.judged[what] += n
	}
	if c.stats.Seeds%100 == 0 {
		fmt.Printf("%d seeds, %d failed\n", c.stats.Seeds, len(c.failed))
	}
}

// String returns the sentence for the report.
func (c *tally) String() string {
	hours := float64(c.stats.Seeds) * planOf(1).Duration.Hours()
	return fmt.Sprintf("%d of %d simulated clusters failed, in %.0f hours of virtual time with %d faults.", len(c.failed), c.stats.Seeds, hours, c.stats.Faults)
}

// bulk runs count seeds, or in an open-ended search as many as fit, and reports those that fail. Every
// tenth seed runs again in another process, and fails if the two runs differ.
func bulk(t *testing.T, count uint64, flips bool) *tally {
	total := &tally{t: t, flips: flips, judged: map[string]int{}, hashes: map[uint64]string{}, failed: map[uint64]bool{}}
	batches := make(chan batch)
	var workers sync.WaitGroup
	for range processors {
		workers.Go(func() {
			for b := range batches {
				for b.Count > 0 && !b.expired() { // A process that crashes leaves a rest.
					next := child(t, os.Args[0], os.Environ(), b, func(v verdict) { total.add(v, b.again) })
					b.Count -= next - b.First
					b.First = next
				}
			}
		})
	}

	first := uint64(sample.Seed())
	end := first + count
	b := batch{Flips: flips}
	if limit := sample.Duration(); limit > 0 {
		end = math.MaxUint64
		b.Until = time.Now().Add(limit)
	}
	for b.First = first; b.First < end && !b.expired(); b.First += batchSeeds {
		b.Count = min(batchSeeds, end-b.First)
		batches <- b
		batches <- batch{First: b.First, Count: 1, Flips: flips, Until: b.Until, again: true}
	}
	close(batches)
	workers.Wait()

	t.Logf("%d seeds from %d on, %d failed: %s\njudged: %s", total.stats.Seeds, first, len(total.failed), total.stats, judgedText(total.judged))
	return total
}

// some is the beginning of what is wrong; a replay tells all.
func some(violations []string) string {
	text := ""
	for i, v := range violations {
		if i == 3 {
			return text + fmt.Sprintf("… and %d more\n", len(violations)-i)
		}
		if len(v) > 3000 {
			v = v[:3000] + " …"
		}
		text += v + "\n"
	}
	return text
}

// child runs seeds in a process of their own and returns the first one that it did not come to. A process that ends without
// having said what came of a seed fails that seed.
func child(t *testing.T, binary string, env []string, b batch, take func(v verdict)) (next uint64) {
	text, err := json.Marshal(b)
	testkit.Check(t, err)
	c := exec.Command(binary, "-test.run", "^TestSeeds$", "-test.timeout", "0")
	c.Env = append(slices.Clone(env), batchVariable+"="+string(text))
	out, err := c.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	c.Stderr = c.Stdout
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	next = b.First
	begun := false
	var rest []string
	lines := bufio.NewScanner(out)
	lines.Buffer(nil, 8<<20)
	for lines.Scan() {
		text, ok := strings.CutPrefix(lines.Text(), verdictMark)
		var v verdict
		if !ok || json.Unmarshal([]byte(text), &v) != nil {
			if len(rest) < 200 {
				rest = append(rest, lines.Text())
			}
			continue
		}
		if begun = v.Begun; begun {
			next, rest = v.Seed, nil
			continue
		}
		next = v.Seed + 1
		take(v)
	}
	err = c.Wait()
	if begun || next == b.First {
		take(verdict{Seed: next, Violations: []string{fmt.Sprintf("the process ended (%v) and said:\n%s", err, strings.Join(rest, "\n"))}})
		next++
	}
	return next
}
