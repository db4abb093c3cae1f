package cli

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

const (
	helpWidth  = 80 // maximum width of help text, in columns
	flagColumn = 28 // column at which a flag's usage starts
)

// setHelp replaces cobra's help output, which does not wrap text.
func setHelp(root *cobra.Command, groups []commandGroup) {
	root.SetHelpFunc(func(cmd *cobra.Command, _ []string) {
		if cmd.HasParent() {
			printHelp(cmd.OutOrStdout(), cmd)
		} else {
			printOverview(cmd.OutOrStdout(), cmd, groups)
		}
	})
	root.InitDefaultHelpCmd()
	for _, cmd := range root.Commands() {
		if cmd.Name() == "help" {
			cmd.Long, cmd.Example = "Show the help for a command.", "  holdfast help backup schedule"
			cmd.PreRunE = checkHelpTopic
		}
	}
}

// checkHelpTopic returns a usage error if args name a command that does not exist.
func checkHelpTopic(help *cobra.Command, args []string) error {
	cmd, rest, err := help.Root().Find(args)
	if err != nil || !cmd.HasSubCommands() {
		return err
	}
	return cmdutil.UnknownCommand(cmd, rest)
}

// printOverview prints the help of the root command.
func printOverview(w io.Writer, root *cobra.Command, groups []commandGroup) {
	fmt.Fprintln(w, root.Long)
	for _, g := range groups {
		fmt.Fprintf(w, "\n%s:\n", g.title)
		for _, cmd := range g.commands {
			fmt.Fprintf(w, "  %-11s %s\n", cmd.Name(), cmd.Short)
		}
	}
	fmt.Fprintf(w, "\nExamples:\n%s\n\n", root.Example)
	fmt.Fprintln(w, `Run "holdfast COMMAND --help" for the flags and examples of a command.`)
	fmt.Fprintln(w, "Hints cite docs/ and deploy/, which are in /usr[/local]/share/doc/holdfast.")
}

// printHelp prints the help of a command other than the root.
func printHelp(w io.Writer, cmd *cobra.Command) {
	fmt.Fprintf(w, "%s\n\nUsage:\n", strings.TrimSpace(cmp.Or(cmd.Long, cmd.Short+".")))
	if !isGroup(cmd) {
		fmt.Fprintf(w, "  %s\n", cmd.UseLine())
	}
	if cmd.HasAvailableSubCommands() {
		fmt.Fprintf(w, "  %s COMMAND\n\nCommands:\n", cmd.CommandPath())
	}
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			io.WriteString(w, hangingIndent("  "+sub.Name(), sub.Short, sub.NamePadding()+4))
		}
	}
	fmt.Fprintf(w, "\nExamples:\n%s\n", cmd.Example)
	io.WriteString(w, flagSections(cmd))
}

// isGroup reports whether cmd only groups subcommands and has no action of its own. cmdutil.NewRoot
// hides the flags in the usage line of command groups.
func isGroup(cmd *cobra.Command) bool { return cmd.HasSubCommands() && cmd.DisableFlagsInUseLine }

// flagSections returns the part of the help that lists the flags of cmd.
func flagSections(cmd *cobra.Command) (text string) {
	var own, connection strings.Builder
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Hidden || f.Name == "help" {
			return
		}
		section := &own
		if cmdutil.IsConnectionFlag(f) {
			section = &connection
		}
		name, usage := describeFlag(f)
		section.WriteString(hangingIndent("  "+name, usage, flagColumn))
	})
	if own.Len() > 0 {
		text += "\nFlags:\n" + own.String()
	}
	if connection.Len() > 0 {
		text += "\nConnection flags:\n" + connection.String()
	}
	return text
}

// describeFlag returns the names of a flag with its type, and its usage with its default.
func describeFlag(f *pflag.Flag) (name, usage string) {
	alone := pflag.NewFlagSet("", pflag.ContinueOnError)
	alone.AddFlag(f)
	// pflag separates the longest flag name in a set from its usage with three spaces, and this set
	// contains only f.
	name, usage, _ = strings.Cut(strings.TrimSpace(alone.FlagUsages()), "   ")
	return strings.TrimSuffix(name, "[=true|false]"), strings.TrimSpace(usage)
}

// hangingIndent returns label followed by text, which begins at column and wraps at helpWidth. If
// the label is too long, the text begins on the next line.
func hangingIndent(label, text string, column int) string {
	var b strings.Builder
	if len(label)+2 > column {
		b.WriteString(label + "\n")
		label = ""
	}
	line := fmt.Sprintf("%-*s", column-1, label)
	for i, word := range unbreakableWords(text) {
		if i > 0 && utf8.RuneCountInString(line+" "+word) > helpWidth {
			b.WriteString(line + "\n")
			line = strings.Repeat(" ", column-1)
		}
		line += " " + word
	}
	return b.String() + line + "\n"
}

// unbreakableWords splits text at the spaces where a line may wrap. A short default value, such as
// "(default 14d)", is never split.
func unbreakableWords(text string) (words []string) {
	const maxDefault = 30
	for word := range strings.FieldsSeq(text) {
		if last := len(words) - 1; last >= 0 && words[last] == "(default" && len(word) <= maxDefault {
			words[last] += " " + word
		} else {
			words = append(words, word)
		}
	}
	return words
}
