//go:build !linux

package testkit

import "syscall"

func childAttributes() *syscall.SysProcAttr { return nil }
