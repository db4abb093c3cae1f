package consulcmd

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// page collects the text output of an ACL command. Its methods escape control characters, because
// other users choose the names, descriptions and rules.
type page struct {
	strings.Builder
	meta   bool   // show hashes and indexes
	indent string // precedes each line
	width  int    // column of the values, counted from the end of indent
}

// The columns at which Consul prints values, and its indentation of lists.
const (
	objectWidth = 14
	methodWidth = 15
	tokenWidth  = 18
	listIndent  = "   "
)

// line writes one line. Each %s in format is replaced by one of the values.
func (p *page) line(format string, values ...string) {
	args := make([]any, len(values))
	for i, v := range values {
		args[i] = cmdutil.Printable(v)
	}
	if format != "" {
		p.WriteString(p.indent + fmt.Sprintf(format, args...))
	}
	p.WriteString("\n")
}

func (p *page) field(label, value string) {
	p.line(fmt.Sprintf("%-*s", max(p.width, len(label)+2), label+":")+"%s", value)
}

// optional writes a field if it has a value.
func (p *page) optional(label, value string) {
	if value != "" {
		p.field(label, value)
	}
}

// block writes text that has several lines.
func (p *page) block(text string) {
	for line := range strings.SplitSeq(printableLines(text), "\n") {
		if line != "" {
			p.WriteString(p.indent + line)
		}
		p.WriteString("\n")
	}
}

// nested calls write with a deeper indentation.
func (p *page) nested(indent string, write func()) {
	outer := p.indent
	p.indent += indent
	write()
	p.indent = outer
}

// entry writes an object as an entry of a list.
func (p *page) entry(title string, write func()) {
	p.width = objectWidth
	p.line("%s:", title)
	p.nested(listIndent, write)
}

// section writes a title and the items below it, or nothing if there are no items.
func section[T any](p *page, title, indent string, items []T, write func(T)) {
	if len(items) == 0 {
		return
	}
	p.line(title + ":")
	p.nested(indent, func() {
		for _, item := range items {
			write(item)
		}
	})
}

func (p *page) metadata(m consultypes.Version) {
	if p.meta {
		p.optional("Hash", hex.EncodeToString(m.Hash))
		p.field("Create Index", strconv.FormatUint(m.CreateIndex, 10))
		p.field("Modify Index", strconv.FormatUint(m.ModifyIndex, 10))
	}
}

// printableLines escapes the unprintable characters in text, except line ends and tabs.
func printableLines(text string) string {
	var b strings.Builder
	for _, r := range strings.ReplaceAll(text, "\r\n", "\n") {
		if r == '\n' || r == '\t' || strconv.IsPrint(r) {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return b.String()
}

// datacentersOrAll formats the datacenters in which an identity applies.
func datacentersOrAll(datacenters []string) string {
	return cmp.Or(strings.Join(datacenters, ", "), "all")
}
