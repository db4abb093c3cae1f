//go:build !linux

package service

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
)

// systemd runs only on Linux. On other systems, Open fails when it calls lock.

func detach(*exec.Cmd)      {}
func lock(*os.File) error   { return errors.ErrUnsupported }
func owner(fs.FileInfo) int { return -1 }
func group(fs.FileInfo) int { return 0 }

func device(fs.FileInfo) uint64            { return 0 }
func openPrivate(string) (*os.File, error) { return nil, errors.ErrUnsupported }
