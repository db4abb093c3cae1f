//go:build !linux

package cmdutil

import (
	"errors"
	"os"
)

// Only Linux has admin sockets, so other systems never borrow a certificate.

func memoryFile(string) (*os.File, error) { return nil, errors.ErrUnsupported }

func keepAcrossExec(*os.File) error { return errors.ErrUnsupported }

// KeepFromChildren does nothing, because no file is borrowed.
func KeepFromChildren(...string) {}
