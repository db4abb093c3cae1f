// Golden creates the golden data for tests of later versions, with a released binary; see package upgrade.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"

	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/upgrade"
)

func main() {
	binary := flag.String("binary", "", "the released holdfast binary")
	out := flag.String("out", "", "a new directory for what it writes")
	recovery := flag.Bool("recovery", true, "also write backups and the other files for a recovery")
	flag.Parse()
	testkit.UseRecordedPorts()
	t := new(testkit.Scope)
	err := t.Try(func() { testkit.Check(t, write(t, *binary, *out, *recovery)) })
	if err := errors.Join(err, t.Close()); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func write(t testkit.TB, binary, out string, recovery bool) error {
	if binary == "" || out == "" {
		return fmt.Errorf("both -binary and -out are needed")
	}
	binary, err := filepath.Abs(binary)
	if err != nil {
		return err
	}
	if err := os.Mkdir(out, 0o755); err != nil {
		return fmt.Errorf("golden data is written once: %w", err)
	}
	for _, w := range upgrade.Ways() {
		if err := upgrade.Write(t, binary, w, out); err != nil {
			return fmt.Errorf("%s: %w", w.Name, err)
		}
		if !recovery {
			continue
		}
		if err := upgrade.WriteRecovery(t, binary, w, out); err != nil {
			return fmt.Errorf("%s, files for a recovery: %w", w.Name, err)
		}
	}
	for _, w := range upgrade.Ways() {
		if err := upgrade.WriteAgents(t, binary, w, out); err != nil {
			return fmt.Errorf("%s, client agents: %w", w.Name, err)
		}
	}
	if err := upgrade.WriteMemberList(t, binary, out); err != nil {
		return fmt.Errorf("member list: %w", err)
	}
	return upgrade.WriteProviders(t, binary, out)
}
