//go:build !unix

package node

import "errors"

// setReuse returns an error: this system has no such options.
func setReuse(uintptr, bool, bool) error {
	return errors.New("--socket-reuse-port and --socket-reuse-address are not supported on this system")
}
