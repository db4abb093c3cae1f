package cmdutil

import (
	"cmp"
	"strings"

	"github.com/spf13/cobra"
)

const aliasAnnotation = "holdfast/alias-of"

// Alias turns cmd, which must be a new instance of the command at the path original, into an alias
// at the path alias. Paths omit the program name, as in "ca issue". Unlike a cobra alias, the
// result can have a different parent and has its own completions and man page.
func Alias(cmd *cobra.Command, original, alias string) *cobra.Command {
	cut := strings.LastIndex(alias, " ") + 1
	cmd.Use = alias[cut:] + strings.TrimPrefix(cmd.Use, cmd.Name())
	same := `Same as "holdfast ` + original + `"`
	cmd.Long = cmp.Or(strings.TrimSpace(cmd.Long), cmd.Short+".") + "\n\n" + same + "."
	if strings.HasPrefix(original, alias[:cut]) { // the parent's help lists both names
		cmd.Short = same
	}
	cmd.Example = strings.ReplaceAll(cmd.Example, "holdfast "+original, "holdfast "+alias)
	annotate(cmd, aliasAnnotation, original)
	return cmd
}

// AliasOf returns the path of the command that cmd is an alias of, or "" if cmd is not an alias.
func AliasOf(cmd *cobra.Command) string { return cmd.Annotations[aliasAnnotation] }

func annotate(cmd *cobra.Command, key, value string) {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[key] = value
}
