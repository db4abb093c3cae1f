// Command verify is the engine of `make verify`, `make search` and `make test-suites`. It runs in the
// root of the repository, and docs/development/verify.md describes its use.
//
// A check is a shell command. lanes.go lists the checks of the gate and of the search, and suites.go
// lists the short suites of CI. No run depends on an earlier run: each one prints a report, and saves
// it under bin/.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// The files that a run reads and writes, relative to the root of the repository.
const (
	foundFile = "test/verify/found.txt"
	logDir    = "bin/logs"
	reportDir = "bin/reports"
	toolDir   = "bin/tools"
)

type options struct {
	root string
	lane string // empty for all lanes
	only string // a regular expression for the names of checks
	list bool
	out  io.Writer

	// Only the search has these settings.
	length time.Duration
	seed   int64
}

func main() {
	ctx, stop := untilSignal(context.Background())
	defer stop()

	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "verify:", err)
		os.Exit(1)
	}
}

// untilSignal returns a context that ends with a signal that would otherwise kill the runner, and
// leave its checks running. SIGPIPE arrives when the reader of its output, such as tee, has exited.
func untilSignal(ctx context.Context) (context.Context, context.CancelFunc) {
	return signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
}

func run(ctx context.Context) error {
	o := options{root: ".", out: os.Stdout}
	flag.StringVar(&o.lane, "lane", "", "run only the lane with this `name` (LANE)")
	flag.StringVar(&o.only, "only", "", "run only the checks that match this regular `expression` (ONLY)")
	flag.BoolVar(&o.list, "list", false, "list the checks and what they lack, and run nothing (LIST=1)")
	hours := flag.Float64("hours", 1, "length of the search (HOURS)")
	flag.Int64Var(&o.seed, "seed", 0, "first seed of the search; 0 selects a random seed (SEED)")
	flag.Parse()

	if err := checkGoFlags(os.Getenv("GOFLAGS")); err != nil {
		return err
	}

	switch flag.Arg(0) {
	case "gate":
		return runGate(ctx, o, lanes)
	case "suites":
		return runSuites(ctx, o, shortSuites)
	case "search":
		o.length = time.Duration(*hours * float64(time.Hour))
		if o.seed == 0 {
			o.seed = firstSearchSeed + rand.Int64N(1e9)
		}
		return runSearch(ctx, o, lanes)
	}
	return errors.New("run `make verify`, `make search` or `make test-suites`")
}
