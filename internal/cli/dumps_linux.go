package cli

import "syscall"

// disableCoreDumps disables core dumps of this process, because its memory contains keys. With core
// dumps disabled, the kernel writes no core file, passes no dump to a collector, and allows only
// root to read the process memory. Errors are ignored so that a failure does not prevent startup.
// Child processes may enable core dumps again.
func disableCoreDumps() {
	limit := syscall.Rlimit{}
	if err := syscall.Getrlimit(syscall.RLIMIT_CORE, &limit); err == nil {
		limit.Cur = 0
		_ = syscall.Setrlimit(syscall.RLIMIT_CORE, &limit)
	}
	_, _, _ = syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_DUMPABLE, 0, 0)
}
