package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// restrictAbbreviations replaces cobra's prefix matching, which importing etcdctl enables for the
// whole process, with explicit aliases. Abbreviations that scripts may use keep working, but a typo
// cannot select a newer command such as "standby promote".
func restrictAbbreviations(root *cobra.Command) {
	cobra.EnablePrefixMatching = false
	addAbbreviations(root)
}

// needsFullName reports whether cmd and its subcommands cannot be abbreviated.
func needsFullName(cmd *cobra.Command) bool {
	path := cmd.CommandPath()
	return cmdutil.AliasOf(cmd) != "" || path == "holdfast member" || path == "holdfast standby"
}

// addAbbreviations adds the unambiguous prefixes of each command below parent to its aliases.
func addAbbreviations(parent *cobra.Command) {
	commands := slices.DeleteFunc(slices.Clone(parent.Commands()), needsFullName)
	owners := map[string][]*cobra.Command{}
	for _, cmd := range commands {
		for _, name := range strings.Split(cmd.NameAndAliases(), ", ") {
			for i := range len(name) {
				if prefix := name[:i+1]; !slices.Contains(owners[prefix], cmd) {
					owners[prefix] = append(owners[prefix], cmd)
				}
			}
		}
		addAbbreviations(cmd)
	}
	for _, cmd := range parent.Commands() {
		delete(owners, cmd.Name())
	}
	for prefix, matches := range owners {
		if cmd := matches[0]; len(matches) == 1 && !cmd.HasAlias(prefix) {
			cmd.Aliases = append(cmd.Aliases, prefix)
		}
	}
}
