package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"text/tabwriter"
	"time"

	"holdfast.dev/holdfast/internal/testutil/sample"
)

// done is what was run of a target.
type done struct {
	Seconds     float64
	Processor   float64 // less than Seconds if more targets ran at once than there are processors
	Execs       int64
	Interesting int64
	Result      string // ok, stopped, or what failed
	Input       string // the name of the failing input in the target's corpus
}

// failed reports whether the target has failed. A nil value is a target that has not run.
func (d *done) failed() bool { return d != nil && d.Result != "ok" && d.Result != "stopped" }

// campaign is one run of many targets.
type campaign struct {
	o       options
	work    string
	cache   string // where the go command keeps what fuzzing found
	started time.Time
	limit   time.Duration // after which no target starts; 0 means one pass over the targets

	mu       sync.Mutex
	Done     map[string]*done
	running  map[string]string // what each says of itself
	binaries map[string]*binary
}

// binary is a package's test, compiled once by whoever needs it first.
type binary struct {
	once sync.Once
	path string
	err  error
}

// fuzz runs each target once, or passes over the targets until HOLDFAST_MINUTES have passed. The seed
// selects the order, so that short searches with different seeds reach different targets.
func fuzz(ctx context.Context, o options, targets []target, work string) error {
	out, err := gocmd(ctx, nil, "env", "GOCACHE")
	if err != nil {
		return err
	}
	c := &campaign{
		o:        o,
		work:     work,
		cache:    filepath.Join(strings.TrimSpace(string(out)), "fuzz", "holdfast.dev", "holdfast"),
		started:  time.Now(),
		limit:    sample.Duration(),
		Done:     map[string]*done{},
		running:  map[string]string{},
		binaries: map[string]*binary{},
	}

	todo := slices.Clone(targets)
	random := rand.New(rand.NewPCG(uint64(sample.Seed()), 0))
	random.Shuffle(len(todo), func(i, j int) { todo[i], todo[j] = todo[j], todo[i] })
	pass := (time.Duration(len(todo)) * o.time / time.Duration(o.jobs)).Round(time.Second)
	fmt.Printf("%d targets in the order of seed %d, %s each, %d at once: a pass takes about %s\n", len(todo), sample.Seed(), o.time, o.jobs, pass)

	for len(todo) > 0 {
		c.all(ctx, todo)
		if c.limit == 0 || c.expired() || ctx.Err() != nil {
			break
		}
		// A failing input has joined its target's corpus, so that target would only fail again.
		todo = slices.DeleteFunc(todo, func(t target) bool { return c.Done[t.String()].failed() })
	}

	if failed := c.table(targets); failed > 0 {
		return fmt.Errorf("%d targets failed", failed)
	}
	return ctx.Err()
}

func (c *campaign) expired() bool { return c.limit > 0 && time.Since(c.started) >= c.limit }

// all runs targets, some at once, and says every half minute what they are at.
func (c *campaign) all(ctx context.Context, todo []target) {
	queue := make(chan target)
	var workers sync.WaitGroup
	for range c.o.jobs {
		workers.Go(func() {
			for t := range queue {
				if !c.expired() {
					c.one(ctx, t)
				}
			}
		})
	}
	ended := make(chan struct{})
	var teller sync.WaitGroup
	teller.Go(func() {
		tick := time.NewTicker(30 * time.Second)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				c.mu.Lock()
				for name, says := range c.running {
					fmt.Printf("   %-50s %s\n", name, says)
				}
				c.mu.Unlock()
			case <-ended:
				return
			}
		}
	})
	for _, t := range todo {
		select {
		case queue <- t:
			continue
		case <-ctx.Done():
		}
		break
	}
	close(queue)
	workers.Wait()
	close(ended)
	teller.Wait()
}

