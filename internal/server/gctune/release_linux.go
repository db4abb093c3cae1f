package gctune

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// unmapExecutable removes the executable's code and constants from the resident set. The pages
// stay in the page cache, where the kernel can reclaim them first, and a minor fault maps each page
// again when the process uses it. A failure only leaves the pages mapped.
func unmapExecutable() {
	path, err := os.Executable()
	if err != nil {
		return
	}
	smaps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		return
	}
	for _, m := range unmodified(string(smaps), path) {
		_, _, _ = unix.Syscall(unix.SYS_MADVISE, m.start, m.end-m.start, unix.MADV_DONTNEED)
	}
}

// mapping is a range of addresses.
type mapping struct{ start, end uintptr }

// unmodified returns the read-only mappings of a file that are identical to the file. It omits
// mappings with private copies of pages, such as relocated pointers or a debugger's breakpoints,
// because the kernel would discard those copies.
func unmodified(smaps, path string) (all []mapping) {
	var m mapping
	var eligible bool
	for line := range strings.Lines(smaps) {
		switch f := strings.Fields(line); {
		case len(f) < 2:
		case !strings.HasSuffix(f[0], ":"):
			_, err := fmt.Sscanf(f[0], "%x-%x", &m.start, &m.end)
			eligible = err == nil && m.start < m.end && (f[1] == "r--p" || f[1] == "r-xp") && strings.HasSuffix(line, " "+path+"\n")
		case f[0] == "Anonymous:" || f[0] == "Swap:":
			eligible = eligible && f[1] == "0"
		case f[0] == "VmFlags:" && eligible: // the last line of a mapping
			all, eligible = append(all, m), false
		}
	}
	return all
}
