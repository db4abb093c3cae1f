package keys

import (
	"fmt"
	"path"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/base/shell"
)

// The methods in this file return the arguments of equivalent commands. No command contains a value,
// so no command can reveal a secret.

// Nameable reports whether a command with the name as an argument would act on exactly that name. An
// argument ends at a NUL byte, and the Consul commands resolve empty and dot elements of a path.
func (p place) Nameable() bool {
	if strings.Contains(p.Name, "\x00") {
		return false
	}
	folder := "/" + strings.TrimSuffix(p.Name, "/")
	return p.Etcd || p.Name == "" || folder != "/" && path.Clean(folder) == folder
}

// operand returns a name as the last arguments of a command.
func (p place) operand() []string {
	if strings.HasPrefix(p.Name, "-") {
		return []string{"--", p.Name}
	}
	return []string{p.Name}
}

// words returns the arguments for the place's store, followed by its name.
func (p place) words(etcd, consul string) []string {
	if p.Etcd {
		return append(strings.Fields("ctl "+etcd), p.operand()...)
	}
	return append(strings.Fields("consul "+consul), p.operand()...)
}

// ListCommand lists the prefix.
func (p place) ListCommand() []string {
	return p.words("get --prefix --keys-only --limit 100", "kv get -keys")
}

// ScanCommand prints all keys with the prefix.
func (p place) ScanCommand(values bool) []string {
	if values {
		return p.words("get --prefix", "kv get -recurse")
	}
	return p.words("get --prefix --keys-only", "kv get -keys -recurse")
}

// ExportCommand prints all keys with the prefix as JSON.
func (p place) ExportCommand() []string { return p.words("get --prefix -w json", "kv export") }

// PruneCommand deletes all keys with the prefix.
func (p place) PruneCommand() []string { return p.words("del --prefix", "kv delete -recurse") }

// WatchCommand follows the prefix.
func (p place) WatchCommand() []string {
	if p.Etcd {
		return p.words("watch --prefix", "")
	}
	return []string{"consul", "watch", "-type=keyprefix", "-prefix=/" + p.Name, "cat"}
}

// GetCommand prints the key, at a revision unless at is 0.
func (p place) GetCommand(at int64) []string {
	if at != 0 {
		return p.words(fmt.Sprint("get --rev ", at), "kv get -detailed")
	}
	return p.words("get", "kv get -detailed")
}

// UndoCommand brings back the key as of a revision, if it does not exist.
func (p place) UndoCommand(at int64) []string {
	return []string{"undo", "--keyspace", p.Keyspace(), "--exact-key", p.Name, "--at", fmt.Sprint(at)}
}

// pipeline is a command with the text that precedes it on the command line.
type pipeline struct {
	Input string
	Words []string
}

// valuePlaceholder stands for the value in a command.
const valuePlaceholder = "VALUE"

// SwapCommand writes or deletes the key if it is still as in e. It has no words if no command can.
func (p place) SwapCommand(e entry, remove bool) pipeline {
	if !p.Etcd {
		if !p.Nameable() {
			return pipeline{}
		}
		condition := fmt.Sprint(" -cas -modify-index=", e.Modified)
		if remove {
			return pipeline{Words: p.words("", "kv delete"+condition)}
		}
		if e.Flags != 0 {
			condition += fmt.Sprint(" -flags=", e.Flags)
		}
		return pipeline{Words: append(p.words("", "kv put"+condition), valuePlaceholder)}
	}
	key, op := strconv.Quote(p.Name), "put"
	if remove {
		op = "del"
	} else if e.Lease != 0 {
		op += " --ignore-lease"
	}
	if op += " -- " + key; !remove {
		op += " " + strconv.Quote(valuePlaceholder)
	}
	input := shell.Join("printf", `%s\n`, fmt.Sprintf(`mod(%s) = "%d"`, key, e.Modified), "", op, "", "")
	return pipeline{Input: input + " | ", Words: []string{"ctl", "txn"}}
}

// Grep returns the end of a pipeline that searches for text.
func (place) Grep(text string) string { return " | " + shell.Join("grep", "-aiF", "-e", text) }
