package clustertest

import (
	"fmt"
	"hash/crc32"
	"os"
	"slices"
	"syscall"

	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// isPreview reports whether a commit is one of the releases before 1.0.0-rc.1.
func isPreview(commit string) bool {
	return slices.Contains([]string{"9c6d4d8", "c21bc77", "5cc2894"}, commit[:7])
}

// previewScript runs a preview with its own command names. It keeps the name under which it was
// called, which selects etcd or Consul, and exec keeps the process ID for signals.
const previewScript = `#!/bin/bash
case "$1 $2" in
'backup create') set -- backup "${@:3}" ;;
'ca create') set -- ca init "${@:3}" ;;
'ca disable') set -- ca end "${@:3}" ;;
'cert list') set -- ca certs "${@:3}" ;;
'cert issue' | 'cert renew' | 'cert revoke') set -- ca "${@:2}" ;;
'rotate data-keys') set -- seal rotate "${@:3}" ;;
'rotate kek') set -- seal rotate --kek "${@:3}" ;;
'rotate kms') set -- kms rotate "${@:3}" ;;
'standby run') set -- follow "${@:3}" ;;
'standby promote') set -- follow take-over "${@:3}" ;;
'standby '*) set -- follow "${@:2}" ;;
esac
exec -a "$0" %s "$@"
`

// withCurrentNames returns a program that runs the binary of a preview, and accepts the current
// command names. It is a script, so that it also serves the tests that use a shell.
func withCurrentNames(t testkit.TB, binary string) string {
	t.Helper()
	name := fmt.Sprintf("holdfast-preview-%08x", crc32.ChecksumIEEE([]byte(binary)))
	return program(t, name, func(path string) error {
		// A child that inherited the open file would make the script fail with ETXTBSY.
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()

		if err := os.WriteFile(path+".new", fmt.Appendf(nil, previewScript, shell.Quote(binary)), 0o755); err != nil {
			return err
		}
		return os.Rename(path+".new", path)
	})
}
