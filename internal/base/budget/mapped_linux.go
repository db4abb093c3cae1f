package budget

import "syscall"

// mapped allocates n bytes outside the Go heap. It returns nil on failure, in which case the caller
// must use the heap.
func mapped(n int) []byte {
	region, err := syscall.Mmap(-1, 0, n, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		return nil
	}
	return region
}

func unmap(region []byte) {
	if region != nil {
		_ = syscall.Munmap(region) // fails only for memory that is not mapped
	}
}

// discard returns the pages of region to the operating system but leaves the region mapped.
func discard(region []byte) {
	if region != nil {
		_ = syscall.Madvise(region, syscall.MADV_DONTNEED) // fails for locked pages, which unmap frees later
	}
}
