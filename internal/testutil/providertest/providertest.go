// Package providertest runs key providers for tests: a Kubernetes KMS v2 plugin in this process,
// the TPM emulator swtpm, and Vault.
//
// Every provider has the methods Location, Stop and Start. A provider keeps its keys and its
// location across a restart, and is stopped and removed when the test finishes. A test that needs a
// missing program is skipped. Call Stop and Start from one goroutine at a time.
package providertest

import (
	"os"
	"os/exec"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TB is the part of testing.TB that this package uses. Fatalf and Skipf must not return.
type TB interface {
	Helper()
	Cleanup(func())
	Fatalf(format string, args ...any)
	Skipf(format string, args ...any)
}

func must(t TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("providertest: %v", err)
	}
}

// shortDir returns a temporary directory whose path leaves room for the name of a Unix socket.
func shortDir(t TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "provider")
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// program returns the path in the environment variable, or else looks for name on the PATH.
func program(t TB, name, variable string) string {
	t.Helper()
	if path := os.Getenv(variable); path != "" {
		return path
	}
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("this test needs %s: install it on the PATH, or set %s to its path", name, variable)
	}
	return path
}

// process is a child process that can be started repeatedly.
type process struct {
	t      TB
	log    testkit.Log
	cmd    *exec.Cmd // nil while stopped
	exited chan struct{}
}

func (p *process) start(ready func() bool, path string, args ...string) {
	p.t.Helper()
	cmd, exited := exec.Command(path, args...), make(chan struct{})
	cmd.Stdout, cmd.Stderr = &p.log, &p.log
	must(p.t, cmd.Start())
	p.cmd, p.exited = cmd, exited
	go func() {
		_ = cmd.Wait() // The process is normally killed.
		close(exited)
	}()
	p.until(ready)
}

func (p *process) until(ready func() bool) {
	p.t.Helper()
	deadline := time.After(time.Minute)
	for !ready() {
		select {
		case <-time.After(20 * time.Millisecond):
		case <-p.exited:
			p.t.Fatalf("%s exited:\n%s", p.cmd.Path, &p.log)
		case <-deadline:
			p.t.Fatalf("%s did not become ready:\n%s", p.cmd.Path, &p.log)
		}
	}
}

// Stop kills the program and waits until it has exited. It does nothing if the program is stopped.
func (p *process) Stop() {
	if p.cmd != nil {
		_ = p.cmd.Process.Kill() // It fails only if the process has already exited.
		<-p.exited
		p.cmd = nil
	}
}

// Pause suspends the running program, so that it accepts connections but does not respond.
func (p *process) Pause() { must(p.t, suspend(p.cmd.Process, true)) }

// Resume reverses Pause.
func (p *process) Resume() { must(p.t, suspend(p.cmd.Process, false)) }
