package archtest

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestNoBinaries: programs are built and not committed.
func TestNoBinaries(t *testing.T) {
	t.Parallel()
	root, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("git", "ls-files", "-z")
	cmd.Dir = root
	out, err := cmd.Output()
	if err != nil {
		t.Skipf("not a git clone, or git is missing: %v", err)
	}
	for name := range strings.SplitSeq(strings.TrimSuffix(string(out), "\x00"), "\x00") {
		f, err := os.Open(filepath.Join(root, name))
		if err != nil {
			continue // removed, and the removal is not committed yet
		}
		start := make([]byte, 4)
		if _, err := io.ReadFull(f, start); err == nil && bytes.Equal(start, []byte("\x7fELF")) {
			t.Errorf("%s is an executable: git rm --cached it, and let .gitignore name it", name)
		}
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	}
}
