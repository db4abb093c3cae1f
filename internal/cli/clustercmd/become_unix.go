//go:build unix

package clustercmd

import (
	"fmt"
	"os"
	"syscall"
)

// becomeEtcdctl replaces this process with the same binary running as etcdctl. The etcdctl package
// sets global variables, so etcdctl must run in a separate process.
func becomeEtcdctl(args, env []string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	return fmt.Errorf("failed to start etcdctl: %w", syscall.Exec(self, append([]string{"etcdctl"}, args...), env))
}
