package shell

import (
	"os/exec"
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
		if out, err := exec.Command(bash, "-c", Join("printf", "%s", text)).Output(); err != nil || string(out) != text {
			t.Errorf("bash read %s as %q (%v), want %q", Quote(text), out, err, text)
		}
	}
}
