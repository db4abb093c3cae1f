// Command mutate makes small random changes to Go packages, one at a time, and reports those that the package's own tests do not detect.
// It passes each change to the go command as an overlay, and never edits a source file.
//
//	go -C tools run ./mutate -seed 1 -n 20 ./internal/security/policy
//
// See docs/development/mutation.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, out io.Writer) (err error) {
	flags := flag.NewFlagSet("mutate", flag.ExitOnError)
	root := flags.String("root", "..", "directory of the module that contains the packages")
	seed := flags.Uint64("seed", 1, "seed that selects the mutants")
	n := flags.Int("n", 100, "number of mutants, not counting those that fail to compile")
	only := flags.String("only", "", "comma-separated IDs of mutants to try instead of a random sample")
	tests := flags.String("run", "", "run only the tests that match this pattern")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() == 0 || *n < 1 {
		return errors.New("usage: mutate [-root DIR] [-seed S] [-n N] [-only ID,ID] [-run PATTERN] PACKAGES")
	}
	w := &workspace{tests: *tests}
	if w.root, err = filepath.Abs(*root); err != nil {
		return err
	}
	// The name is short, because tests create Unix sockets below it.
	if w.scratch, err = os.MkdirTemp("", ""); err != nil {
		return err
	}
	defer os.RemoveAll(w.scratch)
	// Some tests reach their temporary files as another user.
	if err := os.Chmod(w.scratch, 0o711); err != nil {
		return err
	}
	targets, err := w.load(ctx, flags.Args())
	if err != nil {
		return err
	}
	if *only != "" {
		ids := strings.Split(*only, ",")
		if err := keepOnly(targets, ids); err != nil {
			return err
		}
		*n = len(ids)
	}
	for _, t := range targets {
		shuffle(t.mutants, *seed)
	}
	return sample(ctx, targets, *n, out)
}

// keepOnly drops all mutants except those with the given IDs, which must exist.
func keepOnly(targets []*target, ids []string) error {
	found := map[string]bool{}
	for _, t := range targets {
		t.mutants = slices.DeleteFunc(t.mutants, func(m mutant) bool { return !slices.Contains(ids, m.id()) })
		for _, m := range t.mutants {
			found[m.id()] = true
		}
	}
	for _, id := range ids {
		if !found[id] {
			return fmt.Errorf("no mutant %q in these packages; IDs change when their file is edited", id)
		}
	}
	return nil
}

// sample takes mutants from the packages in turn until n have compiled or none is left, and prints the results.
func sample(ctx context.Context, queue []*target, n int, out io.Writer) error {
	var survivors []mutant
	total := 0
	for total < n && len(queue) > 0 {
		t := queue[0]
		if len(t.mutants) == 0 {
			queue = queue[1:]
			continue
		}
		m := t.mutants[0]
		t.mutants = t.mutants[1:]
		result, cause, err := t.try(ctx, m)
		if err != nil {
			return err
		}
		fmt.Fprintln(out, strings.TrimSpace(fmt.Sprintf("%-9s %s  %s", result, m.id(), cause)))
		if result == invalid {
			continue // the package keeps its turn
		}
		if result != killed {
			survivors = append(survivors, m)
		}
		total++
		queue = append(queue[1:], t)
	}
	if total == 0 {
		return errors.New("found no mutant that compiles")
	}
	fmt.Fprintf(out, "\nSurvivors: %d\n", len(survivors))
	for _, m := range survivors {
		fmt.Fprintln(out, " ", m)
	}
	kills := total - len(survivors)
	fmt.Fprintf(out, "Score: %d of %d killed (%d%%)\n", kills, total, 100*kills/total)
	return nil
}
