package securitycmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newDebugHashes() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "hashes", Short: "Check that all members have the same data", Args: cobra.NoArgs,
		Long: `Check that all members have the same data, by fetching checksums of the entire
state from every endpoint and comparing them.

Each key space (etcd, consul-kv, catalog, ca, system) is compared at the latest
revision that all members have applied. If all members have applied the same
Raft log entries, the complete state is compared too, including users, roles and
members.

The check performs a full scan on each member. Only admins may run this command.
The exit code is 1 if the members differ.`,
		Example: "  holdfast debug hashes",
		RunE: func(cmd *cobra.Command, _ []string) error {
			members, err := t.ClientForAll()
			if err != nil {
				return err
			}
			hashes, err := compareHashes(cmd.Context(), members)
			if err != nil {
				return err
			}
			err = printHashes(cmdutil.Notes(cmd), hashes)
			return cmp.Or(err, cmdutil.PrintIfJSON(cmd, map[string]any{"differ": err != nil, "members": hashes}))
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	return cmd
}

// compareHashes calls each member twice: first for its revisions, then for the checksums at the
// lowest revision of all members.
func compareHashes(ctx context.Context, members *adminclient.Client) ([]admintypes.HashesAnswer, error) {
	first, err := members.Hashes(ctx, nil)
	if err != nil {
		return nil, err
	}
	at := url.Values{}
	for i, s := range first[0].Spaces {
		lowest := s.Revision
		for _, h := range first {
			lowest = min(lowest, h.Spaces[i].Revision)
		}
		if lowest > 0 {
			at.Set(s.Space, strconv.FormatInt(lowest, 10))
		}
	}
	return members.Hashes(ctx, at)
}

func printHashes(w io.Writer, all []admintypes.HashesAnswer) error {
	tw := cmdutil.NewTable(w)
	head := []string{"SPACE", "REVISION"}
	for _, h := range all {
		head = append(head, h.Member)
	}
	tw.Row(head...)
	var differ []string
	for i, s := range all[0].Spaces {
		line := []string{s.Space, strconv.FormatInt(s.HashRevision, 10)}
		equal := true
		for _, h := range all {
			line = append(line, h.Spaces[i].Hash)
			equal = equal && h.Spaces[i].Hash == s.Hash
		}
		if !equal {
			differ = append(differ, s.Space)
			line = append(line, "DIFFERENT")
		}
		tw.Row(line...)
	}
	same, equal := all[0].Applied != 0, true
	for _, h := range all {
		same = same && h.Applied == all[0].Applied
		equal = equal && h.All == all[0].All
	}
	if err := tw.Flush(); err != nil {
		return err
	}
	switch {
	case !same:
		fmt.Fprintln(w, "everything: not compared, because the members have applied different entries; try again when there are no writes")
	case equal:
		fmt.Fprintf(w, "everything: equal at entry %d\n", all[0].Applied)
	default:
		fmt.Fprintf(w, "everything: DIFFERENT at entry %d\n", all[0].Applied)
		differ = append(differ, "everything")
	}
	if len(differ) > 0 {
		return fault.New(fault.Corrupt, "members differ in "+strings.Join(differ, ", ")).WithHint("replace the member that differs as described in docs/cluster/membership.md, and keep its data directory")
	}
	return nil
}
