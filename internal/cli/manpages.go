package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/server/member"
)

// newManPages returns the hidden command that packagers use to generate man pages. Cobra's
// generator is not used, because it treats help text as Markdown and would reflow tables and
// examples.
func newManPages() *cobra.Command {
	return &cobra.Command{
		Use: "man-pages DIR", Short: "Write a man page for each command into a directory", Args: cobra.ExactArgs(1), Hidden: true,
		Example: "  holdfast man-pages /usr/local/share/man/man1",
		RunE:    func(cmd *cobra.Command, args []string) error { return writeManPages(cmd.Root(), args[0]) },
	}
}

// writeManPages writes the man pages of cmd and of all its subcommands.
func writeManPages(cmd *cobra.Command, dir string) error {
	file := filepath.Join(dir, pageName(cmd)+".1")
	if err := os.WriteFile(file, manPage(cmd), 0o644); err != nil {
		return err
	}
	if err := os.Chmod(file, 0o644); err != nil { // the process umask would make the file private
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

// pageName returns the name of a command's man page, such as holdfast-cert-issue.
func pageName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// manPage returns the man page of one command in roff format.
func manPage(cmd *cobra.Command) []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, ".TH %q 1 \"\" %q \"Holdfast\"\n", strings.ToUpper(pageName(cmd)), "Holdfast "+member.Version)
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

// roffText writes a help text as roff. Paragraphs are reflowed, and indented lines are preserved.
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

// roffFlags writes a section that lists flags with the same descriptions as --help.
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

// roff escapes text so that no line is interpreted as a roff request and hyphens are rendered as
// ASCII, which a shell accepts.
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
