//go:build !unix

package contexts

// lock locks nothing on this system.
func lock(string) (unlock func(), err error) { return func() {}, nil }
