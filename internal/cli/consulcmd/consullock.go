package consulcmd

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/consulrun"
)

// childGrace is the time between SIGTERM and SIGKILL for the child of lock and watch.
const childGrace = 5 * time.Second

// WrapperArgs returns the arguments of `consul` and reports whether the command line runs lock or
// watch. The lock and watch commands run the user's programs, which must inherit the user's umask
// and resource limits. Neither command holds keys, so process hardening is not required.
func WrapperArgs(line []string) (args []string, ok bool) {
	switch {
	case strings.TrimSuffix(filepath.Base(line[0]), ".exe") == "consul":
		args = line[1:]
	case len(line) > 1 && line[1] == "consul":
		args = line[2:]
	}
	return args, len(args) > 0 && (args[0] == "lock" || args[0] == "watch")
}

// childFlags defines -shell and returns the child command, which writes directly to the standard
// output and error of this process.
func childFlags(set *flag.FlagSet, std streams) *consulrun.Command {
	c := &consulrun.Command{Stdout: std.out, Stderr: std.err}
	if f, ok := cmdutil.OutputFile(std.out); ok {
		c.Stdout = f
	}
	set.BoolVar(&c.Shell, "shell", true, "run the command with $SHELL, or with /bin/sh if it is not set")
	return c
}

// stopSignal is the cause of a context that was canceled by a signal.
type stopSignal struct{ os.Signal }

func (s stopSignal) Error() string { return s.String() }

// untilSignal returns a context that is canceled by SIGINT, SIGTERM, SIGQUIT, SIGABRT or, except
// under nohup, SIGHUP. Until stop is called, further signals and SIGPIPE are ignored, because they
// would terminate this process and leave its child running.
func untilSignal() (ctx context.Context, stop func()) {
	signals, unread := make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGQUIT, syscall.SIGABRT)
	signal.Notify(unread, syscall.SIGPIPE) // not signal.Ignore, which the child would inherit
	if !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(signals, syscall.SIGHUP)
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	go func() {
		select {
		case s := <-signals:
			cancel(stopSignal{s})
		case <-ctx.Done():
		}
	}()
	return ctx, func() { signal.Stop(signals); signal.Stop(unread); cancel(nil) }
}

// signalOf returns the signal that canceled ctx, or SIGTERM if no signal did.
func signalOf(ctx context.Context) os.Signal {
	if s, ok := errors.AsType[stopSignal](context.Cause(ctx)); ok {
		return s.Signal
	}
	return syscall.SIGTERM
}

// consulLock runs a command while holding a lock or a semaphore slot.
func consulLock(args []string, std streams) error {
	set, c := clientFlags("lock")
	command := childFlags(set, std)
	var o consulrun.LockOptions
	set.IntVar(&o.Limit, "n", 1, "maximum number of lock holders; all contenders must use the same value")
	set.StringVar(&o.Name, "name", "", "name of the session (default: derived from the command)")
	set.IntVar(&o.MonitorRetries, "monitor-retry", 3, "number of consecutive server errors to tolerate before the lock is considered lost")
	timeout := func(text string) (err error) { o.Timeout, err = userfile.ParseDuration(text); return err }
	set.Func("timeout", "maximum `duration` to wait for the lock (default: no limit)", timeout)
	set.Func("try", "deprecated: use -timeout `duration`", timeout)
	childCode := set.Bool("child-exit-code", false, "exit with status 2 if the child process fails")
	passStdin := set.Bool("pass-stdin", false, "pass standard input to the command")
	verbose := set.Bool("verbose", false, "enable verbose output")
	if err := parse(set, args, std, "lock [flags] PREFIX COMMAND...", 0, -1); err != nil {
		return err
	}
	switch {
	case o.Limit < 1:
		return std.fail("Lock holder limit must be positive")
	case set.NArg() < 2:
		return std.fail("Key prefix and child command must be specified")
	case o.Timeout < 0:
		return std.fail("Timeout must be positive")
	case o.MonitorRetries < 0:
		return std.fail("Number for 'monitor-retry' must be >= 0")
	}
	o.Prefix, command.Args = strings.TrimPrefix(set.Arg(0), "/"), set.Args()[1:]
	if !consultypes.CleanKey(o.Prefix) {
		return consultypes.ErrUncleanKey
	}
	if o.Name == "" {
		o.Name = fmt.Sprintf("Consul lock for '%s' at '%s'", strings.Join(command.Args, " "), o.Prefix)
	}
	if *passStdin {
		command.Stdin = std.in
	}
	steps := io.Discard
	if *verbose {
		steps = std.out
	}
	c.Stale = false // only the leader can confirm a lock
	if err := c.checkReachable(std); err != nil {
		return err
	}
	command.Env = c.tokenEnv
	if o.Limit == 1 {
		fmt.Fprintf(steps, "Setting up lock at path: %s\n", o.Key())
	} else {
		fmt.Fprintf(steps, "Setting up semaphore (limit %d) at prefix: %s\n", o.Limit, o.Prefix)
	}
	fmt.Fprintln(steps, "Attempting lock acquisition")
	ctx, stop := untilSignal()
	defer stop()
	lock, err := consulrun.Acquire(ctx, c.api(), o)
	if errors.Is(err, consulrun.ErrNotAcquired) {
		return std.fail("Shutdown triggered or timeout during lock acquisition")
	}
	if err != nil {
		return std.failWith("Lock acquisition failed", err)
	}
	failed := runLocked(ctx, lock, command, steps, std)
	if err := lock.Release(ctx); err != nil {
		return std.failWith("Lock release failed", err)
	}
	switch removed, err := lock.Remove(ctx); {
	case err != nil:
		return std.failWith("Lock cleanup failed", err)
	case removed:
		fmt.Fprintln(steps, "Cleanup succeeded")
	default:
		fmt.Fprintln(steps, "Cleanup aborted, lock in use")
	}
	if failed && *childCode {
		return cmdutil.ExitCode(2)
	}
	return nil
}

// runLocked runs a command until it exits, the lock is lost, or ctx is canceled. As in Consul, a
// command that had to be stopped does not count as failed.
func runLocked(ctx context.Context, lock *consulrun.Lock, command *consulrun.Command, steps io.Writer, std streams) (failed bool) {
	fmt.Fprintln(steps, "Starting handler")
	child, err := command.Start("CONSUL_LOCK_HELD=true")
	if err != nil {
		fmt.Fprintf(std.err, "Error starting handler: %v\n", err)
		return true
	}
	exited := func() bool {
		if err := child.Wait(); err != nil {
			fmt.Fprintf(std.err, "Error running handler: %v\n", err)
			return true
		}
		return false
	}
	select {
	case <-child.Done():
		fmt.Fprintln(steps, "Child terminated, releasing lock")
		return exited()
	case <-ctx.Done():
		fmt.Fprintln(steps, "Shutdown triggered, killing child")
	case <-lock.Lost():
		fmt.Fprintln(steps, "Lock lost, killing child")
		fmt.Fprintf(std.err, "Lock lost: %v\n", lock.Cause())
	}
	fmt.Fprintf(steps, "Terminating child pid %d\n", child.Pid())
	child.Stop(signalOf(ctx), childGrace)
	exited()
	fmt.Fprintln(steps, "Child terminated")
	return false
}
