package clients

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// needsRealPrograms keeps a test out of CI, which has none of the programs.
func needsRealPrograms(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("`make verify LANE=programs` runs this test")
	}
	t.Parallel()
}

// renderTemplate lets consul-template render a file, and follow changes to a key and a service.
func renderTemplate(s *site, token string) error {
	register := func(node string, port int) {
		s.must("PUT /v1/catalog/register", object{"Node": node, "Address": "127.0.0.1", "Service": object{"Service": "db", "Port": port}}, nil)
	}
	register("db1", 5432)
	s.must("PUT /v1/kv/config/web/greeting", "hello", nil)
	s.must("PUT /v1/kv/config/web/pool/size", "4", nil)
	source := s.write("template", `{{ key "config/web/greeting" }};{{ range ls "config/web/pool" }}{{ .Key }};{{ end }}`+
		`{{ range service "db" }}{{ .Node }}:{{ .Port }};{{ end }}`)
	p := testkit.Spawn(s.t, s.client(token, "consul-template", "-consul-retry=false", "-template", source+":"+s.Path("output")))

	var rendered string
	renders := func(want string) error {
		previous := rendered
		testkit.Until(s.t, "the output changes", func() bool {
			text, _ := os.ReadFile(s.Path("output")) // missing until the first rendering
			rendered = string(text)
			return rendered != previous || !p.Running()
		})
		if rendered != want {
			return fmt.Errorf("consul-template has rendered %q instead of %q\n%s", rendered, want, p.Log)
		}
		return nil
	}
	if err := renders("hello;size;db1:5432;"); err != nil {
		return err
	}
	s.must("PUT /v1/kv/config/web/greeting", "welcome", nil)
	if err := renders("welcome;size;db1:5432;"); err != nil {
		return err
	}
	register("db2", 5433)
	return renders("welcome;size;db1:5432;db2:5433;")
}

// runPython runs testdata/client.py with the interpreter that sees Debian's packages.
func runPython(s *site, token string) error {
	script, err := filepath.Abs("testdata/client.py")
	check(s.t, err)
	s.must("PUT /v1/kv/other/secret", "hidden from the script's list", nil)
	cmd := s.command("/usr/bin/python3", script, strconv.Itoa(s.agent.Port(clustertest.ConsulHTTP)), token)
	input, err := cmd.StdinPipe()
	check(s.t, err)
	p := testkit.Spawn(s.t, cmd)
	testkit.Until(s.t, "the catalog contains the service", func() bool {
		return !p.Running() || p.Log.Contains("registered") && len(s.instances("app")) == 1
	})
	_, _ = io.WriteString(input, "\n") // the script may have exited
	return outcome(p)
}

// applyOpenTofu applies a configuration in two workspaces, with state locking. The configuration
// needs no provider.
func applyOpenTofu(s *site, token string) error {
	s.write("main.tf", `
terraform {
  backend "consul" { path = "tofu/web/state" }
}
resource "terraform_data" "example" { input = "applied in ${terraform.workspace}" }
`)
	for _, line := range []string{"init", "apply -auto-approve", "workspace new staging", "apply -auto-approve", "plan -detailed-exitcode"} {
		cmd := s.client(token, "tofu", strings.Fields(line)...)
		cmd.Env = append(cmd.Env, "TF_CLI_ARGS=-no-color", "TF_INPUT=0")
		if err := outcome(testkit.Spawn(s.t, cmd)); err != nil {
			return err
		}
	}
	for key, want := range map[string]string{"tofu/web/state": "applied in default", "tofu/web/state-env:staging": "applied in staging"} {
		if state := s.value(key); !strings.Contains(state, want) {
			return fmt.Errorf("%s lacks %q: %s", key, want, state)
		}
	}
	return nil
}
