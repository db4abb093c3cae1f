package cli

import (
	"cmp"
	"fmt"
	"strings"
	"unicode"

	"github.com/spf13/cobra"
)

// previousName pairs a spelling that earlier releases documented with the current spelling.
type previousName struct{ previous, current string }

// previousNames lists the spellings that keep working, but are hidden. A parent precedes its
// subcommands.
func previousNames() []previousName {
	return []previousName{
		{"backup TO", "backup create TO"},
		{"ca certs", "cert list"},
		{"ca end", "ca disable"},
		{"ca init", "ca create"},
		{"ca issue", "cert issue"},
		{"ca renew", "cert renew"},
		{"ca revoke", "cert revoke"},
		{"follow", "standby run"},
		{"follow abandon", "standby abandon"},
		{"follow forget", "standby forget"},
		{"follow reseed", "standby reseed"},
		{"follow salvage", "standby salvage"},
		{"follow status", "standby status"},
		{"follow take-over", "standby promote"},
		{"kms rotate", "rotate kms"},
		{"seal rotate", "rotate data-keys"},
		{"seal rotate --kek", "rotate kek"},
	}
}

// addPreviousNames adds a hidden copy of each renamed command, which shares the command's flags,
// checks and completions. Unlike a cobra alias, the copy can have a different parent.
func addPreviousNames(root *cobra.Command) {
	for _, n := range previousNames() {
		parent, rest := resolve(root, strings.Fields(n.previous))
		if len(rest) == 0 || !unicode.IsLower(rune(rest[0][0])) {
			continue // the syntax has also changed, so the command has its own definition
		}
		current, _ := resolve(root, strings.Fields(n.current))
		hidden := *current
		hidden.Use, hidden.Hidden = rest[0]+strings.TrimPrefix(current.Use, current.Name()), true
		hidden.Long = fmt.Sprintf("This is the previous name of %q.\n\n%s", current.CommandPath(), cmp.Or(current.Long, current.Short+"."))
		parent.AddCommand(&hidden)
	}
}

// resolve follows the subcommands that args begin with.
func resolve(cmd *cobra.Command, args []string) (_ *cobra.Command, rest []string) {
	for _, sub := range cmd.Commands() {
		if len(args) > 0 && (sub.Name() == args[0] || sub.HasAlias(args[0])) {
			return resolve(sub, args[1:])
		}
	}
	return cmd, args
}
