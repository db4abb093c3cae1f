package backupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup/undo"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// selectorFlag is --prefix or --exact-key. Both append to one list, which keeps their order.
type selectorFlag struct {
	list  *[]undo.Selector
	exact bool
}

// Set implements pflag.Value.
func (f selectorFlag) Set(key string) error {
	*f.list = append(*f.list, undo.Selector{Key: key, Exact: f.exact})
	return nil
}

// String implements pflag.Value.
func (selectorFlag) String() string { return "" }

// Type implements pflag.Value.
func (selectorFlag) Type() string { return "stringArray" }

// checkSelectors completes the selectors of the job.
func (u *undoCommand) checkSelectors() error {
	for _, s := range u.job.Selectors {
		if strings.TrimSpace(s.Key) == "" {
			return fmt.Errorf("--prefix: %w; to select all keys, use --all-keys", cmdutil.ErrEmptyValue)
		}
	}
	if u.allKeys {
		u.job.Selectors = append(u.job.Selectors, undo.Selector{})
	}
	if len(u.job.Selectors) == 0 {
		return errors.New("--prefix is missing: specify a prefix such as /shop/, one key with --exact-key, or --all-keys")
	}
	return nil
}

// selectorArgs returns the flags that specify selectors.
func selectorArgs(selectors ...undo.Selector) (args []string) {
	for _, s := range selectors {
		switch {
		case s.Exact:
			args = append(args, "--exact-key", s.Key)
		case s.Key == "":
			args = append(args, "--all-keys")
		default:
			args = append(args, "--prefix", s.Key)
		}
	}
	return args
}

func describeSelectors(selectors ...undo.Selector) string {
	return cmdutil.Printable(shell.Join(selectorArgs(selectors...)...))
}

// explainSibling adds the ways to say what is meant to an undo.SiblingError.
func explainSibling(err error) error {
	sibling, ok := errors.AsType[*undo.SiblingError](err)
	if !ok {
		return err
	}
	return cmdutil.WithHint(fmt.Errorf("%w: nothing was changed", err), fmt.Sprintf(
		"select what you mean:\n  - %s for the keys below that name\n  - %s for that one key\n  - or add --partial-names for every name that begins with it",
		describeSelectors(undo.Selector{Key: sibling.Prefix + "/"}), describeSelectors(undo.Selector{Key: sibling.Prefix, Exact: true})))
}

// printUnmatched names the selectors without a key. A mistyped prefix must not pass for one whose keys
// are all there.
func (u *undoCommand) printUnmatched(w io.Writer) {
	for _, s := range u.plan.Unmatched {
		fmt.Fprintf(w, "No key matches %s, then or now.\n", describeSelectors(s))
	}
	if len(u.plan.Unmatched) == 0 {
		return
	}

	command := u.listEtcdCommand()
	if u.report.Keyspace == admintypes.KeyspaceConsulKV {
		command = u.listConsulCommand()
	}
	if command != nil {
		fmt.Fprintln(w, "To list the keys, run:", shell.Join(command...))
	}
}

// listEtcdCommand returns the command that shows the real names of the keys, in the same cluster. It has
// no password.
func (u *undoCommand) listEtcdCommand() []string {
	c := &u.connection
	words := appendFlag([]string{"holdfast", "ctl"}, "--context", c.Context)
	words = append(words, "get", "", "--prefix", "--keys-only")
	if u.report.Source == "history" {
		words = append(words, "--rev", fmt.Sprint(u.report.Revision))
	}

	user, _, _ := c.Login() // The command has logged in, so the flag is valid.
	words = appendFlag(words, "--endpoints", c.Endpoints)
	words = appendFlag(words, "--cacert", c.CAFile)
	words = appendFlag(words, "--cert", c.CertFile)
	words = appendFlag(words, "--key", c.KeyFile)
	return appendFlag(words, "--user", user)
}

// listConsulCommand is like listEtcdCommand, for Consul KV. It returns nil if the address of the Consul
// API is unknown.
func (u *undoCommand) listConsulCommand() []string {
	c := u.connection.WithEnvironment()
	words := []string{"holdfast", "consul", "kv", "get", "-keys", "-recurse"}
	if c.Endpoints == "" {
		return append(words, "-context", cmp.Or(c.Context, "current"))
	}
	if u.point.Other != "" { // `holdfast server` has another port for the Consul API.
		return nil
	}

	address, _, _ := strings.Cut(c.Endpoints, ",")
	words = append(words, "-http-addr", address)
	words = appendFlag(words, "-ca-file", c.CAFile)
	words = appendFlag(words, "-client-cert", c.CertFile)
	return appendFlag(words, "-client-key", c.KeyFile)
}

// appendFlag appends a flag to a command, unless its value is empty.
func appendFlag(words []string, name, value string) []string {
	if value == "" {
		return words
	}
	return append(words, name, value)
}

// nothingMatches returns the error of an undo that has selected no key at all.
func (u *undoCommand) nothingMatches() error {
	hint := "check the prefix, and choose a time at which its keys existed"
	switch {
	case u.keyspace == "" && u.point.Other != "":
		hint += ". For Consul KV, add --keyspace " + u.point.Other
	case u.point.Keyspace == admintypes.KeyspaceConsulKV && strings.HasPrefix(u.job.Selectors[0].Key, "/"):
		hint = "the keys of Consul KV usually have no leading slash"
	}
	return cmdutil.WithHint(errors.New("no key is selected: nothing was changed"), hint)
}
