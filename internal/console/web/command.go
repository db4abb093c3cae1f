package web

import (
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/shell"
)

// flagsFor returns the connection flags for the arguments of a holdfast command.
func (o Options) flagsFor(words []string) []string {
	if o.Flags == nil || len(words) == 0 {
		return nil
	}
	return o.Flags(words)
}

// command returns a holdfast command line with the connection flags.
func (o Options) command(words []string) string {
	at := slices.Index(words, "--")
	if words[0] == "ctl" { // it needs --context as its first argument
		at = 1
	} else if at < 0 {
		at = len(words)
	}
	return "holdfast " + shell.Join(slices.Concat(words[:at], o.flagsFor(words), words[at:])...)
}

// connected adds the connection flags to a command line from one of Holdfast's hints, unless the
// command line already selects a cluster or a data directory.
func (o Options) connected(line string) string {
	first, rest, piped := strings.Cut(line, " | ")
	words := strings.Fields(strings.TrimPrefix(first, "holdfast "))
	flags := shell.Join(o.flagsFor(words)...)
	switch {
	case flags == "", slices.Contains(words, "--context"), slices.Contains(words, "--endpoints"), slices.Contains(words, "--data-dir"):
		return line
	case words[0] == "ctl":
		return strings.Replace(line, " ctl", " ctl "+flags, 1)
	case piped:
		return first + " " + flags + " | " + rest
	}
	return line + " " + flags
}
