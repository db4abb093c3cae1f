package web

import (
	"html/template"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/shell"
)

// flagsFor returns the connection flags for the arguments of a holdfast command.
func (o Options) flagsFor(words []string) []string {
	if o.Flags == nil || len(words) == 0 || words[0] == "consul" && consulDepth(words) == 0 {
		return nil
	}
	return o.Flags(words)
}

// command returns a holdfast command line with the connection flags.
func (o Options) command(words []string) string {
	at := slices.Index(words, "--")
	if words[0] == "ctl" { // it needs --context as its first argument
		at = 1
	} else if words[0] == "consul" {
		at = consulDepth(words)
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
	case words[0] == "consul":
		if strings.Contains(first, " -context") || strings.Contains(first, " -http-addr") {
			return line
		}
		name := strings.Join(words[:consulDepth(words)], " ")
		return strings.Replace(line, name, name+" "+flags, 1)
	case piped:
		return first + " " + flags + " | " + rest
	}
	return line + " " + flags
}

// consulDepth returns the number of words that name a Consul client command, or 0 for any other
// command. Flags must follow these words, because the first operand ends the flags.
func consulDepth(words []string) int {
	if len(words) < 2 {
		return 0
	}
	switch words[1] {
	case "watch", "lock", "members", "info", "keyring", "force-leave":
		return 2
	case "kv", "catalog", "services", "snapshot":
		return min(3, len(words))
	case "acl", "operator":
		if len(words) > 3 && words[2] != "bootstrap" && words[2] != "set-agent-token" {
			return 4
		}
		return min(3, len(words))
	}
	return 0
}

// hint is like prose, but adds the connection flags to the holdfast commands.
func (o Options) hint(s string) template.HTML {
	parts := strings.Split(s, "`")
	for i := 1; i < len(parts)-1; i += 2 {
		if strings.HasPrefix(parts[i], "holdfast ") {
			parts[i] = o.connected(parts[i])
		}
	}
	return prose(strings.Join(parts, "`"))
}
