package cmdutil

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http/httptrace"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/seal"
)

// WithdrawTimeout limits how long a command tries to resolve a commit that failed or was
// interrupted.
const WithdrawTimeout = 15 * time.Second

// CodeChange creates a recovery code. A CodeChange checks the preconditions, writes the code,
// commits the change, and verifies that the code is active. Every command that creates a recovery
// code uses CodeChange.
type CodeChange struct {
	cmd    *cobra.Command
	routes api.CodeRoutes
	Caller api.Caller
	yes    bool // replace the code without asking for confirmation

	File      *PendingFiles // if set, receives the code instead of standard output
	FileName  string
	out       io.Writer // standard output
	AsJSON    bool      // print the code as {"code": …}
	Member    string    // named in the JSON output
	IfMissing bool      // the caller does not call Apply if there is a Previous code
	Pending   bool      // Apply only prints the code, and a later call of Confirm activates it

	before     admintypes.CodeState
	legacy     bool // the member runs an older release that creates a code in one step
	confirming bool // the admin has passed the code in

	unconfirmed bool // the status must report the code from its activation until its confirmation
}

// NewCodeChange returns a CodeChange that calls the members of t.
func NewCodeChange(cmd *cobra.Command, t *Target, routes api.CodeRoutes, yes bool) *CodeChange {
	return &CodeChange{cmd: cmd, routes: routes, yes: yes, AsJSON: WantsJSON(cmd), Caller: t, out: cmd.OutOrStdout()}
}

// AddYesFlag adds --yes to a command that replaces the recovery code of backups.
func AddYesFlag(cmd *cobra.Command, yes *bool) {
	cmd.Flags().BoolVar(yes, "yes", false, "replace the recovery code without asking; required without a terminal")
}

// Run calls Prepare and then Apply.
func (c *CodeChange) Run(ctx context.Context) error {
	if err := c.Prepare(ctx); err != nil {
		return err
	}
	return c.Apply(ctx)
}

// Prepare checks that the change can succeed and asks the admin for confirmation. Prepare has no
// side effects.
func (c *CodeChange) Prepare(ctx context.Context) (err error) {
	c.before, err = c.routes.Prepare.Call(ctx, c.Caller, admintypes.CodeStep{})
	if c.legacy = errors.Is(err, admintypes.ErrNoRoute); c.legacy {
		err = c.prepareLegacy(ctx)
	}
	if ctx.Err() != nil {
		return errors.New("interrupted: no recovery code was created, and nothing was changed")
	}
	if err != nil {
		return err
	}
	replaces := c.routes != api.KeyringCode && len(c.before.InForce) > 0
	if replaces && c.IfMissing {
		return nil
	}

	asks := replaces && !c.yes
	if c.File == nil && IsNullDevice(c.out) {
		if asks {
			return WithHint(
				fmt.Errorf("%w, because the new recovery code would be discarded", ErrDeclined),
				"redirect standard output to a file, or use --yes to replace the code anyway",
			)
		}
		WarnDiscardedCode(c.cmd)
	}
	if !asks {
		return nil
	}
	if c.Pending {
		return nil // The code replaces nothing until the admin passes it to --confirm.
	}

	err = Confirm(c.cmd, fmt.Sprintf("The recovery code %s will not decrypt future backups. Replace it?", c.Previous()))
	if err != nil && c.File == nil {
		c.WarnErasedCode()
	}
	return err
}

// WarnErasedCode is for a run that keeps the active code. It prints a warning if the shell may have
// emptied the file in which an earlier run has stored that code.
func (c *CodeChange) WarnErasedCode() {
	f, ok := OutputFile(c.out)
	if !ok {
		return
	}
	if info, err := f.Stat(); err == nil && info.Mode().IsRegular() && info.Size() == 0 {
		fmt.Fprintln(c.cmd.ErrOrStderr(), "warning: the output file is empty. If > has erased your only copy of the code, create a new code with `holdfast backup recovery create --yes` and take a backup")
	}
}

// Previous returns the ID of the code that Prepare has found, or "".
func (c *CodeChange) Previous() string {
	if len(c.before.InForce) == 0 {
		return ""
	}
	return c.before.InForce[0]
}

// WarnDiscardedCode prints a warning if a recovery code on standard output would be discarded.
func WarnDiscardedCode(cmd *cobra.Command) {
	if IsNullDevice(cmd.OutOrStdout()) {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the recovery code is written to %s; create another code and store it safely\n", os.DevNull)
	}
}

