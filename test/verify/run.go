package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// stopTime is how long an interrupted suite has to remove its mounts and namespaces.
const stopTime = 30 * time.Second

type runner struct {
	options
	all    []suite
	source source

	printing sync.Mutex
}

func (r *runner) printf(format string, args ...any) {
	r.printing.Lock()
	defer r.printing.Unlock()
	fmt.Fprintf(r.out, "%s  %s\n", time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// isCurrent reports whether last is a result for the present source and at least the requested size.
func (r *runner) isCurrent(s suite, last result) bool {
	return last.Digest == r.source.Digest && (last.Command == s.command(r.short) || last.Command == s.command(false))
}

func (r *runner) estimate(s suite, last result) time.Duration {
	switch {
	case last.Outcome == passed && last.Command == s.command(r.short):
		return time.Duration(last.Seconds) * time.Second
	case r.short && s.short != "":
		return time.Duration(min(s.minutes, shortMinutes)) * time.Minute
	}
	return time.Duration(s.minutes) * time.Minute
}

// runAll runs the suites that have not passed yet. Those with the oldest results go first, so that
// a series of limited runs reaches every suite, even if some keep failing or the source changes.
func (r *runner) runAll(ctx context.Context, selected []suite) error {
	results, err := load(r.root)
	if err != nil {
		return err
	}
	last := func(s suite) result { return results[s.name].whole().latest() }
	pending := slices.DeleteFunc(slices.Clone(selected), func(s suite) bool { return last(s).Outcome == passed && r.isCurrent(s, last(s)) })
	slices.SortStableFunc(pending, func(a, b suite) int { return last(a).Started.Compare(last(b).Started) })
	if r.limit > 0 {
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, r.limit)
		defer cancel()
	}
	var running sync.WaitGroup
	slots, errs := make(chan struct{}, r.jobs), make([]error, len(pending))
	for i, s := range pending {
		if s.alone {
			running.Wait()
		}
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			errs[i] = r.run(ctx, s, last(s))
		})
		if s.alone {
			running.Wait()
		}
	}
	running.Wait()
	return errors.Join(errs...)
}

// run records the result of a suite, unless there is no time for it. A run that is interrupted, or
// whose source changes, is recorded only if it has a problem.
func (r *runner) run(ctx context.Context, s suite, last result) error {
	estimate := r.estimate(s, last)
	res := result{Suite: s.name, Command: s.command(r.short), Shortened: r.short && s.short != "", source: r.source, Started: time.Now().UTC(), Cores: runtime.NumCPU()}
	deadline, limited := ctx.Deadline()
	switch missing := s.missing(); {
	case ctx.Err() != nil:
		return nil
	case len(missing) > 0 && last.Summary != "": // keep the result of a machine that could run it
		r.printf("%s %s", s.name, describe(missing))
		return nil
	case len(missing) > 0:
		res.Outcome, res.Reason = skipped, describe(missing)
	case limited && time.Until(deadline) < estimate:
		r.printf("%s was not started: it takes about %s; run it with a larger MINUTES", s.name, estimate)
		return nil
	default:
		if err := r.checkSource(); err != nil {
			return fmt.Errorf("%s was not started: %w", s.name, err)
		}
		log := filepath.Join(r.root, logDir, s.name+".log")
		r.printf("%s >%s (about %s)", res.Command, log, estimate)
		exit := r.execute(ctx, res.Command, log)
		output, err := os.ReadFile(log)
		if err != nil {
			return errors.Join(exit, err)
		}
		res.Seconds = int(time.Since(res.Started).Seconds())
		res.judge(s, exit, string(output))
		if ctx.Err() != nil {
			res.Outcome, res.Reason = skipped, "it was interrupted"
			if len(res.problems()) == 0 {
				r.printf("%s was interrupted", s.name)
				return nil
			}
		} else if err := r.checkSource(); err != nil && exit == nil { // a suite that fails may leave files in the source
			res.Outcome, res.Reason = skipped, "the source changed during the run"
			if len(res.problems()) == 0 {
				return fmt.Errorf("the result of %s is not recorded: %w", s.name, err)
			}
		}
	}
	r.printf("%s", strings.TrimSuffix(fmt.Sprintf("%s %s: %s", s.name, res.verdict(), res.Reason), ": "))
	return update(r.root, r.all, res)
}

func (r *runner) checkSource() error {
	now, err := identify(r.root)
	if err == nil && now.Digest != r.source.Digest {
		return errors.New("the source has changed during the run; see `git status`")
	}
	return err
}

func (r *runner) execute(ctx context.Context, command, log string) error {
	if err := os.MkdirAll(filepath.Dir(log), 0o755); err != nil {
		return err
	}
	out, err := os.Create(log)
	if err != nil {
		return err
	}
	defer out.Close()
	// `make verify` has built the binary, and other suites may be running it.
	cmd := exec.CommandContext(ctx, "sh", "-c", "exec "+command+" --assume-old=build")
	cmd.Dir, cmd.Stdout, cmd.Stderr = r.root, out, out
	cmd.Env = slices.DeleteFunc(os.Environ(), func(entry string) bool {
		return !inherited.MatchString(entry) || strings.HasPrefix(entry, "GOFLAGS=") // it could contain -skip
	})
	cmd.SysProcAttr, cmd.WaitDelay = &syscall.SysProcAttr{Setpgid: true}, stopTime
	signal := func(s syscall.Signal) error { return syscall.Kill(-cmd.Process.Pid, s) }
	cmd.Cancel = func() error { return signal(syscall.SIGINT) }
	if err = cmd.Run(); ctx.Err() == nil || cmd.Process == nil {
		return err
	}
	if testkit.Poll(context.Background(), stopTime, func() error {
		if signal(0) == nil {
			return errors.New("the process group is not empty")
		}
		return nil
	}) != nil {
		return errors.Join(err, signal(syscall.SIGKILL))
	}
	return err
}

// inherited matches the variables that suites inherit: those of the toolchains, and the locations of
// programs. Any other variable, such as ONLY or SEEDS, could shrink a suite without a record.
// Under sudo, git needs SUDO_UID to accept the repository of another user.
var inherited = regexp.MustCompile(`^(PATH|HOME|USER|SUDO_UID|TMPDIR|LANG|CC|GO\w*|XDG_\w+|SSL_\w+|NODE_\w+|(?i:\w+_proxy|npm_\w+)|` +
	`HOLDFAST_RELEASE_\w+|HOLDFAST_ETCD_PROGRAMS|RELEASES|ETCD34|ROOTS|CNI_PATH)=`)
