//go:build !linux

package blobstore

import "errors"

func renameNoReplace(string, string) error { return errors.ErrUnsupported }
