package lifecycle

import (
	"bytes"
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// prelude has the shell functions that both the test and a reproduction use.
//
//go:embed prelude.sh
var prelude string

// replay has the shell functions that only a reproduction uses.
//
//go:embed replay.sh
var replay string

const (
	etcdVariable  = "HOLDFAST_ETCD_PROGRAMS" // names a directory with etcd, etcdctl and etcdutl
	plantVariable = "HOLDFAST_LAB_PLANT"     // selects the bug of a laboratory build
)

// lastRelease is the commit of the last release.
const lastRelease = "22739537"

// releasedCommit returns the commit from which the step "upgrade" starts.
func releasedCommit() string { return cmp.Or(os.Getenv("LIFECYCLE_RELEASE"), lastRelease) }

// environment returns the shell commands that give a seed its time zone, locale, umask and limit on
// open files. The lengths of the lists have no common divisor, so 30 seeds cover all combinations.
func environment(seed uint64) string {
	pick := func(values ...string) string { return values[seed%uint64(len(values))] }
	return fmt.Sprintf("export %s\numask %s\nulimit -n %s\n",
		pick("TZ=UTC", "TZ=America/St_Johns LANG=C.UTF-8", "TZ=Pacific/Kiritimati", "TZ=Asia/Kathmandu LANG=tr_TR.UTF-8", "TZ=Pacific/Pago_Pago"),
		pick("022", "077", "002"), pick("hard", "1024"))
}

// shell runs command lines and records them, so that the record reproduces the run.
type shell struct {
	dir       string        // $W, and the working directory of all commands
	patience  time.Duration // how long anything may take
	prelude   string        // the functions that commands can use
	variables map[string]string
	script    []string
	outputs   []string // what commands printed, for the report of a failure
}

// result is the outcome of a command line.
type result struct {
	code           int
	stdout, stderr string
}

func (r result) ok() bool { return r.code == 0 }

func (r result) text() string { return r.stdout + r.stderr }

func (r result) String() string {
	return fmt.Sprintf("exit code %d: %s", r.code, strings.TrimSpace(r.text()))
}

// decode reads the standard output as JSON, and reports whether that worked.
func (r result) decode(into any) bool { return json.Unmarshal([]byte(r.stdout), into) == nil }

// violation is the panic value that ends a seed.
type violation string

func failf(format string, args ...any) { panic(violation(fmt.Sprintf(format, args...))) }

// violating turns the failures of the harness into violations, so that they have a reproduction.
type violating struct{ testkit.TB }

// Fatalf implements testkit.TB.
func (violating) Fatalf(format string, args ...any) { failf(format, args...) }

// record adds a line to the script without running it.
func (s *shell) record(format string, args ...any) {
	s.script = append(s.script, fmt.Sprintf(format, args...))
}

// bind defines a shell variable whose value differs between runs, and returns a reference to it.
// The script computes the value with expression.
func (s *shell) bind(name, value, expression string) string {
	name = fmt.Sprintf("%s%d", name, len(s.variables))
	s.variables[name] = value
	s.record("%s=$(%s)", name, expression)
	return "$" + name
}

// observe binds a variable to the output of a command that changes nothing.
func (s *shell) observe(name, line string) string {
	var value string
	s.unrecorded(func() { value = strings.TrimSpace(s.eventually("%s", line).stdout) })
	return s.bind(name, value, line)
}

// unrecorded removes from the script what check adds to it, unless check fails.
func (s *shell) unrecorded(check func()) {
	lines, outputs := len(s.script), len(s.outputs)
	check()
	s.script, s.outputs = s.script[:lines], s.outputs[:outputs]
}

func (s *shell) command(ctx context.Context, line string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "bash", "-c", s.prelude+line)
	cmd.Dir = s.dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "W=" + s.dir}
	for _, name := range slices.Sorted(maps.Keys(s.variables)) {
		cmd.Env = append(cmd.Env, name+"="+s.variables[name])
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}

// ask runs a line that changes nothing, and does not record it.
func (s *shell) ask(format string, args ...any) result {
	line := fmt.Sprintf(format, args...)
	ctx, cancel := context.WithTimeout(context.Background(), s.patience)
	defer cancel()
	var stdout, stderr bytes.Buffer
	cmd := s.command(ctx, line)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); ctx.Err() != nil || cmd.ProcessState == nil {
		failf("`%s` did not finish (%v): %s%s", line, err, &stdout, &stderr)
	}
	return result{cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()}
}

func (s *shell) run(expectation, line string) result {
	s.record("%s%s", expectation, line)
	r := s.ask("%s", line)
	s.outputs = append(s.outputs, fmt.Sprintf("$ %s\n%s", line, r))
	return r
}

