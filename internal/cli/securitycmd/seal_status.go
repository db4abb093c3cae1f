package securitycmd

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newSealStatus() *cobra.Command {
	var t sealTarget
	cmd := &cobra.Command{
		Use: "status", Short: "Show how a data directory is encrypted at rest", Args: cobra.NoArgs,
		Long: `Show the key encryption key (KEK) that unlocks a data directory, the level of
protection that the KEK provides, and the progress of any rotation. The member
first tests whether its configured source still opens the keyring.

By default, the command queries a running member. With --data-dir, the command
uses the data directory of a stopped member, standby or agent.`,
		Example: `  holdfast seal status
  holdfast seal status --all-members

  # For a stopped member:
  holdfast seal status --data-dir holdfast.data`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if t.offline.dataDir == "" && t.member == "" && !t.all {
				return t.printFirstStatus(cmd)
			}
			return t.run(cmd, func(ctx context.Context, k *keyring) (sealResult, error) {
				s, err := k.ask(ctx, admintypes.SealStatus)
				if err != nil {
					return sealResult{}, err
				}
				if !cmdutil.WantsJSON(cmd) {
					printSealState(cmd.OutOrStdout(), s)
					if t.all {
						fmt.Fprintln(cmd.OutOrStdout())
					}
				}
				return newResult("", s), nil
			})
		},
	}
	t.flags(cmd, "show every member")
	return cmd
}

// printFirstStatus prints the state of the first member that responds. If that member runs an
// earlier release or the caller is not an admin, only the summary in the member's status is
// available.
func (t *sealTarget) printFirstStatus(cmd *cobra.Command) error {
	if t.offline != (offlineFlags{}) {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning: --seal-kek and --made-by have no effect without --data-dir")
	}
	status, summaryErr := api.Status.Call(cmd.Context(), &t.Target, api.None{})
	if summaryErr != nil && !errors.Is(summaryErr, admintypes.ErrNoRoute) && !errors.Is(summaryErr, admintypes.ErrSealOnly) && !errors.Is(summaryErr, admintypes.ErrClientAgent) { // not every endpoint has a status route
		return summaryErr
	}
	s, err := t.call(cmd.Context(), admintypes.SealRequest{Op: admintypes.SealStatus, Member: status.Member})
	switch {
	case err == nil && cmdutil.WantsJSON(cmd):
		return cmdutil.PrintJSON(cmd.OutOrStdout(), newResult("", s))
	case err == nil:
		printSealState(cmd.OutOrStdout(), s)
		return nil
	case summaryErr != nil || status.Mode == string(config.ModeConsul) || cmd.Context().Err() != nil:
		return err
	case !errors.Is(err, errEarlierMember):
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the configured source was not tested, and rotations are not shown: %v\n", err)
		if hint := cmdutil.HintOf(err); hint != "" {
			fmt.Fprintln(cmd.ErrOrStderr(), "hint:", hint)
		}
	}
	if cmdutil.WantsJSON(cmd) {
		return cmdutil.PrintJSON(cmd.OutOrStdout(), status.Sealing)
	}
	printSealing(cmd.OutOrStdout(), status.Sealing)
	return nil
}

func printField(w io.Writer, name, value string) {
	fmt.Fprintf(w, "%-12s %s\n", name, cmdutil.Printable(value))
}

func printSealing(w io.Writer, s admintypes.Sealing) {
	printField(w, "fingerprint", s.Fingerprint)
	printField(w, "generation", fmt.Sprint(s.Generation))
	printField(w, "opened by", s.Key)
	printField(w, "protection", s.Protects)
	for _, slot := range s.Slots {
		printField(w, "slot", slot)
	}
}

func printSealState(w io.Writer, s admintypes.SealState) {
	if s.Member != "" {
		printField(w, "member", s.Member)
	}
	printSealing(w, admintypes.Sealing{Fingerprint: s.Fingerprint, Generation: s.Generation, Key: s.Key, Protects: s.Protects, Slots: newResult("", s).Summary})
	for _, g := range s.Generations {
		printField(w, "files", fmt.Sprintf("generation %d: %d files, %s", g.Number, g.Files, userfile.RoundedSize(g.Bytes)))
	}
	if r := s.Reencryption; r != nil {
		printField(w, "rotation", fmt.Sprintf("incomplete: %d files (%s) still use previous data keys", r.Files, userfile.RoundedSize(r.Bytes)))
	}
	if p := s.Pending; p != nil {
		printField(w, "pending", fmt.Sprintf("slot %d (%s) is not in use yet, and the previous KEK still opens the keyring", p.Slot, p.Key))
		printField(w, "next", p.Next)
	}
	if v := s.Verification; v != nil {
		result := fmt.Sprintf("%d files failed", len(v.Findings))
		switch {
		case v.Running:
			result = "running"
		case v.Error != "":
			result = "did not finish: " + v.Error
		}
		printField(w, "verification", fmt.Sprintf("started %s, %s read, %s", cmdutil.FormatTime(v.Started), userfile.RoundedSize(v.Bytes), result))
	}
	for _, p := range s.Problems {
		if p.Reason != problem.KEKChangePending.Reason || s.Pending == nil {
			printField(w, "problem", p.Text)
			printField(w, "next", p.Hint)
		}
	}
	for _, p := range s.Warnings {
		printField(w, "warning", p.Text)
		printField(w, "next", p.Hint)
	}
}
