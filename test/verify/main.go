// Command verify is the engine of `make verify`. It runs the suites that CI omits, records each
// outcome in one result file, and generates the reliability and benchmark pages from that file. It
// runs in the root of the repository; docs/development/verify.md describes its use.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"holdfast.dev/holdfast/internal/testutil/record"
)

// The files that a run writes, relative to the root of the repository.
const (
	resultFile = "docs/reference/reliability.json"
	pageFile   = "docs/reference/reliability.md"
	benchFile  = "docs/reference/benchmarks.md"
	tuningFile = "docs/cluster/tuning.md"
	logDir     = "bin/logs"
)

// pages lists the files in which render replaces the generated parts.
var pages = []string{pageFile, benchFile, tuningFile}

type options struct {
	root  string
	only  string
	limit time.Duration
	jobs  int
	short bool
	list  bool
	out   io.Writer
}

func main() {
	o := options{root: ".", out: os.Stdout}
	flag.StringVar(&o.only, "only", "", "comma-separated `names` of suites, which may contain * (ONLY)")
	minutes := flag.Uint("minutes", 0, "time limit; 0 means no limit (MINUTES)")
	flag.IntVar(&o.jobs, "jobs", 1, "number of suites that run at the same time (JOBS)")
	flag.BoolVar(&o.short, "short", false, "shorten the longest suites (SHORT=1)")
	flag.BoolVar(&o.list, "list", false, "list the suites and what they lack, and run nothing (LIST=1)")
	page := flag.Bool("page", false, "only rewrite the generated pages from the result file")
	flag.Usage = func() {
		fmt.Fprintln(os.Stderr, "usage: make verify [ONLY=NAME,...] [MINUTES=NUMBER] [JOBS=NUMBER] [SHORT=1] [LIST=1]")
	}
	flag.Parse()
	o.limit = time.Duration(*minutes) * time.Minute
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	err := checkResults(o.root, suites)
	if err == nil && *page {
		err = update(o.root, suites)
	} else if err == nil {
		err = verify(ctx, o, suites)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "verify:", err)
		os.Exit(1)
	}
}

// verify returns nil only if every selected suite has passed on the present source, or o.list is set.
func verify(ctx context.Context, o options, all []suite) error {
	if o.jobs < 1 {
		return errors.New("JOBS must be at least 1")
	}
	selected, err := selectSuites(all, o.only)
	if err != nil {
		return err
	}
	r := &runner{options: o, all: all}
	if r.source, err = identify(o.root); err != nil {
		return err
	}
	if !o.list {
		if err := r.runAll(ctx, selected); err != nil {
			return err
		}
	}
	return r.summarize(selected)
}

func (r *runner) summarize(selected []suite) error {
	results, err := load(r.root)
	if err != nil {
		return err
	}
	table := tabwriter.NewWriter(r.out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\nSUITE\tESTIMATE\tOUTCOME\tNOTE")
	counts := map[outcome]int{}
	var lacking []requirement
	open := 0
	for _, s := range selected {
		last := results[s.name].whole().latest()
		status, note := last.Outcome, last.Reason
		if !r.isCurrent(s, last) {
			if status, note = notRun, ""; last.Outcome != "" {
				note = fmt.Sprintf("%s on %s", last.verdict(), last.Commit)
			}
		}
		if missing := s.missing(); status != passed && len(missing) > 0 {
			lacking, note = append(lacking, missing...), describe(missing)
		}
		if n := results[s.name].open(); n > 0 {
			open, note = open+n, strings.TrimPrefix(fmt.Sprintf("%s; %s", note, record.Count(n, "open problem")), "; ")
		}
		counts[status]++
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\n", s.name, r.estimate(s, last), status, note)
	}
	if err := table.Flush(); err != nil {
		return err
	}
	if advice := installAdvice(lacking); len(advice) > 0 {
		fmt.Fprintf(r.out, "\nTo provide what is missing:\n  %s\n", strings.Join(advice, "\n  "))
	}
	fmt.Fprintf(r.out, "\n%d passed, %d failed, %d skipped, %d not run. The results are in %s.\n", counts[passed], counts[failed], counts[skipped], counts[notRun], resultFile)
	if open > 0 {
		fmt.Fprintf(r.out, "Misses and failures without a named fix: %d. See %s.\n", open, pageFile)
	}
	if left := len(selected) - counts[passed]; left > 0 && !r.list {
		return fmt.Errorf("%d of %d suites have not passed; the next run continues with them, and the logs are in %s", left, len(selected), logDir)
	}
	return nil
}

func sortedSet(items []string) []string { return slices.Compact(slices.Sorted(slices.Values(items))) }
