package logs

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// A full log cannot be renamed if it is a mount point, or if its directory is read-only. Here, the
// backup's name is too long, which also stops root.
func TestFailedRotationDoesNotStopTheStart(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), strings.Repeat("x", 240)+".log")
	testkit.Check(t, os.WriteFile(path, make([]byte, 1<<20), 0o600))

	l, err := Open(config.Log{Outputs: []string{path}, Rotate: true, Rotation: `{"maxsize":1}`}, Streams{})
	testkit.Check(t, err)
	testkit.Check(t, l.Close())
}