// Ticket returns the ticket that Prepare has received.
func (c *CodeChange) Ticket() string { return c.before.Ticket }

// prepareLegacy replaces the prepare step for an older member that does not support it.
func (c *CodeChange) prepareLegacy(ctx context.Context) error {
	if c.routes == api.KeyringCode {
		return nil
	}
	current, err := api.ShowBackupCode.Call(ctx, c.Caller, api.None{})
	if current.Code != "" {
		c.before.InForce = []string{current.Code}
	}
	return err
}

// Apply writes a new code out and then activates it.
func (c *CodeChange) Apply(ctx context.Context) error {
	if c.legacy && !c.Pending {
		return c.applyLegacy(ctx)
	}
	secret, key, err := seal.NewRecoveryCode()
	if err != nil {
		return err
	}
	code := string(secret.Reveal())
	if err := c.write(ctx, code); err != nil && !faultinject.CommitUnwrittenCode.Planted() {
		return WithHint(
			fmt.Errorf("the new recovery code could not be written: %w", err),
			"nothing was changed, and the new code is not active; run the command again",
		)
	}
	if c.Pending {
		if _, err := api.SetPendingBackupCode.Call(ctx, c.Caller, backuptypes.PendingCode{ID: key.ID()}); errors.Is(err, admintypes.ErrNoRoute) {
			return WithHint(errors.New("the new recovery code is NOT active: the member's release cannot wait for its confirmation"),
				"discard the printed code and keep the previous one; upgrade the members, or use --code-out FILE")
		} else if err != nil {
			return c.notActiveError(err)
		}
		return nil
	}
	piped := c.File == nil && c.routes != api.KeyringCode && IsRelay(c.out) && !IsNullDevice(c.out) && !OnTerminal(c.cmd)
	c.unconfirmed = piped && os.Getenv("KUBERNETES_SERVICE_HOST") != ""
	if err := c.commit(ctx, code, key.ID()); err != nil {
		return err
	}
	if piped {
		c.requestConfirmation(ctx, key.ID())
	}
	return nil
}

// requestConfirmation follows the activation of a code that went to a pipe. The code cannot wait for
// its confirmation, because existing scripts rely on it at once. In a pod, the pipe leads to kubectl,
// which exits with 0 even if it could not save the code, so the status reports the code meanwhile.
func (c *CodeChange) requestConfirmation(ctx context.Context, id string) {
	next := "To check, "
	if c.unconfirmed { // an older member has not recorded the code during the commit
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), WithdrawTimeout)
		defer cancel()
		if _, err := api.SetPendingBackupCode.Call(ctx, c.Caller, backuptypes.PendingCode{ID: id}); err != nil {
			fmt.Fprintln(c.cmd.ErrOrStderr(), "warning: `holdfast status` will not remind you to confirm the code:", Printable(err.Error()))
		} else {
			next = "`holdfast status` reports a problem until you "
		}
	}
	fmt.Fprintln(c.cmd.ErrOrStderr(), "note: this command cannot tell whether the code was saved behind the pipe. "+next+ConfirmAdvice("rotate backup"))
}

// Confirm activates the pending recovery code of the backups, and returns its ID. If code is already
// active, changed is false.
func (c *CodeChange) Confirm(ctx context.Context, code string) (id string, changed bool, err error) {
	const again = "nothing was changed. Pass the code that was printed last; if it is lost, repeat the rotation"
	key, err := seal.RecoveryKEK(seal.NewSecret([]byte(code)))
	if err != nil {
		return "", false, WithHint(err, again)
	}
	id, c.confirming = key.ID(), true
	if c.before, err = c.routes.Prepare.Call(ctx, c.Caller, admintypes.CodeStep{}); err != nil {
		return id, false, err
	}
	switch s, err := api.ShowBackupCode.Call(ctx, c.Caller, api.None{}); {
	case err != nil:
		return id, false, err
	case s.Pending == id && s.Code == id:
		_, err := c.routes.Commit.Call(ctx, c.Caller, admintypes.CodeStep{Ticket: c.before.Ticket, Code: code})
		return id, false, err
	case s.Pending == id:
		return id, true, c.commit(ctx, code, id)
	case c.Previous() != id:
		return id, false, WithHint(fmt.Errorf("the recovery code %s is neither active nor pending", id), again)
	case s.Pending != "": // the admin may believe that this call completes the rotation
		return id, false, WithHint(fmt.Errorf("the recovery code %s is still active, but the pending code is %s", id, s.Pending), again)
	}
	return id, false, nil
}

