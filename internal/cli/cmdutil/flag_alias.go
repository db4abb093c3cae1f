package cmdutil

import "github.com/spf13/pflag"

// AddFlagAlias defines alias as a hidden second name of the flag name. Setting the alias sets that
// flag, so that only one name has to be tested with Changed.
func AddFlagAlias(f *pflag.FlagSet, alias, name string) {
	flag := f.Lookup(name)
	f.AddFlag(&pflag.Flag{
		Name: alias, Usage: "same as --" + name, Hidden: true, NoOptDefVal: flag.NoOptDefVal,
		Value: aliasValue{f, flag},
	})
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
