package clustercmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// measurePrefixes measures the prefix in the selected keyspace, or else in every keyspace that the
// cluster has and the caller may read.
func (t *top) measurePrefixes(cmd *cobra.Command) (reports []admintypes.PrefixReport, _ error) {
	keyspaces := []string{admintypes.KeyspaceEtcd, admintypes.KeyspaceConsulKV}
	if t.keyspace != "" {
		keyspaces = []string{t.keyspace}
	}
	var denied, invalid error
	var hidden string
	for _, name := range keyspaces {
		r, err := api.MeasurePrefix.Call(cmd.Context(), &t.target, admintypes.PrefixQuery{Keyspace: name, Prefix: t.prefix, Limit: t.limit})
		switch {
		case err == nil:
			reports = append(reports, r)
		case fault.From(err).Kind == fault.Denied:
			denied, hidden = cmp.Or(denied, err), name
		case fault.From(err).Kind == fault.Invalid: // the cluster lacks this keyspace
			invalid = err
		default:
			return nil, err
		}
	}
	if len(reports) == 0 {
		return nil, cmp.Or(denied, invalid)
	}
	if denied != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the keyspace %s is omitted, because you may not read this prefix in it\n", hidden)
	}
	return reports, nil
}

func prefixSize(u admintypes.PrefixUsage) int64 { return u.Bytes + u.HistoryBytes }

func (t *top) showPrefixes(cmd *cobra.Command) error {
	reports, err := t.measurePrefixes(cmd)
	if err != nil {
		return err
	}
	if cmdutil.WantsJSON(cmd) {
		return cmdutil.PrintJSON(cmd.OutOrStdout(), map[string]any{"keyspaces": reports})
	}
	w := cmdutil.NewTable(cmd.OutOrStdout())
	reports = slices.DeleteFunc(reports, func(r admintypes.PrefixReport) bool { return prefixSize(r.Total) == 0 })
	if len(reports) == 0 {
		w.Printf("No keys begin with %q.\n", t.prefix)
		return w.Flush()
	}
	row := func(u admintypes.PrefixUsage, name string) {
		size := userfile.BinarySize
		w.Printf("%s\t%s\t%s\t%d\t%s\n", size(prefixSize(u)), size(u.Bytes), size(u.HistoryBytes), u.Keys, name)
	}
	for _, r := range reports {
		w.Printf("SIZE\tCURRENT\tHISTORY\tKEYS\tPREFIX IN %s\n", strings.ToUpper(r.Keyspace))
		for _, child := range r.Children {
			row(child, shell.Quote(child.Prefix))
		}
		if prefixSize(r.Other) > 0 {
			row(r.Other, "(other)")
		}
		row(r.Total, "(total)")
		w.Printf("\n")
	}
	r := slices.MaxFunc(reports, func(a, b admintypes.PrefixReport) int { return cmp.Compare(prefixSize(a.Total), prefixSize(b.Total)) })
	largest, flag := t.prefix, ""
	if r.Keyspace != admintypes.KeyspaceEtcd {
		flag = " --keyspace " + r.Keyspace
	}
	if len(r.Children) > 0 && strings.HasSuffix(r.Children[0].Prefix, "/") && r.Children[0].Prefix != t.prefix {
		largest = r.Children[0].Prefix
		w.Printf("To drill down, run: holdfast top%s --prefix %s\n", flag, shell.Quote(largest))
	}
	if strings.Trim(largest, "/") != "" {
		w.Printf("To limit the prefix, run: holdfast quota set%s %s SIZE\n", flag, shell.Quote(largest))
	}
	return w.Flush()
}
