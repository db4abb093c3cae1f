// Command verify is the engine of `make verify`, `make search` and `make test-suites`. It runs in the
// root of the repository, and docs/development/verify.md describes its use.
//
// A check is a shell command. lanes.go lists the checks of the gate and of the search, and suites.go
// lists the short suites of CI. No run depends on an earlier run: each one prints a report, and saves
// it under bin/.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"strconv"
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
	list := flag.String("list", "", "1 lists the checks and what they lack, and runs nothing (LIST)")
	hours := flag.String("hours", "", "length of the search; by default, one hour (HOURS)")
	seed := flag.String("seed", "", "first seed of the search; by default, a random seed (SEED)")
	flag.Parse()

	if err := o.parse(*list, *hours, *seed); err != nil {
		return err
	}
	if err := checkGoFlags(os.Getenv("GOFLAGS")); err != nil {
		return err
	}

	switch flag.Arg(0) {
	case "gate":
		return runGate(ctx, o, lanes)
	case "suites":
		return runSuites(ctx, o, shortSuites)
	case "search":
		if o.seed == 0 {
			o.seed = firstSearchSeed + rand.Int64N(1e9)
		}
		return runSearch(ctx, o, lanes)
	}
	return errors.New("run `make verify`, `make search` or `make test-suites`")
}

// parse sets the options that make passes as text, which is empty if the user has set nothing. The
// errors name make's settings, because the user has not typed the flags.
func (o *options) parse(list, hours, seed string) error {
	if list != "" && list != "0" && list != "1" {
		return fmt.Errorf("LIST=%s is not valid; LIST=1 lists the checks", list)
	}
	o.list = list == "1"

	length, err := strconv.ParseFloat(cmp.Or(hours, "1"), 64)
	if err != nil {
		return fmt.Errorf("HOURS=%s is not a number such as 4 or 0.5", hours)
	}
	o.length = time.Duration(length * float64(time.Hour))

	// The tests refuse a negative seed, which the search would record as a failed case.
	o.seed, err = strconv.ParseInt(cmp.Or(seed, "0"), 10, 64)
	if err != nil || o.seed < 0 {
		return fmt.Errorf("SEED=%s is not a positive whole number; omit SEED for a random seed", seed)
	}
	return nil
}