// one runs a target and writes down what came of it.
func (c *campaign) one(ctx context.Context, t target) {
	c.mu.Lock()
	b := c.binaries[t.dir]
	if b == nil {
		b = new(binary)
		c.binaries[t.dir] = b
	}
	c.running[t.String()] = "is being compiled"
	c.mu.Unlock()
	b.once.Do(func() { b.path, b.err = build(ctx, t.dir, c.work, "-fuzz=Fuzz") })
	d := &done{Result: "does not compile"}
	if b.err == nil {
		d = c.execute(ctx, t, b.path)
	} else if ctx.Err() != nil {
		d.Result = "stopped"
	} else {
		fmt.Println(b.err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if was := c.Done[t.String()]; was != nil {
		d.Seconds += was.Seconds
		d.Processor += was.Processor
		d.Execs += was.Execs
		d.Interesting += was.Interesting
	}
	c.Done[t.String()] = d
	delete(c.running, t.String())

	fmt.Printf("%-53s %10d execs %5d new  %-8s %s\n", t, d.Execs, d.Interesting, d.Result, time.Since(c.started).Round(time.Second))
	if d.Input != "" {
		fmt.Printf("The failing input is %s/testdata/fuzz/%s/%s.\n", t.dir, t.name, d.Input)
		fmt.Printf("rerun: go test -count=1 -v -run '^%s$/^%s$' ./%s\n", t.name, d.Input, t.dir)
	}
}

// The lines of a fuzzing test that say something.
var (
	progress = regexp.MustCompile(`^fuzz: elapsed: \S+, execs: (\d+) \(\d+/sec\), new interesting: (\d+)`)
	fuzzing  = regexp.MustCompile(`^fuzz: elapsed: .*, (now fuzzing|execs:) `) // without a corpus, only the latter
	written  = regexp.MustCompile(`Failing input written to (\S+)`)
)

// corpusLimit is the time that a target may take to run its corpus, before its own time starts.
const corpusLimit = 10 * time.Minute

// execute runs a target's corpus and then fuzzes for its time. Go's -fuzztime includes
// the corpus, so it serves only as an upper limit, and an interrupt ends a regular run.
func (c *campaign) execute(ctx context.Context, t target, binary string) *done {
	d := &done{Result: "ok"}
	dir, err := filepath.Abs(t.dir)
	if err != nil {
		d.Result = err.Error()
		return d
	}
	fuzzTime := max(c.o.time, time.Second)
	cmd := exec.CommandContext(ctx, binary, "-test.run=^$", "-test.fuzz=^"+t.name+"$", "-test.fuzztime="+(corpusLimit+fuzzTime).String(), "-test.parallel=1",
		"-test.fuzzminimizetime=0x", // Go also minimizes each interesting input, which can take the whole run
		"-test.fuzzcachedir="+filepath.Join(c.cache, t.dir), "-test.timeout=0")
	cmd.Dir = dir
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGINT) } // it ends its worker, too
	cmd.WaitDelay = 10 * time.Second
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	pipe, w := io.Pipe()
	cmd.Stdout, cmd.Stderr = w, w
	if err := cmd.Start(); err != nil {
		d.Result = err.Error()
		return d
	}
	var began time.Time // when the corpus was complete
	var timer *time.Timer
	var tail []string
	var reading sync.WaitGroup
	reading.Go(func() {
		lines := bufio.NewScanner(pipe)
		lines.Buffer(nil, 1<<20)
		for lines.Scan() {
			line := lines.Text()
			if timer == nil && fuzzing.MatchString(line) {
				began = time.Now()
				timer = time.AfterFunc(fuzzTime, func() { _ = cmd.Cancel() }) // fails only if the process has exited
			}
			if m := progress.FindStringSubmatch(line); m != nil {
				d.Execs, _ = strconv.ParseInt(m[1], 10, 64)
				d.Interesting, _ = strconv.ParseInt(m[2], 10, 64)
				c.mu.Lock()
				c.running[t.String()] = strings.TrimPrefix(line, "fuzz: ")
				c.mu.Unlock()
				continue
			}
			if m := written.FindStringSubmatch(line); m != nil {
				d.Input = filepath.Base(m[1])
			}
			if tail = append(tail, line); len(tail) > 40 {
				tail = tail[1:]
			}
		}
		io.Copy(io.Discard, pipe)
	})
	err = cmd.Wait()
	w.Close()
	reading.Wait()
	if timer != nil {
		timer.Stop()
		d.Seconds = time.Since(began).Seconds()
	}
	if s := cmd.ProcessState; s != nil { // with its worker, which it has waited for
		d.Processor = (s.UserTime() + s.SystemTime()).Seconds()
	}
	switch {
	case ctx.Err() != nil:
		d.Result = "stopped"
	case err == nil && d.Seconds < fuzzTime.Seconds():
		d.Result = "too slow" // the corpus took longer than corpusLimit
	case err != nil:
		d.Result = "FAILED"
		fmt.Printf("%s:\n    %s\n", t, strings.Join(tail, "\n    "))
	}
	return d
}

// table prints what was run, and returns how many targets failed.
func (c *campaign) table(targets []target) (failed int) {
	fmt.Println()
	w := tabwriter.NewWriter(os.Stdout, 0, 4, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "target\tseconds\tof a processor\texecs\tnew interesting\tresult\t")
	var execs int64
	ok := 0
	for _, t := range targets {
		d := c.Done[t.String()]
		if d == nil {
			continue
		}
		fmt.Fprintf(w, "%s\t%.0f\t%.0f\t%d\t%d\t%s\t\n", t, d.Seconds, d.Processor, d.Execs, d.Interesting, d.Result)
		execs += d.Execs
		switch {
		case d.failed():
			failed++
		case d.Result == "ok":
			ok++
		}
	}
	w.Flush()
	fmt.Printf("\n%d targets: %d ok, %d failed, %d not reached; %d execs\n", len(targets), ok, failed, len(targets)-ok-failed, execs)
	return failed
}
