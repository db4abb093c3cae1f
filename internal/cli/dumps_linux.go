package cli

import "syscall"

// keepOutOfDumps disables core dumps of this process, because its memory contains keys: the kernel writes no core file, passes none to a
// collector, and lets only root read the memory. It ignores errors, because they should not prevent a start. Child processes may enable core
// dumps again.
func keepOutOfDumps() {
	limit := syscall.Rlimit{}
	if err := syscall.Getrlimit(syscall.RLIMIT_CORE, &limit); err == nil {
		limit.Cur = 0
		_ = syscall.Setrlimit(syscall.RLIMIT_CORE, &limit)
	}
	_, _, _ = syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_DUMPABLE, 0, 0)
}
