package clustercmd

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newMemberReadmit() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "readmit NAME", Short: "Let a removed member join again with the join secret", Args: cobra.ExactArgs(1),
		Long: `Let a removed member join again with the join secret. After an admin has removed
a member or revoked its peer certificate, the join secret admits neither its
name nor its address, even with an empty disk. "holdfast member list" shows
these names. A readmitted member must also be listed in cluster.members.`,
		Example: "  holdfast member readmit node-3",
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := api.ReadmitMember.Call(cmd.Context(), &t, pkitypes.Readmission{Name: args[0]})
			if err != nil {
				return err
			}
			if !r.Changed {
				return cmdutil.PrintResult(cmd, r, "nothing changed: %q is not kept out; see `holdfast member list`\n", args[0])
			}
			return cmdutil.PrintResult(cmd, r, "readmitted %s; it can join with the join secret if it is listed in cluster.members\n", cmdutil.Printable(args[0]))
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	return cmd
}

func printKeptOut(w io.Writer, list []pkitypes.DeniedMember) error {
	if len(list) == 0 {
		return nil
	}
	fmt.Fprintln(w, "\nThe join secret does not admit these members (holdfast member readmit NAME):")
	tw := cmdutil.NewTable(w)
	tw.Printf("NAME\tPEER URLS\tREMOVED BY\tSINCE (UTC)\n")
	for _, k := range list {
		tw.Printf("%s\t%s\t%s\t%s\n", k.Name, strings.Join(k.PeerURLs, ","), k.By, k.At.UTC().Format("2006-01-02 15:04"))
	}
	return tw.Flush()
}

// readmitText says how the removed member m returns to a cluster that has a join secret.
func readmitText(m admintypes.StatusMember) string {
	name := "NAME (see holdfast member list)"
	if m.Name != "" {
		name = cmdutil.Printable(shell.Quote(m.Name))
	}
	return "the member stays out, even with an empty disk, until you run: holdfast member readmit " + name + "\n" +
		"if it will not return, stop it and delete it from cluster.members on every host\n"
}
