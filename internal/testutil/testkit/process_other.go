//go:build !linux

package testkit

import "syscall"

func childAttributes() *syscall.SysProcAttr { return nil }

func commandAttributes() *syscall.SysProcAttr { return nil }

func killGroup(int) {}
