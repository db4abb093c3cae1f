package cli

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// The commands that testdata/no-terminal.txt does not run. A name includes its subcommands.
var (
	readOnlyCommands = []string{
		"access check", "access list", "access roles", "access show", "audit", "backup list", "backup recovery show",
		"backup status", "backup verify", "ca grants", "ca list", "ca log", "ca show", "cert list", "cert show", "completion",
		"context list", "credential list", "debug audit", "debug hashes", "debug raft-log", "debug raw-get", "debug scrub",
		"doctor", "help", "kms keys", "kms status", "member list", "probe", "quota list", "rotate status",
		"seal encryption audit", "seal encryption status", "seal slots list", "seal status", "seal verify", "standby status",
		"status", "token list", "top", "upgrade check", "upgrade status", "version",
	}

	// These commands run until they are stopped.
	daemonCommands = []string{"cert agent", "demo", "docker authz", "etcd", "proxy", "server", "standby run", "standby salvage", "ui"}

	// These commands behave as etcdctl's and Consul's do. Only `consul tls migrate` asks, which
	// TestMigrateUnderLoad covers.
	compatibleCommands = []string{"ctl", "consul"}

	// These commands need a special situation, such as a second cluster, a swarm or an earlier release.
	// Their own tests have no terminal either.
	separatelyTestedCommands = []string{
		"bench", "ca confirm", "context remove", "context use", "join", "member readmit", "seal encryption forget",
		"seal reencrypt", "standby reseed", "swarm leave", "swarm move", "upgrade finish",
	}
)

// TestEveryChangeRunsWithoutTerminal fails for a new command until the script runs it, and for a new
// --yes until the script shows that the command changes nothing without that flag.
func TestEveryChangeRunsWithoutTerminal(t *testing.T) {
	t.Parallel()
	script, err := os.ReadFile("testdata/no-terminal.txt")
	testkit.Check(t, err)

	root := newRoot("")
	changing, asking := map[*cobra.Command]bool{}, map[*cobra.Command]bool{}
	for line := range strings.Lines(string(script)) {
		verb, args, _ := strings.Cut(line, " ")
		if verb != "changes" && verb != "asks" {
			continue
		}
		cmd, _ := resolve(root, strings.Fields(args))
		changing[cmd] = true
		asking[cmd] = asking[cmd] || verb == "asks"
	}

	exempt := slices.Concat(readOnlyCommands, daemonCommands, compatibleCommands, separatelyTestedCommands)
	for _, cmd := range allCommands(root) {
		path := pathOf(cmd)
		if cmd.Hidden {
			continue
		}
		if cmd.Flags().Lookup("yes") != nil && !asking[cmd] {
			t.Errorf("%s has --yes, want a line `asks %[1]s` in the script", path)
		}

		isExempt := slices.ContainsFunc(exempt, func(name string) bool { return strings.HasPrefix(path+" ", name+" ") })
		if !cmd.HasAvailableSubCommands() && !isExempt && !changing[cmd] {
			t.Errorf("%s is not classified, want a line `changes %[1]s` in the script, or an exemption", path)
		}
	}
}

// changes runs holdfast, and requires that it succeeds and changes something: changes WORD...
func changes(ts *testscript.TestScript, _ bool, args []string) {
	before := effects(ts)
	ts.Check(ts.Exec("holdfast", args...))
	stdout := ts.ReadFile("stdout")

	if effects(ts) == before {
		ts.Fatalf("the command has succeeded without changing anything")
	}
	fmt.Fprint(ts.Stdout(), stdout)
}

// asks requires that holdfast fails and changes nothing, even with a yes on its standard input, and
// that it does its work with --yes: asks WORD...
func asks(ts *testscript.TestScript, _ bool, args []string) {
	before := effects(ts)
	err := ts.Exec("sh", append([]string{"-c", `echo y | holdfast "$@"`, "sh"}, args...)...)
	if err == nil || !strings.Contains(ts.ReadFile("stderr"), "no terminal") {
		ts.Fatalf("got the result %v, want a refusal because there is no terminal", err)
	}
	if after := effects(ts); after != before {
		ts.Fatalf("the refused command has changed something:\n%s\nbefore:\n%s", after, before)
	}

	changes(ts, false, append(args, "--yes"))
}

// effects describes what the commands of a script have done: the changes that clients have requested
// from the member, and the files in the directory out.
func effects(ts *testscript.TestScript) string {
	var text strings.Builder
	ts.Check(ts.Exec("holdfast", "audit", "show", "-o", "json"))
	for line := range strings.Lines(ts.ReadFile("stdout")) {
		var event audit.Event
		ts.Check(json.Unmarshal([]byte(line), &event))
		onlyReads := event.Action == "audit read" || event.Action == "range" || strings.HasSuffix(event.Action, " prepare")
		if event.Who != "holdfast" && !onlyReads {
			fmt.Fprintln(&text, event.Seq, event.Action, event.Subject)
		}
	}

	out := os.DirFS(ts.MkAbs("out"))
	ts.Check(fs.WalkDir(out, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		data, err := fs.ReadFile(out, name)
		fmt.Fprintf(&text, "%s %x\n", name, sha256.Sum256(data))
		return err
	}))
	return text.String()
}
