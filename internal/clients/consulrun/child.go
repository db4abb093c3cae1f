package consulrun

import (
	"bytes"
	"cmp"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Command describes the child process of a lock or a watch.
type Command struct {
	Args           []string
	Shell          bool     // join Args into one script and run it with $SHELL
	Env            []string // variables that override the environment of this process
	Stdin          io.Reader
	Stdout, Stderr io.Writer
}

// Child is a running child process. The child stays in its parent's process group, so it can use
// the terminal and receives signals sent to the group.
type Child struct {
	process *os.Process
	done    chan struct{}
	err     error
}

// Start starts the command with one additional environment variable.
func (c Command) Start(variable string) (*Child, error) {
	args := c.Args
	if c.Shell {
		shell, flag := "/bin/sh", "-c"
		if runtime.GOOS == "windows" {
			shell, flag = "cmd", "/C"
		}
		args = []string{cmp.Or(os.Getenv("SHELL"), shell), flag, strings.Join(args, " ")}
	}
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = append(append(os.Environ(), c.Env...), variable), c.Stdin, c.Stdout, c.Stderr
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	child := &Child{process: cmd.Process, done: make(chan struct{})}
	go func() {
		defer close(child.done)
		child.err = cmd.Wait()
	}()
	return child, nil
}

// Pid returns the process ID.
func (c *Child) Pid() int { return c.process.Pid }

// Done returns a channel that is closed when the process exits.
func (c *Child) Done() <-chan struct{} { return c.done }

// Wait waits for the process, and returns an error unless its exit code is 0.
func (c *Child) Wait() error {
	<-c.done
	return c.err
}

// Stop sends the process the given signal, then SIGTERM, and kills it after the grace period.
// Shells do not forward signals, so on Linux Stop also terminates any descendants that outlive the
// process, within the same grace period.
func (c *Child) Stop(first os.Signal, grace time.Duration) {
	family := descendants(c.Pid())
	over := time.After(grace)
	if first != syscall.SIGTERM {
		_ = c.process.Signal(first) // any failure is detected when sending the next signal
	}
	if c.process.Signal(syscall.SIGTERM) != nil {
		over = time.After(0) // the process has exited, or the platform does not support signals
	}
	defer func() {
		select {
		case <-c.done:
		default:
			family = append(descendants(c.Pid()), family...)
		}
		for _, p := range append([]*os.Process{c.process}, family...) {
			_ = p.Kill() // most descendants have already exited
		}
		<-c.done
	}()
	select {
	case <-c.done:
	case <-over:
		return
	}
	for _, p := range family {
		_ = p.Signal(syscall.SIGTERM) // the process may have exited
	}
	for slices.ContainsFunc(family, func(p *os.Process) bool { return parentOf(p.Pid) != 0 }) {
		select {
		case <-time.After(20 * time.Millisecond):
		case <-over:
			return
		}
	}
}

// descendants returns the descendants of pid, or nil on a system without /proc. On Linux,
// os.Process is safe against PID reuse.
func descendants(pid int) (family []*os.Process) {
	names, _ := os.ReadDir("/proc") // empty on error
	children := map[int][]int{}
	for _, name := range names {
		if id, err := strconv.Atoi(name.Name()); err == nil {
			parent := parentOf(id)
			children[parent] = append(children[parent], id)
		}
	}
	for queue := children[pid]; len(queue) > 0; queue = queue[1:] {
		if p, err := os.FindProcess(queue[0]); err == nil {
			family = append(family, p)
		}
		below := children[queue[0]]
		delete(children, queue[0])
		queue = append(queue, below...)
	}
	return family
}

// parentOf returns the parent PID of a process, or 0 if the process has exited.
func parentOf(pid int) int {
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat") // empty if the process has exited
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) < 2 || string(fields[0]) == "Z" {
		return 0
	}
	parent, _ := strconv.Atoi(string(fields[1])) // this field is always numeric
	return parent
}
