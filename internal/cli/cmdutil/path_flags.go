package cmdutil

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// checkPathFlags adds validation to the flags that name a local output file or directory, in cmd
// and all its subcommands. These flags reject URLs, and also values such as json that were probably
// meant for --output.
func checkPathFlags(cmd *cobra.Command) {
	for _, name := range []string{"out", "csr-out", "code-out"} {
		if f := cmd.Flags().Lookup(name); f != nil {
			_, stdout := f.Annotations[printable]
			f.Value = pathValue{f.Value, stdout}
		}
	}
	for _, sub := range cmd.Commands() {
		checkPathFlags(sub)
	}
}

type pathValue struct {
	pflag.Value
	stdout bool // the command accepts Stdout
}

// Set implements pflag.Value.
func (v pathValue) Set(text string) error {
	switch {
	case text == Stdout && !v.stdout:
		return errors.New("this command cannot print its files; to use that name as a path, specify ./-")
	case text == "json" || text == "text":
		return fmt.Errorf("did you mean --output %s? To use that name as a path, specify ./%[1]s", text)
	case text == "~" || strings.HasPrefix(text, "~") && strings.Contains(text, "/"):
		return errors.New("the shell did not expand ~: specify the full path")
	case blobstore.IsURL(text) || strings.HasPrefix(strings.ToLower(text), "s3:") || strings.Contains(text, ":/") && blobstore.CheckDestination(text) != nil:
		return errors.New("expected a path on this host")
	}
	return v.Value.Set(text)
}
