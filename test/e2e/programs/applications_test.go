package programs

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

func TestApplicationPage(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 1, clustertest.Listen(clustertest.ConsulHTTP))
	block := func(mark string) string {
		_, code, _ := strings.Cut(fixture.CodeBlock(t, "start/applications.md", mark), "\n")
		return code
	}
	// Only holdfast gets the admin's home directory, so Go keeps its caches.
	admin := fmt.Sprintf("holdfast() { env -i HOME=%q %q \"$@\"; }\n", c.Admin.Path("home"), clustertest.Binary(t))
	for _, file := range []string{"main.py", "main.go"} {
		cmd := exec.CommandContext(t.Context(), "bash", "-ec", admin+block("access")+block("run "+file))
		cmd.Dir = t.TempDir()
		testkit.Check(t, os.WriteFile(filepath.Join(cmd.Dir, file), []byte(block(file)), 0o600))
		if out, err := cmd.CombinedOutput(); err != nil || !strings.HasSuffix(string(out), block("output")) {
			t.Errorf("%s did not print the documented output: %v\n%s", file, err, out)
		}
	}
}
