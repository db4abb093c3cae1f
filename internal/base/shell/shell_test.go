package shell

import (
	"os/exec"
	"strings"
	"testing"
)

func TestQuote(t *testing.T) {
	t.Parallel()
	bash, _ := exec.LookPath("bash")
	for text, want := range map[string]string{
		"/srv/backups":    "/srv/backups",
		"":                "''",
		"`x`":             "'`x`'",
		"=ls":             "'=ls'",
		"-a=b":            "-a=b",
		"#a":              "'#a'",
		"a!!b":            "'a!!b'",
		"it's !!":         `'it'\''s !!'`,
		"a b":             "'a b'",
		"it's $(id)":      `'it'\''s $(id)'`,
		"a\nb'\\!":        `$'a\nb\047\134\041'`,
		"\x1b[2J\xff7":    `$'\033[2J\3777'`,
		"right\u202eleft": `$'right\342\200\256left'`,
	} {
		if got := Quote(text); got != want {
			t.Errorf("Quote(%q) = %s, want %s", text, got, want)
		}
		if bash == "" {
			continue
		}

		// A terminal's shell expands history, and may have a locale without Unicode.
		pasted := exec.Command(bash)
		pasted.Env = []string{"LC_ALL=C"}
		pasted.Stdin = strings.NewReader("set -H -o history\ntrue\n" + Join("printf", "%s", text))
		if out, err := pasted.Output(); err != nil || string(out) != text {
			t.Errorf("bash read %s as %q (%v), want %q", Quote(text), out, err, text)
		}
	}
}

func TestShellWithoutDollarQuotesRunsNothing(t *testing.T) {
	t.Parallel()
	dash, err := exec.LookPath("dash")
	if err != nil {
		dash = "sh"
	}
	line := Join("true", "\n'; echo injected #")
	if out, err := exec.Command(dash, "-c", line).Output(); err != nil || len(out) > 0 {
		t.Errorf("%s printed %q (%v), want nothing", line, out, err)
	}
}
