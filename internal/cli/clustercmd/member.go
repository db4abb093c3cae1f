package clustercmd

import (
	"cmp"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// NewMember returns the command `holdfast member`.
func NewMember() *cobra.Command {
	cmd := &cobra.Command{
		Use: "member", Short: "List and remove the members of the cluster",
		Long: `List and remove the members of the cluster. To add a member, create a token with
"holdfast token create" and start the new member with the token.`,
		Example: `  holdfast member list
  holdfast member remove node-3`,
	}
	cmd.AddCommand(newMemberList(), newMemberRemove(), newMemberReadmit())
	cmdutil.Suggest(cmd, "add create join replace", "token create")
	cmdutil.Suggest(cmd, "rm delete del", "member remove")
	cmdutil.Suggest(cmd, "ls show status health", "member list")
	cmdutil.Suggest(cmd, "promote", "ctl member promote")
	cmdutil.Suggest(cmd, "update", "ctl member update")
	return cmd
}

func newMemberList() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "list", Short: "List the members, their roles and their health", Args: cobra.NoArgs,
		Example: `  holdfast member list
  holdfast member list -o json`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := clusterStatus(cmd, &t)
			if err != nil {
				return err
			}
			if cmdutil.WantsJSON(cmd) {
				result := map[string]any{"cluster": s.Cluster, "members": s.Members, "quorum": s.Quorum}
				if s.JoinSecret {
					result["keptOut"] = append([]pkitypes.DeniedMember{}, s.DeniedMembers...)
				}
				return cmdutil.PrintJSON(cmd.OutOrStdout(), result)
			}
			return cmp.Or(printMembers(cmd.OutOrStdout(), s.Members), printKeptOut(cmd.OutOrStdout(), s.DeniedMembers))
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	return cmd
}

func clusterStatus(cmd *cobra.Command, t *cmdutil.Target) (*admintypes.Status, error) {
	client, err := t.Client()
	if err != nil {
		return nil, err
	}
	s, err := client.Status(cmd.Context())
	return &s, err
}

func printMembers(w io.Writer, members []admintypes.StatusMember) error {
	tw := cmdutil.NewTable(w)
	tw.Printf("ID\tNAME\tROLE\tSTATE\tPEER URLS\tCLIENT URLS\n")
	for _, m := range members {
		role, state := "follower", "unreachable"
		switch {
		case m.Leader:
			role = "leader"
		case m.Learner:
			role = "learner"
		}
		switch {
		case m.Repairs:
			state = "repairing"
		case m.Answers:
			state = "reachable"
		case m.Name == "":
			state = "unstarted"
		}
		tw.Printf("%s\t%s\t%s\t%s\t%s\t%s\n", m.ID, cmp.Or(m.Name, "-"), role, state,
			strings.Join(m.PeerURLs, ","), cmp.Or(strings.Join(m.ClientURLs, ","), "-"))
	}
	return tw.Flush()
}
