package fdlimit

import "syscall"

// Current returns the limit of this process, which an admin can change while it runs.
func Current() Limit {
	var l syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l) != nil {
		return unlimited
	}
	return Limit(min(l.Cur, uint64(unlimited)))
}
