package toolcmd

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// TestDoctor: exit codes, accepted findings and JSON, as CI uses them.
func TestDoctor(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, text string) string {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	open := write("open.service", "[Service]\nExecStart=/usr/bin/etcd --listen-client-urls http://0.0.0.0:2379\n")
	shut := write("shut.service", "[Service]\nExecStart=/usr/bin/etcd\n")
	wrapped := write("wrapped.service", "[Service]\nExecStart=/nowhere/start-etcd\n")
	for _, c := range []struct {
		args string
		code int
		says string
	}{
		{"etcd " + open, 1, "HIGH  etcd-client-plaintext  " + open + ":2"},
		{"etcd " + shut, 0, "no open findings"},
		{"etcd --accept etcd-client-plaintext " + open, 0, "accepted\n  etcd-client-plaintext"},
		{"etcd --accept client-plaintext " + open, 2, "did you mean etcd-client-plaintext?"},
		{"etcd " + shut + " " + filepath.Join(dir, "none"), 2, "no such file"},
		{"etcd " + shut + " " + wrapped, 2, "1 not checked (0 of them accepted)"},
		{"etcd --accept not-understood " + wrapped, 0, "1 not checked (1 of them accepted)"},
		{"etcd -o json " + wrapped, 2, "\"findings\": [\n    {\n      \"name\": \"not-understood\""},
		{"etcd --output yaml " + shut, 2, "text or json"},
		{"etcd --root " + dir, 2, "in the default locations"},
		{"nginx", 2, "unknown command"},
	} {
		var out bytes.Buffer
		root := cmdutil.NewRoot(NewDoctor())
		root.SetArgs(append([]string{"doctor"}, strings.Fields(c.args)...))
		root.SetOut(&out)
		if code := cmdutil.Execute(t.Context(), root, &out); code != c.code || !strings.Contains(out.String(), c.says) ||
			strings.Contains(out.String(), "not checked") && strings.Contains(out.String(), "no open findings") {
			t.Errorf("%s: code %d, expected %d and %q:\n%s", c.args, code, c.code, c.says, out.String())
		}
	}
	var out bytes.Buffer
	root := cmdutil.NewRoot(NewDoctor())
	root.SetArgs([]string{"doctor", "etcd", "-o", "json", open})
	root.SetOut(&out)
	code := cmdutil.Execute(t.Context(), root, &out)
	var report struct {
		Findings []struct {
			Name, Severity, File, Change string
			Line                         int
		}
		LookedAt []string `json:"looked_at"`
	}
	if err := json.Unmarshal(out.Bytes(), &report); err != nil || code != 1 || len(report.Findings) != 1 || report.Findings[0].Line != 2 || len(report.LookedAt) != 1 {
		t.Errorf("code %d, %v: %s", code, err, out.String())
	}
}
