//go:build !linux

package objects

import "errors"

func renameNoReplace(string, string) error { return errors.ErrUnsupported }
