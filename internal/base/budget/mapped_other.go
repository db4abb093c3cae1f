//go:build !linux

package budget

func mapped(int) []byte { return nil }

func unmap([]byte) {}

func discard([]byte) {}
