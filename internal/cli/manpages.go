package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/server/node"
)

// newManPages is for whoever makes packages. The pages are written here and not by cobra's generator: that takes help texts for Markdown and
// would fill the lines of their tables and examples.
func newManPages() *cobra.Command {
	return &cobra.Command{
		Use: "man-pages DIR", Short: "Write a man page for each command into a directory", Args: cobra.ExactArgs(1), Hidden: true,
		Example: "  holdfast man-pages /usr/local/share/man/man1",
		RunE:    func(cmd *cobra.Command, args []string) error { return writeManPages(cmd.Root(), args[0]) },
	}
}

// writeManPages writes the pages of cmd and of all commands below it.
func writeManPages(cmd *cobra.Command, dir string) error {
	file := filepath.Join(dir, pageName(cmd)+".1")
	if err := os.WriteFile(file, manPage(cmd), 0o644); err != nil {
		return err
	}
	if err := os.Chmod(file, 0o644); err != nil { // the program's umask keeps everything for its user
		return err
	}
	for _, sub := range cmd.Commands() {
		if !sub.IsAvailableCommand() {
			continue
		}
		if err := writeManPages(sub, dir); err != nil {
			return err
		}
	}
	return nil
}

// pageName is the name of a command's page: holdfast-ca-issue.
func pageName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// manPage returns the page of one command in the man macros of roff.
func manPage(cmd *cobra.Command) []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, ".TH %q 1 \"\" %q \"Holdfast\"\n", strings.ToUpper(pageName(cmd)), "Holdfast "+node.Version)
	fmt.Fprintf(&b, ".SH NAME\n%s \\- %s\n", roff(pageName(cmd)), roff(cmd.Short))
	fmt.Fprintf(&b, ".SH SYNOPSIS\n%s\n", roff(cmd.UseLine()))
	b.WriteString(".SH DESCRIPTION\n")
	text := cmd.Long
	if text == "" {
		text = cmd.Short + "."
	}
	roffText(&b, text)
	if cmd.Example != "" {
		b.WriteString(".SH EXAMPLES\n.nf\n" + roff(cmd.Example) + "\n.fi\n")
	}
	cmd.InitDefaultHelpFlag()
	roffFlags(&b, "OPTIONS", cmd.NonInheritedFlags())
	roffFlags(&b, "OPTIONS OF ALL SUBCOMMANDS", cmd.InheritedFlags())
	var also []string
	if cmd.HasParent() {
		also = append(also, pageName(cmd.Parent()))
	}
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			also = append(also, pageName(sub))
		}
	}
	if len(also) > 0 {
		fmt.Fprintf(&b, ".SH SEE ALSO\n\\fB%s\\fP(1)\n", strings.Join(also, "\\fP(1),\n\\fB"))
	}
	return b.Bytes()
}

// roffText writes a help text: paragraphs are filled, and indented lines stay as they are.
func roffText(b *bytes.Buffer, text string) {
	asIs := false
	for line := range strings.Lines(strings.Trim(text, "\n") + "\n") {
		line = strings.TrimRight(line, " \n")
		indented := strings.HasPrefix(line, " ") || strings.HasPrefix(line, "\t")
		switch {
		case indented && !asIs:
			b.WriteString(".nf\n")
		case !indented && asIs && line != "":
			b.WriteString(".fi\n")
		}
		if line != "" {
			asIs = indented
		}
		switch {
		case line != "":
			b.WriteString(roff(line) + "\n")
		case asIs:
			b.WriteString("\n")
		default:
			b.WriteString(".PP\n")
		}
	}
	if asIs {
		b.WriteString(".fi\n")
	}
}

// roffFlags writes a section with flags, in the words of the help.
func roffFlags(b *bytes.Buffer, title string, flags *pflag.FlagSet) {
	if !flags.HasAvailableFlags() {
		return
	}
	fmt.Fprintf(b, ".SH %s\n", title)
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		name, usage := describeFlag(f)
		fmt.Fprintf(b, ".TP\n\\fB%s\\fP\n%s\n", roff(name), roff(usage))
	})
}

// roff escapes text: nothing in it is a request, and a hyphen stays the sign that a shell reads.
func roff(text string) string {
	text = strings.NewReplacer(`\`, `\e`, `-`, `\-`).Replace(text)
	lines := strings.Split(text, "\n")
	for i, l := range lines {
		if strings.HasPrefix(l, ".") || strings.HasPrefix(l, "'") {
			lines[i] = `\&` + l
		}
	}
	return strings.Join(lines, "\n")
}
