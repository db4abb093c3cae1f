package testkit

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"time"
)

// Process is a child process that does not outlive its test.
type Process struct {
	Cmd *exec.Cmd
	Log *Log // receives the output that Cmd does not send elsewhere

	t    TB
	done chan struct{}
	err  error
}

// Spawn starts cmd. The cleanup of t kills the process with its group, and prints its log if t has
// failed.
func Spawn(t TB, cmd *exec.Cmd) *Process {
	t.Helper()
	return SpawnFrom(t, cmd, nil)
}

// SpawnFrom is like Spawn, but first calls enter on the thread that starts cmd. Nothing else runs on
// that thread afterward, so enter may move it to another namespace.
func SpawnFrom(t TB, cmd *exec.Cmd, enter func() error) *Process {
	t.Helper()
	p := &Process{Cmd: cmd, Log: new(Log), t: t, done: make(chan struct{})}
	if cmd.Stdout == nil {
		cmd.Stdout = p.Log
	}
	if cmd.Stderr == nil {
		cmd.Stderr = p.Log
	}
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = childAttributes()
	}
	cmd.WaitDelay = 5 * time.Second // a grandchild may hold the output open
	started := make(chan error)
	go func() {
		runtime.LockOSThread() // the parent-death signal is tied to this thread
		var err error
		if enter != nil {
			err = enter()
		} else {
			defer runtime.UnlockOSThread() // ending the thread would signal the children that it started earlier
		}
		if err == nil {
			err = cmd.Start()
		}
		if started <- err; err == nil {
			p.err = cmd.Wait()
			close(p.done)
		}
	}()
	if err := <-started; err != nil {
		t.Fatalf("starting %s: %v", cmd, err)
	}
	t.Cleanup(func() {
		if t.Failed() && p.Log.String() != "" {
			t.Logf("%s:\n%s", p, p.Log.Tail())
		}
		if p.Running() { // otherwise, the kernel may have reused its ID
			killGroup(p.Pid())
		}
		p.Kill()
	})
	return p
}

// String returns the beginning of the command line, and the state of the process.
func (p *Process) String() string {
	if p.Running() {
		return fmt.Sprintf("%.120s (running)", p.Cmd)
	}
	return fmt.Sprintf("%.120s (%s)", p.Cmd, p.Cmd.ProcessState)
}

// Pid returns the process ID. Use Signal to send signals, because the kernel reuses IDs.
func (p *Process) Pid() int { return p.Cmd.Process.Pid }

// Done returns a channel that is closed when the process has exited.
func (p *Process) Done() <-chan struct{} { return p.done }

// Running reports whether the process has yet to exit. A nil process is not running.
func (p *Process) Running() bool {
	if p == nil {
		return false
	}
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Signal sends a signal to the process if it is running.
func (p *Process) Signal(s os.Signal) {
	if p != nil {
		_ = p.Cmd.Process.Signal(s) // it fails only after the process has exited
	}
}

// Wait waits until the process exits, and returns the result of exec.Cmd.Wait.
func (p *Process) Wait() error {
	p.t.Helper()
	return p.wait(Patience)
}

func (p *Process) wait(limit time.Duration) error {
	p.t.Helper()
	select {
	case <-p.done:
	case <-time.After(limit):
		p.t.Fatalf("%s did not exit within %s", p, limit)
	}
	return p.err
}

// Stop is like Wait, but sends SIGTERM and allows only the default grace period of Kubernetes.
func (p *Process) Stop() error {
	p.t.Helper()
	p.Signal(syscall.SIGTERM)
	return p.wait(30 * time.Second)
}

// Kill sends SIGKILL if the process is running, and waits until it has exited.
func (p *Process) Kill() {
	if p != nil {
		p.Signal(os.Kill)
		<-p.done
	}
}

// Eventually is like the function Eventually, but fails as soon as the process has exited.
func (p *Process) Eventually(what string, probe func() error) {
	p.t.Helper()
	Eventually(p.t, what, func() error {
		running, err := p.Running(), probe()
		if err != nil && !running {
			return Permanent(fmt.Errorf("%s has exited: %w", p, err))
		}
		return err
	})
}

// AwaitLog waits until the process has printed text.
func (p *Process) AwaitLog(text string) {
	p.t.Helper()
	p.Eventually(fmt.Sprintf("the log contains %q", text), func() error {
		if !p.Log.Contains(text) {
			return fmt.Errorf("process %d has not printed it", p.Pid())
		}
		return nil
	})
}

// Output runs cmd and returns its standard output. If cmd fails, the result also contains its
// standard error, and the error repeats both.
func Output(cmd *exec.Cmd) (string, error) {
	var stdout, stderr strings.Builder
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = commandAttributes()
	}
	runtime.LockOSThread() // the parent-death signal is tied to this thread
	defer runtime.UnlockOSThread()
	if err := cmd.Run(); err != nil {
		out := stdout.String() + stderr.String()
		return out, fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return stdout.String(), nil
}
