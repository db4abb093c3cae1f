package budget

import "syscall"

// mapped returns n bytes outside of Go's heap; nil if that fails, and the heap has to be used.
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

// discard gives the pages of region back to the system and leaves it mapped. It reports whether it did.
func discard(region []byte) bool {
	return region != nil && syscall.Madvise(region, syscall.MADV_DONTNEED) == nil
}
