package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// stopTime is how long an interrupted check has to remove its mounts and namespaces.
const stopTime = 30 * time.Second

// spareTime is what a check may take beyond three times its minutes, which are zero in the gate. It
// exceeds the gate's timeout for `go test`, whose stack traces say more about a test that hangs.
const spareTime = time.Hour

// runner runs checks, and provides what they need.
type runner struct {
	options
	requirements []requirement
	spareTime    time.Duration

	printing sync.Mutex

	providing sync.Mutex
	met       map[string]bool  // by the name of a requirement
	built     map[string]error // by the name of a requirement
}

func newRunner(o options) *runner {
	return &runner{options: o, requirements: requirements, spareTime: spareTime, met: map[string]bool{}, built: map[string]error{}}
}

func (r *runner) printf(format string, args ...any) {
	r.printing.Lock()
	defer r.printing.Unlock()
	fmt.Fprintf(r.out, "%s  %s\n", time.Now().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

// logOf returns the file for the output of a task, relative to the root.
func logOf(t task) string { return filepath.Join(logDir, t.lane, t.name+".log") }

// logHeader returns the start of the log of a command.
func logHeader(command string) string { return "$ " + command + "\n" }

// run runs a task, and prints its outcome.
func (r *runner) run(ctx context.Context, t task) result {
	res := result{task: t}
	if ctx.Err() != nil {
		res.failure = "not started, because the run was interrupted"
		return res
	}
	if err := r.provide(ctx, t); err != nil {
		res.failure = err.Error()
		r.printf("%s %s", t, res.failure)
		return res
	}

	r.printf("%s started; its log is %s", t, logOf(t))
	limit := r.spareTime + 3*time.Duration(t.minutes)*time.Minute
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	script := r.script(t)
	began := time.Now()
	exit := r.execute(limited, script, logOf(t))
	late := limited.Err() != nil
	res.took = time.Since(began).Round(time.Second)

	output, err := os.ReadFile(filepath.Join(r.root, logOf(t)))
	res.judge(errors.Join(exit, err), strings.TrimPrefix(string(output), logHeader(script)))
	res.finished = ctx.Err() == nil
	if !res.finished {
		res.failure = "interrupted"
	} else if late {
		res.failure = "did not finish within " + limit.String()
	}

	r.printf("%s %s (%s)", t, res.outcome(), res.took)
	return res
}

// execute runs a shell command in its own process group, and writes its output to a log. No process
// of that group outlasts the call.
func (r *runner) execute(ctx context.Context, command, log string) error {
	log = filepath.Join(r.root, log)
	if err := os.MkdirAll(filepath.Dir(log), 0o755); err != nil {
		return err
	}
	out, err := os.Create(log)
	if err != nil {
		return err
	}
	defer out.Close()
	fmt.Fprint(out, logHeader(command))

	cmd, err := r.shell(ctx, command)
	if err != nil {
		return err
	}
	cmd.Stdout, cmd.Stderr = out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.WaitDelay = stopTime
	signalGroup := func(s syscall.Signal) error { return syscall.Kill(-cmd.Process.Pid, s) }
	cmd.Cancel = func() error { return signalGroup(syscall.SIGINT) }

	err = cmd.Run()
	if cmd.Process == nil {
		return err
	}
	if ctx.Err() == nil {
		// What the check has left behind would take ports and cores from later checks.
		_ = signalGroup(syscall.SIGTERM) // fails if the group is empty
	}

	// The shell has exited, but its children may still be cleaning up.
	stillRunning := testkit.Poll(context.Background(), stopTime, func() error {
		if signalGroup(0) == nil {
			return errors.New("the process group is not empty")
		}
		return nil
	})
	if stillRunning != nil {
		return errors.Join(err, signalGroup(syscall.SIGKILL))
	}
	return err
}

// shell returns a command with the environment of a check. $ROOT is the root of the repository.
func (r *runner) shell(ctx context.Context, command string) (*exec.Cmd, error) {
	root, err := filepath.Abs(r.root)
	if err != nil {
		return nil, err
	}

	cmd := exec.CommandContext(ctx, "bash", "-e", "-o", "pipefail", "-c", command)
	cmd.Dir = root
	cmd.Env = slices.DeleteFunc(os.Environ(), func(entry string) bool { return !inherited.MatchString(entry) })
	cmd.Env = append(cmd.Env,
		"ROOT="+root,
		"GOWORK=off", // A go.work above the repository could replace the modules that the commit pins.
		"PATH="+filepath.Join(root, toolDir)+":"+os.Getenv("PATH"),
		"HOLDFAST_BIN="+filepath.Join(root, "bin/holdfast"),
	)
	return cmd, nil
}

// inherited matches the variables that checks inherit: those of the toolchains, and the locations of
// programs. Any other variable could shrink a check without a trace in the report. Under sudo, git
// needs SUDO_UID to accept the repository of another user.
var inherited = regexp.MustCompile(`^(HOME|USER|SUDO_UID|TMPDIR|LANG|CI|CC|CGO_ENABLED|GO\w*|XDG_\w+|SSL_\w+|` +
	`NODE_(EXTRA_CA_CERTS|USE_\w+)|(?i:\w+_proxy|npm_\w+)|HOLDFAST_RELEASE_\w+|HOLDFAST_ETCD_PROGRAMS|ETCD34|CNI_PATH)=`)

var selectsTests = regexp.MustCompile(`(^|[\s'"])--?(test\.)?(run|skip|short|list)\b`)

// checkGoFlags refuses the flags with which `go test` would omit tests without reporting them.
func checkGoFlags(flags string) error {
	if flag := selectsTests.FindString(flags); flag != "" {
		return fmt.Errorf("GOFLAGS contains %s, which would omit tests; remove it", strings.Trim(flag, ` '"`))
	}
	return nil
}
