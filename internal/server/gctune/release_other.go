//go:build !linux

package gctune

func unmapExecutable() {}
