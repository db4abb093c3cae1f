package cli

import (
	"io/fs"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// previousCommands maps each command name that 1.0.0-rc.3 still accepted to arguments that were valid
// for it. TO stands for a destination.
var previousCommands = map[string]string{
	"backup TO":         "",
	"ca certs":          "web",
	"ca end":            "web",
	"ca init":           "web",
	"ca issue":          "web --name a --out a",
	"ca renew":          "a",
	"ca revoke":         "web 1a",
	"follow":            "--data-dir data",
	"follow abandon":    "--data-dir data --yes",
	"follow forget":     "site-b",
	"follow reseed":     "--data-dir data",
	"follow salvage":    "--data-dir data",
	"follow status":     "--data-dir data",
	"follow take-over":  "--data-dir data",
	"kms rotate":        "",
	"seal rotate":       "--all-members",
	"seal rotate --kek": "--all-members",
}

// TestPreviousSpellingsFail starts processes, because only Main disables prefix matching, with which
// "ca revoke" would select "ca revoke-grant".
func TestPreviousSpellingsFail(t *testing.T) {
	const create = "holdfast backup create TO"
	lines := map[string]string{
		"backup":                          create,
		"backup nightly":                  create,
		"backup latest":                   create,
		"backup -":                        create,
		"backup --local /mnt/backups":     create,
		"backup -o json s3://bucket/a":    create,
		"backup /mnt/backups --context a": create,

		"access add web --valid-for 1d":          "unknown flag: --valid-for",
		"ca create web --valid-for 1d":           "unknown flag: --valid-for",
		"cert issue web --name a --valid-for 1d": "unknown flag: --valid-for",
		"ca create web --crl-life 1d":            "unknown flag: --crl-life",
		"ca import web dir --crl-life 1d":        "unknown flag: --crl-life",
		"ca grant web --to a --max-life 1d":      "unknown flag: --max-life",
		"ca policy web --max-life 1d":            "unknown flag: --max-life",
		"ca policy web --life 1d":                "unknown flag: --life",

		"credentials list": "unknown command",
		"st":               "unknown command",
		"ca cr web":        "unknown command",
		"read-only of":     "unknown command",
	}
	for name, args := range previousCommands {
		name = strings.Replace(name, "TO", "backups/", 1)
		lines[name+" "+args] = "unknown command"
		lines[name+" --help"] = "unknown command"
	}

	server, dir := newRecorder(t), t.TempDir()
	for line, want := range lines {
		var stderr strings.Builder
		cmd := exec.CommandContext(t.Context(), "holdfast", strings.Fields(line)...)
		cmd.Dir, cmd.Stderr = dir, &stderr
		cmd.Env = []string{"HOME=" + dir, "HOLDFAST_ENDPOINTS=" + server.URL, "GORACE=atexit_sleep_ms=0"}

		err := cmd.Run()
		if cmd.ProcessState.ExitCode() != 2 || !strings.Contains(stderr.String(), want) {
			t.Errorf("holdfast %s: %v, want the exit code 2 and %q:\n%s", line, err, want, &stderr)
		}
	}

	files, err := os.ReadDir(dir)
	testkit.Check(t, err)
	server.mu.Lock()
	defer server.mu.Unlock()
	if len(files) > 0 || len(server.seen) > 0 {
		t.Errorf("the commands wrote %v and sent %q, want neither files nor requests", files, server.seen)
	}
}

// previousNamePattern matches a previous name after the program's name, or at the start of a code span.
func previousNamePattern() *regexp.Regexp {
	var names []string
	for previous := range previousCommands {
		start := `holdfast `
		if strings.Contains(previous, " ") {
			start = "(holdfast |`|<code>)"
		}
		name := strings.Replace(previous+`[^-\w]`, `TO[^-\w]`, `([A-Z]{2}|[\w:$~-]*[/.][\w/]|/)`, 1)
		names = append(names, strings.ReplaceAll(start+name, " ", `[ \n]`))
	}
	return regexp.MustCompile("^(" + strings.Join(names, "|") + ")")
}

func TestNoTextUsesPreviousNames(t *testing.T) {
	t.Parallel()
	pattern, repository := previousNamePattern(), os.DirFS("../..")
	const rescue = "holdfast seal rotate --data-dir /var/lib/holdfast/rescue" // an earlier release runs it
	// The packaged configuration file stays as released, because a change interrupts dpkg's upgrades.
	skip := regexp.MustCompile(`_test\.go$|/files/holdfast\.yaml$|/testdata/|\.(png|gif|webp)$`)
	for _, top := range []string{"README.md", "CONTRIBUTING.md", "deploy", "docs", "internal", "tools/package/files"} {
		err := fs.WalkDir(repository, top, func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() || skip.MatchString(path) {
				return err
			}
			data, err := fs.ReadFile(repository, path)
			text := strings.Replace(string(data), rescue, "", 1)
			for i := range len(text) { // much faster than an unanchored search
				if text[i] != '`' && text[i] != '<' && !strings.HasPrefix(text[i:], "holdfast") {
					continue
				}
				if found := pattern.FindString(text[i:min(len(text), i+80)]); found != "" && !isAction(found) {
					t.Errorf("%s uses a previous name: %s", path, found)
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// isAction reports whether a code span may name a permission instead of a command.
func isAction(span string) bool { return span == "`ca issue`" || span == "`ca revoke`" }
