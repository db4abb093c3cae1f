package consulcmd

import (
	"errors"
	"flag"
	"io"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/consul/consulconf"
)

// TestExamples checks that every command has an example, and that the flags in it exist.
func TestExamples(t *testing.T) {
	t.Parallel()
	for _, c := range consulCommands("") {
		found := false
		for _, e := range examples {
			words := strings.Fields(e.command)
			if words[0] != c.name {
				continue
			}
			found = true
			flags := slices.DeleteFunc(strings.Fields(e.args), func(arg string) bool { return arg[0] != '-' })
			args := slices.Concat(words[1:], flags, []string{"-help"})
			var err error
			if c.name == "agent" { // its help goes to the standard error of the process
				_, err = consulconf.Parse(args, consulconf.Options{Stderr: io.Discard})
			} else {
				err = c.run(args, streams{strings.NewReader(""), io.Discard, io.Discard})
			}
			var help strings.Builder
			printExamples(&help, append(words, "-help"))
			if !errors.Is(err, flag.ErrHelp) || !strings.Contains(help.String(), "holdfast consul "+e.command) {
				t.Errorf("%s %s: %v%s", e.command, e.args, err, &help)
			}
		}
		if !found {
			t.Errorf("consul %s has no example", c.name)
		}
	}
}
