package cmdutil

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// An empty flag value is usually an unset shell variable. Treated as a missing flag, it would drop a
// restriction, override the configuration file, or select another cluster or destination. Every flag
// therefore refuses an empty value, unless acceptsEmpty lists it.

// ErrEmptyValue is the error for a flag with an empty value.
var ErrEmptyValue = errors.New("the value must not be empty")

// acceptsEmpty reports whether an empty value of a flag is meaningful or harmless.
func acceptsEmpty(cmd *cobra.Command, name string) bool {
	switch name {
	case "listen-consul", "listen-dns", "listen-gossip", "listen-metrics", "listen-pki", "listen-probe", "listen-public",
		"tracing-endpoint", "metrics", "admin-group", "reload", "reload-shell", "accept", "ignore":
		return true // It turns something off.
	case "advertise-host", "datacenter", "domain", "peers", "skip-entry":
		return cmd.Flags().Lookup("listen-client") != nil // A member's unit passes optional variables.
	case "join", "join-file":
		return true // A member that has joined needs no token, and an empty member refuses to start.
	case "etcd-ro", "etcd-rw", "consul-kv-ro", "consul-kv-rw":
		return true // The command refuses it, and names the flag for all keys.
	case "prefix":
		return cmd.Name() == "undo" || cmd.Name() == "top" // undo refuses it with a hint, and top only reads.
	}
	return false
}

// refuseEmptyFlags makes the flags of cmd and all its subcommands refuse empty values. The check must
// precede the parsing of a list, which drops an empty value without a trace.
func refuseEmptyFlags(cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Value.Type() == "bool" || AliasedFlag(f) != "" || acceptsEmpty(cmd, f.Name) {
			return
		}

		value := nonEmptyValue{Value: f.Value, pair: slices.Contains([]string{"claim", "copy", "field", "listen-cfssl"}, f.Name)}
		list, isList := f.Value.(pflag.SliceValue)
		if !isList {
			f.Value = value
			return
		}
		f.Value = nonEmptyList{value, list}
		if f.DefValue == "[]" {
			f.DefValue = "" // pflag omits this default from the help only for its own types
		}
	})
	for _, sub := range cmd.Commands() {
		refuseEmptyFlags(sub)
	}
}

type nonEmptyValue struct {
	pflag.Value
	pair bool // the value has the form KEY=VALUE
}

type nonEmptyList struct {
	nonEmptyValue
	pflag.SliceValue
}

// Set implements pflag.Value.
func (v nonEmptyValue) Set(text string) error {
	if isBlank(text) {
		return ErrEmptyValue
	}
	if v.Type() == "stringSlice" && slices.ContainsFunc(strings.Split(text, ","), isBlank) {
		return errors.New("an item of the list must not be empty")
	}
	if key, value, found := strings.Cut(text, "="); v.pair && found && (isBlank(key) || isBlank(value)) {
		return fmt.Errorf("%w on either side of =", ErrEmptyValue)
	}
	return v.Value.Set(text)
}

func isBlank(text string) bool { return strings.TrimSpace(text) == "" }
