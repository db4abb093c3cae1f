package gctune

import (
	"fmt"
	"os"
	"slices"
	"testing"
)

// TestUnmodified: a mapping is never released if the file cannot restore its contents.
func TestUnmodified(t *testing.T) {
	entry := func(at int, mode, path string, anonymous, swap int) string {
		return fmt.Sprintf("%x-%x %s 00000000 fe:00 99     %s\nRss: 8 kB\nAnonymous: %d kB\nSwap: %d kB\nVmFlags: rd\n", at, at+0x1000, mode, path, anonymous, swap)
	}
	const path = "/opt/my tools/holdfast"
	smaps := entry(0x1000, "r-xp", path, 0, 0) + entry(0x2000, "r--p", path, 4, 0) + entry(0x3000, "r--p", path, 0, 4) +
		entry(0x4000, "rw-p", path, 0, 0) + entry(0x5000, "r--p", "", 0, 0) + entry(0x6000, "r--p", "/lib/libc.so", 0, 0) +
		entry(0x7000, "r--p", path, 0, 0) + "8000-9000 r--p 00000000 fe:00 99 " + path + "\nRss: 8 kB\n"
	if got, want := unmodified(smaps, path), []mapping{{0x1000, 0x2000}, {0x7000, 0x8000}}; !slices.Equal(got, want) {
		t.Errorf("got %x, want %x", got, want)
	}
}

func TestUnmapExecutable(t *testing.T) {
	filePages := func() (n int) {
		statm, err := os.ReadFile("/proc/self/statm")
		if err == nil {
			_, err = fmt.Sscan(string(statm), new(int), new(int), &n)
		}
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	path, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	smaps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Fatal(err)
	}
	if len(unmodified(string(smaps), path)) == 0 {
		t.Errorf("no mapping of %s can be released", path)
	}
	before := filePages()
	ReleaseStartup() // the process must survive this call
	t.Logf("%d pages of files were resident, and %d are now", before, filePages())
}
