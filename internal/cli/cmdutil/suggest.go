package cmdutil

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// unknownCommand refuses arguments of a command that has only subcommands.
func unknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	text := fmt.Sprintf("unknown command %q for %q", args[0], cmd.CommandPath())
	if names := SimilarCommands(cmd, args[0]); len(names) > 0 {
		text += ": did you mean " + strings.Join(names, " or ") + "?"
	}
	return UsageError(errors.New(text))
}

// SimilarCommands returns the subcommands whose names are like word.
func SimilarCommands(cmd *cobra.Command, word string) []string {
	cmd.SuggestionsMinimumDistance = 2
	return cmd.SuggestionsFor(word)
}
