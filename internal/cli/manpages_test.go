package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// TestManPages: each command has a page with all its flags, and the pages are the same on every host.
func TestManPages(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	root := newRoot("")
	first := filepath.Join(dir, "holdfast.1")
	if err := os.WriteFile(first, nil, 0o600); err != nil { // as the program's umask makes it
		t.Fatal(err)
	}
	if err := writeManPages(root, dir); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(first); err != nil || info.Mode().Perm() != 0o644 {
		t.Errorf("not every user can read the page: %v %v", info, err)
	}
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	var look func(*cobra.Command)
	look = func(c *cobra.Command) {
		page, err := os.ReadFile(filepath.Join(dir, pageName(c)+".1"))
		if err != nil {
			t.Error(err)
		}
		c.Flags().VisitAll(func(f *pflag.Flag) {
			if !f.Hidden && !strings.Contains(string(page), roff("--"+f.Name)) {
				t.Errorf("the page of %s lacks --%s", c.CommandPath(), f.Name)
			}
			if f.DefValue == host {
				t.Errorf("%s --%s: the default in the help is this host's name", c.CommandPath(), f.Name)
			}
		})
		for _, sub := range c.Commands() {
			if sub.IsAvailableCommand() {
				look(sub)
			}
		}
	}
	look(root)
}

func TestRoffText(t *testing.T) {
	t.Parallel()
	var b strings.Builder
	out := manPage(&cobra.Command{Use: "x", Short: "Short", Long: "One\ntwo.\n\n  a  b\n\n  c\n\n.not a request \\ --flag"})
	b.Write(out)
	const want = ".SH DESCRIPTION\nOne\ntwo.\n.PP\n.nf\n  a  b\n\n  c\n\n.fi\n\\&.not a request \\e \\-\\-flag\n"
	if !strings.Contains(b.String(), want) {
		t.Errorf("got %s", b.String())
	}
}
