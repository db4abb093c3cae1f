package cmdutil

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// UnknownCommand rejects any argument to a command that only has subcommands.
func UnknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	text := fmt.Sprintf("unknown command %q for %q", args[0], cmd.CommandPath())
	if names := suggestions(cmd, args[0]); len(names) > 0 {
		text += ": did you mean " + strings.Join(names, " or ") + "?"
	}
	return UsageError(errors.New(text))
}

const suggestAnnotation = "holdfast/suggest/"

// Suggest registers the command lines that cmd suggests when a user gives one of words as its
// subcommand. The words are separated by spaces, and the command lines omit the program name.
func Suggest(cmd *cobra.Command, words string, commands ...string) {
	for word := range strings.FieldsSeq(words) {
		annotate(cmd, suggestAnnotation+word, "holdfast "+strings.Join(commands, " or holdfast "))
	}
}

// maxSuggestions limits the suggestions for a common word, such as "list", to about one line.
const maxSuggestions = 4

// suggestions returns what the user may have meant by word, which is not a subcommand of cmd.
func suggestions(cmd *cobra.Command, word string) []string {
	word = strings.ToLower(word)
	if known := cmd.Annotations[suggestAnnotation+word]; known != "" {
		return []string{known}
	}
	var found []string
	for _, sub := range cmd.Commands() {
		found = append(found, commandsNamed(sub, word)...)
	}
	if found = append(found, similarCommands(cmd, word)...); len(found) == 0 && cmd.HasParent() {
		if known := cmd.Root().Annotations[suggestAnnotation+word]; known != "" {
			return []string{known}
		}
		found = commandsNamed(cmd.Root(), word)
	}
	return found[:min(len(found), maxSuggestions)]
}

// commandsNamed returns the paths of the descendants of cmd that have the given name, in
// breadth-first order.
func commandsNamed(cmd *cobra.Command, name string) (paths []string) {
	for queue := slices.Clone(cmd.Commands()); len(queue) > 0; queue = queue[1:] {
		if c := queue[0]; c.IsAvailableCommand() {
			if c.Name() == name {
				paths = append(paths, c.CommandPath())
			}
			queue = append(queue, c.Commands()...)
		}
	}
	return paths
}

// similarCommands returns the subcommands whose names resemble word.
func similarCommands(cmd *cobra.Command, word string) []string {
	cmd.SuggestionsMinimumDistance = 2
	return cmd.SuggestionsFor(word)
}

func annotate(cmd *cobra.Command, key, value string) {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[key] = value
}
