package gctune

import "runtime/debug"

// ReleaseStartup returns the garbage from the start of the process to the operating system. An idle
// process would otherwise keep it until the next periodic collection.
func ReleaseStartup() { debug.FreeOSMemory() }
