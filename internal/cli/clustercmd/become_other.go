//go:build !unix

package clustercmd

import (
	"errors"
	"os"
	"os/exec"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// becomeEtcdctl runs this binary as etcdctl in a child process and returns its exit code.
func becomeEtcdctl(args, env []string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := &exec.Cmd{Path: self, Args: append([]string{"etcdctl"}, args...), Env: env, Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr}
	err = cmd.Run()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		return cmdutil.ExitCode(exit.ExitCode())
	}
	return err
}
