package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// requirement is something that a check needs besides Go, make, git and bash.
type requirement struct {
	name  string
	probe string // a shell command that succeeds if it is met; by default, name must be in PATH

	// One of these says how to meet it.
	debian, conda, advice string
	build                 string // a shell command that the runner itself runs, once in each run

	variable string // NAME=VALUE, in the shell's syntax, which tells the tests where to find it
}

// needed returns the requirements of a task.
func (r *runner) needed(t task) (needed []requirement) {
	for name := range strings.FieldsSeq(t.needs) {
		need := requirement{name: name, advice: "Put " + name + " in PATH."}
		if i := slices.IndexFunc(r.requirements, func(n requirement) bool { return n.name == name }); i >= 0 {
			need = r.requirements[i]
		}
		needed = append(needed, need)
	}
	return needed
}

// missing returns the requirements of a task that this machine lacks, and that the runner cannot build.
func (r *runner) missing(t task) (missing []requirement) {
	r.providing.Lock()
	defer r.providing.Unlock()

	for _, need := range r.needed(t) {
		if need.build != "" {
			continue
		}
		if _, probed := r.met[need.name]; !probed {
			cmd, err := r.shell(context.Background(), cmp.Or(need.probe, "command -v "+need.name))
			r.met[need.name] = err == nil && cmd.Run() == nil
		}
		if !r.met[need.name] {
			missing = append(missing, need)
		}
	}
	return missing
}

// provide builds what a task needs, and returns an error if the task cannot run.
func (r *runner) provide(ctx context.Context, t task) error {
	if missing := r.missing(t); len(missing) > 0 {
		return errors.New(describe(missing))
	}

	r.providing.Lock()
	defer r.providing.Unlock()
	for _, need := range r.needed(t) {
		if need.build == "" {
			continue
		}

		log := filepath.Join(logDir, "build", need.name+".log")
		if _, tried := r.built[need.name]; !tried {
			r.printf("building %s; the log is %s", need.name, log)
			r.built[need.name] = r.execute(ctx, need.build, log)
		}
		if r.built[need.name] != nil {
			return fmt.Errorf("needs %s, which was not built; see %s", need.name, log)
		}
	}
	return nil
}

// script returns the command of a task with the variables of its requirements.
func (r *runner) script(t task) string {
	script := t.command
	for _, need := range r.needed(t) {
		if need.variable != "" {
			script = "export " + need.variable + "; " + script
		}
	}
	return script
}

func describe(missing []requirement) string {
	var names []string
	for _, need := range missing {
		names = append(names, need.name)
	}
	return "needs " + strings.Join(names, ", ")
}

// adviseOn prints the commands and steps that meet the requirements of tasks. The runner installs
// nothing itself, because several of the packages start a service.
func (r *runner) adviseOn(tasks []task) {
	var debian, conda, other []string
	for _, t := range tasks {
		for _, need := range r.missing(t) {
			switch {
			case need.debian != "":
				debian = append(debian, need.debian)
			case need.conda != "":
				conda = append(conda, need.conda)
			default:
				other = append(other, need.advice)
			}
		}
	}

	var steps []string
	if len(debian) > 0 {
		steps = append(steps, "apt-get install -y "+strings.Join(sortedSet(debian), " "))
	}
	if len(conda) > 0 {
		verb := "create"
		if _, err := os.Stat(filepath.Join(r.root, condaDir)); err == nil {
			verb = "install"
		}
		steps = append(steps, "micromamba "+verb+" -y -c conda-forge -p ./"+condaDir+" "+strings.Join(sortedSet(conda), " "))
	}
	steps = append(steps, sortedSet(other)...)

	if len(steps) > 0 {
		fmt.Fprintf(r.out, "\nSome checks cannot run on this machine. To provide what they need:\n  %s\n\n", strings.Join(steps, "\n  "))
	}
}

func sortedSet(items []string) []string { return slices.Compact(slices.Sorted(slices.Values(items))) }
