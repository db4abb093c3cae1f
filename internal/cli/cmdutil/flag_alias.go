package cmdutil

import "github.com/spf13/pflag"

// AddFlagAlias defines alias as a hidden second name for the flag name. Setting the alias sets that
// flag, so callers only need to call Changed for one name.
func AddFlagAlias(f *pflag.FlagSet, alias, name string) {
	flag := f.Lookup(name)
	f.AddFlag(&pflag.Flag{
		Name: alias, Usage: "same as --" + name, Hidden: true, NoOptDefVal: flag.NoOptDefVal,
		Value: aliasValue{f, flag},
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

// aliasValue forwards the value of an alias to its flag.
type aliasValue struct {
	set  *pflag.FlagSet
	flag *pflag.Flag
}

// Set implements pflag.Value.
func (a aliasValue) Set(text string) error { return a.set.Set(a.flag.Name, text) }

// String implements pflag.Value.
func (a aliasValue) String() string { return a.flag.Value.String() }

// Type implements pflag.Value.
func (a aliasValue) Type() string { return a.flag.Value.Type() }
