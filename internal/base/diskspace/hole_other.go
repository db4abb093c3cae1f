//go:build !linux

package diskspace

import "errors"

func punchHole(uintptr, int64, int64) error { return errors.ErrUnsupported }
