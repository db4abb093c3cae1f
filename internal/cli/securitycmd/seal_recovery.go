package securitycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/datadir"
)

const codeActive = "the code is active and will not be shown again: write it down and store it away from the host"

func newSealRecovery() *cobra.Command {
	cmd := &cobra.Command{
		Use: "recovery", Short: "Manage the recovery codes of a member's keyring",
		Example: "  holdfast seal recovery create > code",
	}
	var t sealTarget
	create := &cobra.Command{
		Use: "create", Short: "Create a recovery code for a member's keyring", Args: cobra.NoArgs,
		Long: `Create a recovery code for a member's keyring. A code opens only one member,
which the command names. By default, that is the first member that answers.
With --all-members, each line of the output has a member's name and its code.

With --data-dir, the command uses the data directory of a stopped member. For a
running standby, etcd member or Consul agent, specify its admin socket with
--endpoints unix://PATH.

The code is printed once and is not stored. The code is activated only after it
has been printed successfully. Earlier codes remain valid until you remove them
with "holdfast seal slots remove".

To unlock a data directory with the code, write the code to a file and start the
member with --seal-kek recovery-file:PATH.`,
		Example: `  holdfast seal recovery create --member a > code
  holdfast seal recovery create --all-members > codes

  # If the key is lost, start the member with the code.
  holdfast server --seal-kek recovery-file:code`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if t.member == "" && !t.all {
				return t.createCode(cmd)
			}
			if err := cmp.Or(t.check(), t.refusePlaintext()); err != nil {
				return err
			}
			return t.with(cmd, func(rings []*keyring) error { return t.createCodes(cmd, rings) })
		},
	}
	t.flags(create, "create a separate code for every member")
	cmd.AddCommand(create)
	return cmd
}

// createCode creates a code for --data-dir or for the process at the endpoint, which may run any
// release.
func (t *sealTarget) createCode(cmd *cobra.Command) (err error) {
	ctx, change := cmd.Context(), cmdutil.NewCodeChange(cmd, &t.Target, api.KeyringCode, false)
	owner := "data directory " + t.offline.dataDir
	if t.offline.dataDir != "" {
		cmdutil.WarnUnused(cmd, "with --data-dir")
		d, openErr := t.offline.openWith(datadir.OpenKeys, cmd.ErrOrStderr())
		if openErr != nil {
			return openErr
		}
		defer func() { err = errors.Join(err, d.Close()) }()
		change.Caller = keyringSteps(d)
	}
	if err = change.Prepare(ctx); err == nil {
		if t.offline.dataDir == "" {
			owner, change.Member = t.ticketOwner(ctx, change.Ticket())
		}
		err = change.Apply(ctx)
	}
	if err != nil {
		return explainWrongPort(ctx, &t.Target, err)
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "%s. It opens only %s\n", codeActive, cmdutil.Printable(owner))
	return nil
}

// ticketOwner describes the only keyring that accepts a ticket, and returns its member if it has one.
// A ticket has the form "member ID/N" or "DIRECTORY/N", and is empty for the earliest releases.
func (t *sealTarget) ticketOwner(ctx context.Context, ticket string) (title, member string) {
	owner := ticket[:max(0, strings.LastIndex(ticket, "/"))]
	member, isMember := strings.CutPrefix(owner, "member ")
	if !isMember && owner != "" {
		return "data directory " + owner, ""
	}
	s, err := api.Status.Call(ctx, &t.Target, api.None{})
	if err == nil { // otherwise the ID names the member
		id := strings.TrimLeft(cmp.Or(member, s.Member), "0")
		for _, m := range s.Members {
			if strings.TrimLeft(m.ID, "0") == id && m.Name != "" {
				return fmt.Sprintf("member %s (%s)", m.Name, m.ID), m.Name
			}
		}
	}
	return cmp.Or(owner, "the member at the endpoint"), member
}

// createCodes creates a code for each selected member. It changes nothing unless every member answers
// and all codes have been written.
func (t *sealTarget) createCodes(cmd *cobra.Command, rings []*keyring) error {
	var answers []admintypes.RecoveryAnswer
	var ids []string
	for _, k := range rings {
		if _, err := k.ask(cmd.Context(), admintypes.SealAddRecovery); err != nil {
			return cmdutil.WithHint(fmt.Errorf("%s: %v; no recovery code was created", k.title, err),
				"select a running member with --member NAME. If a member runs an earlier release, select it with --endpoints instead")
		}
		code, kek, err := seal.NewRecoveryCode()
		if err != nil {
			return err
		}
		answers, ids = append(answers, admintypes.RecoveryAnswer{Member: k.member, Code: string(code.Reveal())}), append(ids, kek.ID())
	}
	if err := t.writeCodes(cmd, answers); err != nil {
		return cmdutil.WithHint(fmt.Errorf("the new recovery code could not be written: %w", err), "nothing was changed; run the command again")
	}
	_, err := t.runEach(cmd, rings, false, func(ctx context.Context, k *keyring) (sealResult, error) {
		i := slices.Index(rings, k)
		s, err := k.send(ctx, admintypes.SealRequest{Op: admintypes.SealAddRecovery, RecoveryCodes: []string{answers[i].Code}})
		if err == nil && !slices.ContainsFunc(s.Slots, func(slot admintypes.SealSlot) bool { return slot.Key == ids[i] }) {
			err = errors.New("the member does not list its slot")
		}
		if err != nil {
			return sealResult{}, cmdutil.WithHint(fmt.Errorf("cannot tell whether the new recovery code is or will become active: %v", err),
				fmt.Sprintf("the code is active if `holdfast seal slots list%s` shows %s; otherwise, create another code", k.flag, ids[i]))
		}
		k.say(cmd.ErrOrStderr(), codeActive)
		return sealResult{}, nil
	})
	return err
}

func (t *sealTarget) writeCodes(cmd *cobra.Command, answers []admintypes.RecoveryAnswer) (err error) {
	var text string
	switch asJSON := cmdutil.WantsJSON(cmd); {
	case asJSON && t.all:
		text, err = cmdutil.JSONText(map[string]any{"members": answers})
	case asJSON:
		text, err = cmdutil.JSONText(answers[0])
	case t.all:
		for _, a := range answers {
			text += cmdutil.Printable(a.Member) + " " + a.Code + "\n"
		}
	default:
		text = answers[0].Code + "\n"
	}
	if err != nil {
		return err
	}
	cmdutil.WarnDiscardedCode(cmd)
	return cmdutil.WriteSecret(cmd.Context(), cmd.OutOrStdout(), text)
}

// keyringSteps returns a function that serves the requests of a CodeChange from the keyring of a
// stopped member.
func keyringSteps(d *datadir.Dir) api.CallerFunc {
	return func(ctx context.Context, q api.Request) error {
		if step, _ := q.Body.(admintypes.CodeStep); step.Code != "" {
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := d.AddRecoveryCode(step.Code); err != nil {
				return err
			}
		}
		if state, ok := q.Into.(*admintypes.CodeState); ok {
			state.InForce = d.RecoveryCodes()
		}
		return nil
	}
}