// may runs a line that is allowed to fail.
func (s *shell) may(format string, args ...any) result {
	return s.run("", fmt.Sprintf(format, args...))
}

// must runs a command that has to succeed.
func (s *shell) must(format string, args ...any) result {
	line := fmt.Sprintf(format, args...)
	r := s.run("must ", line)
	if !r.ok() {
		failf("`%s` failed with %s", line, r)
	}
	return r
}

// refused runs a command that has to fail for the given reason.
func (s *shell) refused(reason, format string, args ...any) result {
	line := fmt.Sprintf(format, args...)
	r := s.run("refused ", line)
	if r.code != 1 {
		failf("%s, but `%s` ended with %s", reason, line, r)
	}
	return r
}

// await polls until condition returns nil. probe is the same condition as a shell command.
func (s *shell) await(probe string, condition func() error) {
	s.record("await %s", probe)
	if err := testkit.PollSlowly(context.Background(), s.patience, condition); err != nil {
		failf("%v", err)
	}
}

// awaitQuickly is like await, for a condition that starts no process.
func (s *shell) awaitQuickly(probe string, condition func() error) {
	s.record("await %s", probe)
	if err := testkit.Poll(context.Background(), s.patience, condition); err != nil {
		failf("%v", err)
	}
}

// eventually repeats a command until it succeeds.
func (s *shell) eventually(format string, args ...any) (r result) {
	line := fmt.Sprintf(format, args...)
	s.await(line, func() error {
		if r = s.ask("%s", line); !r.ok() {
			return fmt.Errorf("`%s` fails with %s", line, r)
		}
		return nil
	})
	return r
}

// awaitJSON repeats a command until its output satisfies holds, and returns that output. filter is
// the same condition for jq.
func awaitJSON[T any](s *shell, line, filter string, holds func(T) bool) (value T) {
	s.await(fmt.Sprintf("is \"%s\" %s", strings.ReplaceAll(filter, `"`, `\"`), line), func() error {
		value = *new(T)
		if r := s.ask("%s", line); !r.decode(&value) || !holds(value) {
			return fmt.Errorf("`%s` does not show %s; %s", line, filter, r)
		}
		return nil
	})
	return value
}

// readJSON returns the output of a command that changes nothing.
func readJSON[T any](s *shell, format string, args ...any) (value T) {
	s.unrecorded(func() {
		if r := s.eventually(format, args...); !r.decode(&value) {
			failf("`%s` prints no JSON; %s", fmt.Sprintf(format, args...), r)
		}
	})
	return value
}

// portable replaces the values of this run in a line that a command printed by their variables.
func (s *shell) portable(line string) string {
	for _, name := range slices.Sorted(maps.Keys(s.variables)) {
		if strings.HasPrefix(name, "cluster") {
			line = strings.ReplaceAll(line, s.variables[name], "${"+name+"}")
		}
	}
	return strings.ReplaceAll(line, s.dir, "$W")
}

// reproduction returns the record as a script, which exits with 1 if the fault occurs again.
func (s *shell) reproduction(title string, private bool) string {
	var b strings.Builder
	fmt.Fprintf(&b, "#!/bin/bash\n# %s\n", title)
	if private {
		b.WriteString(`[ "$PRIVATE" ] || PRIVATE=1 exec unshare --map-root-user --mount bash "$0"` + "\n")
	}
	fmt.Fprintf(&b, "TODAY=${HOLDFAST_BIN:-%q}\n", s.variables["TODAY"])
	fmt.Fprintf(&b, "RELEASED=%q\n", s.variables["RELEASED"])
	if tools := s.variables["TOOLS"]; tools != "" {
		fmt.Fprintf(&b, "TOOLS=${%s:-%q}\n", etcdVariable, tools)
	}
	if bug := s.variables[plantVariable]; bug != "" {
		fmt.Fprintf(&b, "export %s=%s\n", plantVariable, bug)
	}
	fmt.Fprintf(&b, "PATIENCE=%d\n\n%s\n%s", int(s.patience.Seconds()), s.prelude, replay)
	fmt.Fprintf(&b, "%s\necho 'The fault did not occur.'\n", strings.Join(s.script, "\n"))
	return b.String()
}

// save writes the output of a command to a file. The script runs line for it.
func (s *shell) save(file string, r result, line string) {
	s.record("must %s >%s", line, file)
	if err := os.WriteFile(filepath.Join(s.dir, file), []byte(r.stdout), 0o600); err != nil {
		failf("%v", err)
	}
}
