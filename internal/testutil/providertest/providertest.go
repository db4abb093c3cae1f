// Package providertest runs key providers for tests: a Kubernetes KMS v2 plugin in this process,
// the TPM emulator swtpm, and Vault.
//
// Every provider has the methods Location, Stop and Start. A provider keeps its keys and its
// location across a restart, and is stopped and removed when the test finishes. A test that needs a
// missing program is skipped, and a testkit.Scope fails. Call Stop and Start from one goroutine at
// a time.
package providertest

import (
	"os"
	"os/exec"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// program returns the path in the environment variable, or else looks for name on the PATH.
func program(t testkit.TB, name, variable string) string {
	t.Helper()
	if path := os.Getenv(variable); path != "" {
		return path
	}
	path, err := exec.LookPath(name)
	if err != nil {
		stop := t.Fatalf
		if test, ok := t.(interface{ Skipf(string, ...any) }); ok {
			stop = test.Skipf
		}
		stop("this test needs %s: install it on the PATH, or set %s to its path", name, variable)
	}
	return path
}

// external is a provider that runs as a program.
type external struct {
	t         testkit.TB
	path, dir string
	process   *testkit.Process // the latest process, or nil
}

// Stop kills the program and waits until it has exited. It does nothing if the program is stopped.
func (p *external) Stop() { p.process.Kill() }

// Pause suspends the running program, so that it accepts connections but does not respond.
func (p *external) Pause() { testkit.Check(p.t, suspend(p.process.Cmd.Process, true)) }

// Resume reverses Pause.
func (p *external) Resume() { testkit.Check(p.t, suspend(p.process.Cmd.Process, false)) }
