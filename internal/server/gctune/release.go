package gctune

import "runtime/debug"

// ReleaseStartup releases the memory that only the start of the process needed: its garbage, and
// the pages of the executable that package initializers and option parsing have touched.
func ReleaseStartup() {
	debug.FreeOSMemory()
	unmapExecutable()
}
