package securitycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// A printed KEK may go straight into a Secret that all members share. It is therefore printed last,
// when every member has its slot. The previous KEK stays in force until the source has changed.

// kekKey is the key in the Helm chart's Secret.
const kekKey = "kek"

// prepareOutput checks that the new key can be delivered, and creates the file of --out.
func (r *sealRotation) prepareOutput(cmd *cobra.Command) (*cmdutil.PendingFiles, error) {
	if r.newKey == cmdutil.Stdout || r.out == cmdutil.Stdout {
		if r.stdout = cmdutil.DivertReport(cmd); cmdutil.IsNullDevice(r.stdout) {
			return nil, errors.New("the new key would be written to " + os.DevNull + "; nothing was changed")
		}
		return &cmdutil.PendingFiles{}, nil
	}
	throwaway := r.Throwaway(cmd)
	if dir := r.offline.dataDir; dir != "" {
		throwaway = func() bool { return cmdutil.Discarded(dir) != "" }
	}
	if r.newKey != "" || r.out != "" {
		if err := cmp.Or(cmdutil.RequireDurable(cmd, "new-key", throwaway), cmdutil.RequireDurable(cmd, "out", throwaway)); err != nil {
			return nil, err
		}
	}
	return cmdutil.CreateFile(r.out, 0o600)
}

// printSource prints the new key, or the lines that the members need in their source.
func (r *sealRotation) printSource(ctx context.Context, lines []string) error {
	text := r.request.Key
	if text == "" && len(lines) == 0 {
		return nil
	} else if text == "" {
		text = strings.Join(lines, "\n") + "\n"
	}
	if err := cmdutil.WriteSecret(ctx, r.stdout, cmdutil.KeyText(r.patch, kekKey, text)); err != nil {
		return cmdutil.WithHint(fmt.Errorf("the new key could not be written: %w", err), "discard any output, leave the source unchanged, and run the command again")
	}
	return nil
}

// withdraw removes the pending slots of a key that was not delivered, because they would block the next
// attempt.
func withdraw(ctx context.Context, w io.Writer, rings []*keyring, results []sealResult) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cmdutil.WithdrawTimeout)
	defer cancel()
	for i, result := range results {
		if result.Outcome != outcomePending {
			continue
		}
		k, slot := rings[i], result.Pending.Slot
		if _, err := k.change(ctx, io.Discard, admintypes.SealRequest{Op: admintypes.SealRemoveSlot, Slot: slot}); err != nil {
			k.say(w, fmt.Sprintf("the previous KEK stays in force; remove the unused slot with `holdfast seal slots remove %d%s`", slot, k.flag))
		} else {
			k.say(w, "the new slot was removed again, and the previous KEK stays in force")
		}
	}
}
