package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// report describes one run. `make release` reads its lines "Commit:" and "Result:".
type report struct {
	title   string
	source  string
	began   time.Time
	lanes   []laneResult
	leftOut []string // the checks that a search has not covered, with the reasons
}

type laneResult struct {
	name    string
	took    time.Duration
	results []result
}

func newReport(root, title string) (*report, error) {
	source, err := describeSource(root)
	return &report{title: title, source: source, began: time.Now()}, err
}

const modified = " (modified)"

// describeSource returns the commit, and says whether the working tree differs from it.
func describeSource(root string) (string, error) {
	commit, err := testkit.Output(exec.Command("git", "-C", root, "rev-parse", "HEAD"))
	if err != nil {
		return "", err
	}
	changes, err := testkit.Output(exec.Command("git", "--no-optional-locks", "-C", root, "status", "--porcelain", "--untracked-files=normal"))
	if err != nil {
		return "", err
	}

	commit = strings.TrimSpace(commit)
	if changes != "" {
		return commit + modified, nil
	}
	return commit, nil
}

// add adds the result of a check that has run alone.
func (rep *report) add(res result) {
	i := slices.IndexFunc(rep.lanes, func(l laneResult) bool { return l.name == res.lane })
	if i < 0 {
		i = len(rep.lanes)
		rep.lanes = append(rep.lanes, laneResult{name: res.lane})
	}
	rep.lanes[i].took += res.took
	rep.lanes[i].results = append(rep.lanes[i].results, res)
}

func (rep *report) leaveOut(t task, reason string) {
	rep.leftOut = append(rep.leftOut, fmt.Sprintf("%s: %s", t, reason))
}

func (r result) outcome() string { return cmp.Or(r.failure, "passed") }

func failures(results []result) (failed []result) {
	for _, res := range results {
		if res.failure != "" {
			failed = append(failed, res)
		}
	}
	return failed
}

// publish prints the report and saves it. It returns an error unless every check has passed.
func (rep *report) publish(o options, file string) error {
	// A commit or an edit during the run may have reached some checks, and not others.
	now, err := describeSource(o.root)
	if err != nil {
		return err
	}
	if now != rep.source {
		rep.source = strings.TrimSuffix(rep.source, modified) + modified
	}

	var all []result
	for _, l := range rep.lanes {
		all = append(all, l.results...)
	}
	verdict := verdictOn(all)

	text := rep.markdown(all, verdict == nil)
	name := filepath.Join(reportDir, file)
	fmt.Fprintf(o.out, "\n%s\nThis report is in %s.\n", text, name)
	if err := os.MkdirAll(filepath.Join(o.root, reportDir), 0o755); err != nil {
		return errors.Join(verdict, err)
	}
	return errors.Join(verdict, os.WriteFile(filepath.Join(o.root, name), []byte(text), 0o644))
}

// verdictOn returns nil if checks have run, and all of them have passed.
func verdictOn(all []result) error {
	if len(all) == 0 {
		return errors.New("no check has run; raise HOURS, or provide the programs that the report names")
	}
	failed := failures(all)
	if len(failed) == 0 {
		return nil
	}

	// A check that has not started has no log, or that of an earlier run.
	for _, res := range failed {
		if res.finished {
			return fmt.Errorf("%d of %d checks failed, such as %s; see %s", len(failed), len(all), res.task, logOf(res.task))
		}
	}
	return fmt.Errorf("%d of %d checks did not finish, such as %s: %s", len(failed), len(all), failed[0].task, failed[0].failure)
}

func passedOrFailed(passed bool) string {
	if passed {
		return "passed"
	}
	return "failed"
}

// markdown returns the report, with the figures first, so that the outcome ends up on the screen.
func (rep *report) markdown(all []result, passed bool) string {
	var b strings.Builder
	fmt.Fprintf(&b, "# %s\n", rep.title)

	var figures []string
	for _, res := range all {
		for _, f := range res.figures {
			figures = append(figures, fmt.Sprintf("%s (%s): %s", f.scenario, res.task, f.text))
		}
	}
	writeList(&b, "Figures", figures)
	writeList(&b, "Not covered", slices.Sorted(slices.Values(rep.leftOut)))

	rows := [][]string{{"Check", "Time", "Outcome", "Evidence"}}
	for _, res := range all {
		rows = append(rows, []string{res.task.String(), res.took.String(), res.outcome(), res.evidence})
	}
	writeTable(&b, "Checks", rows)

	rows = [][]string{{"Lane", "Time", "Outcome"}}
	for _, l := range rep.lanes {
		rows = append(rows, []string{l.name, l.took.Round(time.Second).String(), passedOrFailed(len(failures(l.results)) == 0)})
	}
	writeTable(&b, "Lanes", rows)

	fmt.Fprintf(&b, "\nThe run began on %s and took %s, on %s/%s with %d cores and %s.\n",
		rep.began.UTC().Format("2006-01-02 at 15:04 UTC"), time.Since(rep.began).Round(time.Second),
		runtime.GOOS, runtime.GOARCH, runtime.NumCPU(), runtime.Version())
	fmt.Fprintf(&b, "\nCommit: %s\n\nResult: %s\n", rep.source, passedOrFailed(passed))
	return b.String()
}

func writeList(b *strings.Builder, heading string, items []string) {
	if len(items) > 0 {
		fmt.Fprintf(b, "\n## %s\n\n- %s\n", heading, strings.Join(items, "\n- "))
	}
}

// writeTable writes a Markdown table whose first row has the column heads.
func writeTable(b *strings.Builder, heading string, rows [][]string) {
	fmt.Fprintf(b, "\n## %s\n\n", heading)
	rule := slices.Repeat([]string{"---"}, len(rows[0]))

	table := tabwriter.NewWriter(b, 0, 0, 1, ' ', 0)
	escape := strings.NewReplacer("|", `\|`, "\t", " ", "\n", " ")
	for _, row := range slices.Insert(rows, 1, rule) {
		for i, cell := range row {
			if i > 0 {
				fmt.Fprint(table, "\t")
			}
			fmt.Fprint(table, "| ", escape.Replace(cell))
		}
		fmt.Fprintln(table, " |")
	}
	table.Flush()
}

// printList prints the tasks, and how to meet the requirements that this machine lacks.
func printList(o options, tasks []task) error {
	r := newRunner(o)
	table := tabwriter.NewWriter(o.out, 0, 0, 2, ' ', 0)
	for _, t := range tasks {
		var notes []string
		switch {
		case strings.Contains(t.name, foundMark):
			// It has the duration of the search that found it, but repeats only one case.
		case t.openEnded:
			notes = append(notes, "open-ended")
		case t.minutes > 0:
			notes = append(notes, fmt.Sprintf("%d min", t.minutes))
		}
		if missing := r.missing(t); len(missing) > 0 {
			notes = append(notes, describe(missing))
		}
		fmt.Fprintf(table, "%s\t%s\t%s\n", t.lane, t.name, strings.Join(notes, "; "))
	}
	if err := table.Flush(); err != nil {
		return err
	}

	r.adviseOn(tasks)
	return nil
}
