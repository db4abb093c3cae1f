//go:build !linux

package datadir

func setKeyPath(_, _ string) {}

func keyPath(string) string { return "" }
