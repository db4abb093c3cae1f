package cmdutil

import (
	"fmt"

	"github.com/spf13/pflag"
)

// AddFlagAlias defines alias as a hidden second name for the flag name. Setting the alias sets the
// original flag, so callers only need to call Changed for one name.
func AddFlagAlias(f *pflag.FlagSet, alias, name string) {
	flag := f.Lookup(name)
	uses := &countedValue{Value: flag.Value}
	flag.Value = uses
	f.AddFlag(&pflag.Flag{
		Name: alias, Usage: "same as --" + name, Hidden: true, NoOptDefVal: flag.NoOptDefVal,
		Value: aliasValue{f, flag, uses},
	})
}

// AliasedFlag returns the name of the flag that f is an alias of, or "" if f is not an alias.
func AliasedFlag(f *pflag.Flag) string {
	if a, ok := f.Value.(aliasValue); ok {
		return a.flag.Name
	}
	return ""
}

// TypedFlag returns the flag name as the user typed it, with its dashes, for an error message.
func TypedFlag(f *pflag.FlagSet, name string) string {
	typed := name
	f.Visit(func(given *pflag.Flag) {
		if AliasedFlag(given) == name {
			typed = given.Name
		}
	})
	return "--" + typed
}

// BothNamesError returns the usage error for a flag that was given under both of its names.
func BothNamesError(alias, name string) error {
	return UsageError(fmt.Errorf("--%s and --%s are the same flag: specify only one of them", name, alias))
}

// checkFlagAliases returns a usage error if a flag was given together with its alias.
func checkFlagAliases(f *pflag.FlagSet) (err error) {
	f.Visit(func(given *pflag.Flag) {
		if a, ok := given.Value.(aliasValue); ok && a.uses.total > a.uses.byAlias {
			err = BothNamesError(given.Name, a.flag.Name)
		}
	})
	return err
}

// countedValue counts how often a flag was set, in total and through its alias.
type countedValue struct {
	pflag.Value
	total, byAlias int
}

// Set implements pflag.Value.
func (v *countedValue) Set(text string) error {
	v.total++
	return v.Value.Set(text)
}

// aliasValue forwards the value of an alias to its flag.
type aliasValue struct {
	set  *pflag.FlagSet
	flag *pflag.Flag
	uses *countedValue
}

// Set implements pflag.Value.
func (a aliasValue) Set(text string) error {
	a.uses.byAlias++
	return a.set.Set(a.flag.Name, text)
}

// String implements pflag.Value.
func (a aliasValue) String() string { return a.flag.Value.String() }

// Type implements pflag.Value.
func (a aliasValue) Type() string { return a.flag.Value.Type() }
