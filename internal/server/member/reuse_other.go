//go:build !unix

package member

import "errors"

// setReuse always returns an error, because this system does not support the socket options.
func setReuse(uintptr, bool, bool) error {
	return errors.New("--socket-reuse-port and --socket-reuse-address are not supported on this system")
}