// commit activates a code that the admin has received.
func (c *CodeChange) commit(ctx context.Context, code, id string) error {
	var connected atomic.Bool
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	step := admintypes.CodeStep{Ticket: c.before.Ticket, Code: code, Unconfirmed: c.unconfirmed}
	after, err := c.routes.Commit.Call(traced, c.Caller, step)
	if step.Unconfirmed && errors.Is(err, pkitypes.ErrBadRequest) { // an older member rejects the field
		step.Unconfirmed = false
		after, err = c.routes.Commit.Call(traced, c.Caller, step)
	}
	switch {
	case err == nil && slices.Contains(after.InForce, id):
		return nil
	case err == nil:
		return c.notActiveError(errors.New("another recovery code replaced it immediately"))
	case ctx.Err() != nil:
		err = ErrInterrupted
	}
	if !connected.Load() {
		return c.notActiveError(err)
	}
	return c.resolveCommit(ctx, id, err)
}

// resolveCommit determines whether a commit that failed with cause took effect. If the commit was
// not applied, settle prevents the commit from being applied later.
func (c *CodeChange) resolveCommit(ctx context.Context, id string, cause error) error {
	fmt.Fprintln(c.cmd.ErrOrStderr(), "the change was not confirmed; checking which recovery code is active")
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), WithdrawTimeout)
	defer cancel()
	after, err := c.routes.Withdraw.Call(ctx, c.Caller, admintypes.CodeStep{Ticket: c.before.Ticket})
	if err != nil {
		show := "holdfast backup recovery show"
		if c.routes == api.KeyringCode {
			show = "holdfast seal status"
		}
		return WithHint(
			fmt.Errorf("cannot tell whether the new recovery code is or will become active: %v; the check also failed: %v", cause, err),
			fmt.Sprintf("keep both the new code (%s) and the previous code; when the cluster is available again, run `%s` to see which code is active", id, show),
		)
	}
	if slices.Contains(after.InForce, id) {
		return nil
	}
	return c.notActiveError(cause)
}

// notActiveError returns the error for a code that was written but will never take effect.
func (c *CodeChange) notActiveError(cause error) error {
	hint := "discard the printed code and keep the previous one; run the command again"
	if c.confirming {
		hint = "keep both codes, and run the command again"
	}
	if c.File != nil {
		hint = "keep the previous code, and run the command again"
		if err := os.Remove(c.FileName); err != nil {
			hint = fmt.Sprintf("delete %s, %s", shell.Quote(c.FileName), hint)
		}
	}
	return WithHint(fmt.Errorf("the new recovery code is NOT active: %v", cause), hint)
}

// applyLegacy asks a member that runs an older release to create the code. The code takes effect
// immediately.
func (c *CodeChange) applyLegacy(ctx context.Context) error {
	const again = "run the command again now: the member runs an older release, which activates a code before it is written"
	answer, err := c.routes.Create.Call(ctx, c.Caller, api.None{})
	if err != nil {
		if ctx.Err() != nil {
			return WithHint(errors.New("interrupted: a recovery code that was not written may be active"), again)
		}
		return err
	}
	if err := c.write(context.WithoutCancel(ctx), answer.Code); err != nil {
		return WithHint(fmt.Errorf("the new recovery code is active, but could not be written: %w", err), again)
	}
	return nil
}

func (c *CodeChange) write(ctx context.Context, code string) (err error) {
	text := code + "\n"
	if c.File != nil {
		return c.File.Write([]byte(text))
	}
	if c.AsJSON {
		if text, err = JSONText(admintypes.RecoveryAnswer{Member: c.Member, Code: code}); err != nil {
			return err
		}
	}
	return WriteSecret(ctx, c.out, text)
}

// ReadRecoveryCode reads a recovery code from a file.
func ReadRecoveryCode(name string) (seal.Secret, error) {
	data, err := userfile.ReadFile(name, userfile.MaxSecret)
	if text, err := userfile.Text(data); err == nil { // Package seal reads further encodings.
		data = bytes.TrimSpace(text)
	}
	return seal.NewSecret(data), err
}

// ShowRecoveryCode prints the recovery code of a new data directory.
func ShowRecoveryCode(w io.Writer, code string) {
	fmt.Fprintf(w, `
  Recovery code, shown once:

      %s

  Write it down and store it away from this host. It decrypts the data
  directory if the key file is lost. If you lose both, the data cannot be
  recovered.

`, code)
}
