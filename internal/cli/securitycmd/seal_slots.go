package securitycmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newSealSlots() *cobra.Command {
	cmd := &cobra.Command{
		Use: "slots", Short: "List, add and remove the keys that unlock a member's keyring",
		Long: `Manage the slots of a member's keyring. Each slot belongs to one key encryption
key (KEK) or recovery code, and any slot unlocks the keyring.`,
		Example: `  holdfast seal slots list
  holdfast seal slots remove 2 --member a`,
	}
	cmd.AddCommand(newSlotsList(), newSlotsAdd(), newSlotsRemove())
	return cmd
}

func newSlotsList() *cobra.Command {
	var t sealTarget
	cmd := &cobra.Command{
		Use: "list", Short: "List the slots of a member's keyring", Args: cobra.NoArgs,
		Long: `List the slots of a member's keyring, after testing the member's configured
source. A slot has one of these states:

  in use     The configured source opens the slot.
  pending    The slot belongs to a new key encryption key (KEK) that is not yet
             in the configured source.
  recovery   The slot belongs to a recovery code.
  unknown    The slot's key provider is unavailable or did not answer in time.
  other      The configured source did not open the slot.`,
		Example: "  holdfast seal slots list --all-members",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return t.run(cmd, func(ctx context.Context, k *keyring) (sealResult, error) {
				s, err := k.ask(ctx, admintypes.SealStatus)
				if err != nil {
					return sealResult{}, err
				}
				if cmdutil.WantsJSON(cmd) {
					return newResult("", s), nil
				}
				w := cmdutil.NewTable(cmd.OutOrStdout())
				w.Printf("%s:\nID\tSTATE\tKEY\n", k.title)
				for _, slot := range s.Slots {
					w.Printf("%d\t%s\t%s\n", slot.ID, slotState(slot), slot.Key)
				}
				return newResult("", s), w.Flush()
			})
		},
	}
	t.flags(cmd, "list the slots of every member")
	return cmd
}

func slotState(s admintypes.SealSlot) string {
	switch {
	case s.Pending:
		return "pending"
	case s.Unavailable:
		return "unknown"
	case s.InUse:
		return "in use"
	case s.Recovery:
		return "recovery"
	}
	return "other"
}

func newSlotsAdd() *cobra.Command {
	t := sealTarget{changes: true}
	var recoveryFiles []string
	cmd := &cobra.Command{
		Use: "add LOCATION", Short: "Add a slot for another key encryption key", Args: cobra.ExactArgs(1),
		Long: `Add a slot for another key encryption key (KEK), such as a second provider. The
location has the syntax of --seal-kek and refers to the member's host. The
member checks that the key opens the new slot.

The member's configured source does not change. To replace the KEK, use
"holdfast rotate kek --to". To add a recovery code, use
"holdfast seal recovery create".`,
		Example: "  holdfast seal slots add kms:/run/kms/plugin.sock --member a",
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			q := admintypes.SealRequest{Op: admintypes.SealAddSlot}
			if q.To, err = absoluteLocation(cmd, args[0]); err != nil {
				return err
			}
			if q.RecoveryCodes, err = loadRecoveryCodes(recoveryFiles); err != nil {
				return err
			}
			if len(recoveryFiles) > 0 {
				if err := t.refusePlaintext(); err != nil {
					return err
				}
			}
			return t.run(cmd, func(ctx context.Context, k *keyring) (sealResult, error) {
				s, err := k.change(ctx, cmdutil.Notes(cmd), q)
				if err != nil {
					return sealResult{}, err
				}
				return newResult(outcomeComplete, s), nil
			})
		},
	}
	addRecoveryFlag(cmd, &recoveryFiles)
	t.flags(cmd, "add the slot on every member")
	return cmd
}

func newSlotsRemove() *cobra.Command {
	t := sealTarget{changes: true}
	var rate int
	var noWait bool
	cmd := &cobra.Command{
		Use: "remove ID", Short: "Remove a slot, and rotate the keys that it could open", Args: cobra.ExactArgs(1),
		Long: `Remove a slot from a member's keyring, and rotate the data keys, so that the
slot's key cannot open the current files even with an earlier copy of KEYRING.
Use this command to revoke a recovery code or to cancel a pending change of the
key encryption key (KEK).

The member refuses to remove a slot that it needs in order to start. Slot IDs
differ between members; "holdfast seal slots list" shows them.`,
		Example: "  holdfast seal slots remove 2 --member a",
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := strconv.ParseUint(args[0], 10, 32)
			if err != nil {
				return cmdutil.WithHint(cmdutil.UsageError(errors.New("the slot ID must be a number")), "`holdfast seal slots list` shows the IDs")
			}
			q := admintypes.SealRequest{Op: admintypes.SealRemoveSlot, Slot: uint32(id), BytesPerSecond: int64(rate)}
			return t.run(cmd, func(ctx context.Context, k *keyring) (sealResult, error) {
				w := cmdutil.Notes(cmd)
				s, err := k.change(ctx, w, q)
				if err != nil {
					return sealResult{}, err
				}
				if slices.ContainsFunc(s.Slots, func(slot admintypes.SealSlot) bool { return slot.ID == q.Slot }) {
					return newResult("", s), fmt.Errorf("slot %d is still in the keyring", id)
				}
				r, err := k.finish(ctx, w, cmd.ErrOrStderr(), s, noWait)
				if err == nil {
					printKeyringAdvice(w, []sealResult{r})
				}
				return r, err
			})
		},
	}
	addWaitFlags(cmd, &rate, &noWait)
	t.flags(cmd, "")
	return cmd
}
