package toolcmd

import (
	"cmp"
	"path/filepath"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// connectionFlag is a flag without its dashes, and its value.
type connectionFlag struct{ name, value string }

// connectionFlags returns the flags with which a command in another terminal reaches the cluster of t
// as the same user, even after the current context has changed. They never contain the password.
func connectionFlags(t *cmdutil.Target) (flags []connectionFlag) {
	add := func(name, value string) {
		if value != "" {
			flags = append(flags, connectionFlag{name, value})
		}
	}
	add("context", t.Context)
	add("endpoints", t.Endpoints)
	for _, file := range []connectionFlag{{"cacert", t.CAFile}, {"client-cert", t.CertFile}, {"client-key", t.KeyFile}} {
		if path, err := filepath.Abs(file.value); err == nil && file.value != "" {
			add(file.name, path)
		}
	}
	user, _, _ := t.Login()
	add("user", user)
	return flags
}

// acceptedFlags returns a function that selects those of flags that a command line accepts.
func acceptedFlags(root *cobra.Command, flags ...connectionFlag) func(words []string) []string {
	var mu sync.Mutex // Find modifies the commands
	return func(words []string) (args []string) {
		if words[0] == "consul" {
			return consulFlags(flags)
		}
		mu.Lock()
		defer mu.Unlock()
		cmd, _, err := root.Find(words)
		if err != nil {
			return nil
		}
		for _, f := range flags {
			if own := cmd.Flags().Lookup(f.name); words[0] == "ctl" || own != nil && cmdutil.IsConnectionFlag(own) {
				args = append(args, "--"+f.name, f.value)
			}
		}
		return args
	}
}

// consulFlags translates flags for `holdfast consul`. The result always selects a cluster, because
// the command would otherwise use the default agent.
func consulFlags(flags []connectionFlag) (args []string) {
	values := map[string]string{}
	for _, f := range flags {
		values[f.name] = f.value
	}
	address, _, _ := strings.Cut(values["endpoints"], ",")
	if address != "" {
		args = []string{"-http-addr", address}
	}
	if name := values["context"]; name != "" || address == "" {
		args = append(args, "-context", cmp.Or(name, "current"))
	}
	// With -context, the command refuses these flags, which is safer than acting as another user.
	for _, f := range []connectionFlag{{"ca-file", values["cacert"]}, {"client-cert", values["client-cert"]}, {"client-key", values["client-key"]}} {
		if f.value != "" {
			args = append(args, "-"+f.name, f.value)
		}
	}
	return args
}
