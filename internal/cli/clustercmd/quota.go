package clustercmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// NewQuota returns the command `holdfast quota`.
func NewQuota() *cobra.Command {
	cmd := &cobra.Command{
		Use: "quota", Short: "Limit the size of a prefix",
		Long: `Limit the bytes below a prefix of etcd keys or Consul KV entries, including
their history. Above the limit, writes to that prefix fail with "database space
exceeded". Deletions, reads and all other prefixes are not affected.

Deleted and replaced values count until a compaction. Under "holdfast server"
without compaction.retention, history older than an hour gives way to writes.`,
		Example: `  holdfast quota set /registry/events/ 256MiB
  holdfast quota list`,
	}
	cmd.AddCommand(
		newQuotaChange("set PREFIX SIZE", "Set or change the quota of a prefix", 2, "  holdfast quota set /shop/ 100MiB\n  holdfast quota set --keyspace consul-kv shop/ 10MiB"),
		newQuotaList(),
		newQuotaChange("remove PREFIX", "Remove the quota of a prefix", 1, "  holdfast quota remove /shop/"),
	)
	return cmd
}

func newQuotaChange(use, short string, args int, example string) *cobra.Command {
	var t cmdutil.Target
	var change admintypes.QuotaChange
	cmd := &cobra.Command{
		Use: use, Short: short, Args: cobra.ExactArgs(args), Example: example,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if change.Prefix = args[0]; len(args) == 2 {
				if change.Limit, err = userfile.ParseSize(args[1]); err == nil && change.Limit <= 0 {
					err = errors.New("it must be positive; `holdfast quota remove` removes a quota")
				}
				if err != nil {
					return cmdutil.UsageError(fmt.Errorf("invalid size %q: %w", args[1], err))
				}
			}
			if !utf8.ValidString(change.Prefix) { // JSON would replace the other bytes
				return cmdutil.UsageError(errors.New("the prefix must be valid UTF-8"))
			}
			c, err := t.Client()
			if err != nil {
				return err
			}
			return changeQuota(cmd, c, change)
		},
	}
	cmdutil.AddKeyspaceFlag(cmd, &change.Keyspace)
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	return cmd
}

func changeQuota(cmd *cobra.Command, c api.Caller, change admintypes.QuotaChange) error {
	done, err := api.SetQuota.Call(cmd.Context(), c, change)
	if err != nil {
		return err
	}
	name := fmt.Sprintf("the %s prefix %q", done.Keyspace, change.Prefix)
	if change.Limit > 0 && done.Keyspace == admintypes.KeyspaceEtcd {
		if s, err := api.Status.Call(cmd.Context(), c, api.None{}); err == nil && s.Quota > 0 && change.Limit >= s.Quota {
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: the whole store is limited to %s, so this quota protects no other application\n", userfile.BinarySize(s.Quota))
		}
	}
	switch {
	case change.Limit == 0 && done.Previous == 0:
		return cmdutil.PrintResult(cmd, done, "%s has no quota; `holdfast quota list` shows the quotas\n", name)
	case change.Limit == 0:
		return cmdutil.PrintResult(cmd, done, "removed the quota of %s\n", name)
	case !done.Compacts:
		fmt.Fprintln(cmd.ErrOrStderr(), "warning: "+admintypes.NoCompaction)
	}
	text := fmt.Sprintf("limited %s to %s", name, userfile.BinarySize(change.Limit))
	list, _ := api.ListQuotas.Call(cmd.Context(), c, api.None{}) // the quota is set, even if this fails
	if i := slices.IndexFunc(list.Quotas, func(q admintypes.Quota) bool { return q.Keyspace == done.Keyspace && q.Prefix == change.Prefix }); i >= 0 {
		switch q := list.Quotas[i]; {
		case q.Measuring:
		case q.Used == 0:
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: no %s key has that prefix yet; a prefix is literal text, and --keyspace selects the keyspace\n", done.Keyspace)
		case q.Used >= q.Limit:
			text += "; it uses " + userfile.BinarySize(q.Used) + ", so its writes now fail"
		default:
			text += "; it uses " + userfile.BinarySize(q.Used)
		}
	}
	return cmdutil.PrintResult(cmd, done, "%s\nto see what uses the space: holdfast top --keyspace %s --prefix %s\n", text, done.Keyspace, cmdutil.Printable(shell.Quote(change.Prefix)))
}

func newQuotaList() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "list", Short: "List the quotas and their use", Args: cobra.NoArgs, Example: "  holdfast quota list",
		RunE: func(cmd *cobra.Command, _ []string) error {
			list, err := api.ListQuotas.Call(cmd.Context(), &t, api.None{})
			if err != nil {
				return err
			}
			if cmdutil.WantsJSON(cmd) {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), list)
			}
			return printQuotas(cmd.OutOrStdout(), list)
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	return cmd
}

func printQuotas(w io.Writer, list admintypes.QuotaList) error {
	tw := cmdutil.NewTable(w)
	if len(list.Quotas) > 0 {
		tw.Row("KEYSPACE", "PREFIX", "USED", "LIMIT", "FULL", "REFUSED HERE")
	}
	for _, q := range list.Quotas {
		full := fmt.Sprintf("%.0f%%", 100*float64(q.Used)/float64(q.Limit))
		if q.Measuring {
			full = "measuring"
		}
		tw.Row(q.Keyspace, cmp.Or(q.Prefix, `""`), userfile.BinarySize(q.Used), userfile.BinarySize(q.Limit), full, fmt.Sprint(q.Refused))
	}
	if list.Hidden > 0 {
		tw.Printf("quotas of prefixes that you may not read: %d\n", list.Hidden)
	} else if len(list.Quotas) == 0 {
		tw.Printf("no prefix has a quota; to set one, run: holdfast quota set PREFIX SIZE\n")
	}
	return tw.Flush()
}
