package consulconf

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
)

func TestAdviceForCommonSlips(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, content, want string }{
		{"a.hcl", `data_dir = "C:\consul"`, "each backslash twice"},
		{"a.hcl", `data_dir = “/d”`, "straight double quotes"},
		{"consul.json.txt", minimal, "consul.json.txt"},
		{"a.json", `{"data_dir": "/d", "bind_addr": "127.0.0.1", "retry_join": ["127.0.0.1 :8301"]}`, "contains a space"},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, c.name), []byte(c.content), 0o600); err != nil {
			t.Fatal(err)
		}
		var said string
		if result, err := ParseFiles([]string{dir}, options()); err != nil {
			said = fmt.Sprint(err, fault.From(err).Hint)
		} else {
			said = fmt.Sprint(result.Warnings)
		}
		if !strings.Contains(said, c.want) {
			t.Errorf("%s: %s, want %q", c.content, said, c.want)
		}
	}
}
