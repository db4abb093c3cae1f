//go:build !unix

package contexts

import "os"

// lock locks nothing on this system.
func lock(string) (unlock func(), err error) { return func() {}, nil }

func lockShared(*os.File) {}

func unlocked(*os.File) bool { return false }
