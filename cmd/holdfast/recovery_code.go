package main

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptrace"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/security/seal"
)

// The routes that create recovery codes.
const (
	pathBackupCode   = "backup/recovery"
	pathBackupRotate = "backup/rotate"
	pathKeyringCode  = "recovery"
)

// withdrawWait limits how long a command tries to settle a commit that failed or was interrupted.
const withdrawWait = 15 * time.Second

// codeChange creates a recovery code: it checks, writes the code, commits it, and verifies that the
// code is in force. Every command that creates a recovery code uses it.
type codeChange struct {
	cmd  *cobra.Command
	path string // one of the routes above
	// call sends a request as callAny does.
	call func(ctx context.Context, path string, body, into any) error
	yes  bool // replace a code without a question

	file     *newFiles // not nil: the code goes to this file instead of standard output
	fileName string
	asJSON   bool // standard output is {"code": …}

	before  admintypes.CodeState
	earlier bool // the member runs a release that creates a code in one step
}

// newCodeChange returns a codeChange that calls the members of t.
func newCodeChange(cmd *cobra.Command, t *target, path string, yes bool) *codeChange {
	return &codeChange{cmd: cmd, path: path, yes: yes, call: func(ctx context.Context, path string, body, into any) error {
		return callAny(ctx, t, path, body, into)
	}}
}

// yesFlag adds --yes to a command that replaces the recovery code of backups.
func yesFlag(cmd *cobra.Command, yes *bool) {
	cmd.Flags().BoolVar(yes, "yes", false, "replace the recovery code without asking")
}

func (c *codeChange) run(ctx context.Context) error {
	if err := c.prepare(ctx); err != nil {
		return err
	}
	return c.apply(ctx)
}

// prepare checks that the change can succeed and that the admin wants it. It changes nothing.
func (c *codeChange) prepare(ctx context.Context) error {
	err := c.call(ctx, c.path+"/prepare", admintypes.CodeStep{}, &c.before)
	if c.earlier = errors.Is(err, admintypes.ErrNoRoute); c.earlier {
		err = c.prepareEarlier(ctx)
	}
	if ctx.Err() != nil {
		return errors.New("interrupted: no recovery code was created, and nothing was changed")
	}
	if err != nil {
		return err
	}
	replaces := c.path != pathKeyringCode && len(c.before.InForce) > 0
	if c.file == nil && discards(c.cmd.OutOrStdout()) {
		if replaces && !c.yes {
			return &hinted{
				errors.New("the new recovery code would be discarded, so the current code stays in force"),
				"redirect standard output to a file; --yes replaces the code anyway",
			}
		}
		fmt.Fprintf(c.cmd.ErrOrStderr(), "warning: the recovery code is written to %s; create another code and keep it\n", os.DevNull)
	}
	if !replaces || c.yes {
		return nil
	}
	return confirm(c.cmd, fmt.Sprintf("The recovery code %s will not open future backups. Replace it?", c.before.InForce[0]))
}

// prepareEarlier is the check for a member that does not know the steps.
func (c *codeChange) prepareEarlier(ctx context.Context) error {
	if c.path == pathKeyringCode {
		return nil
	}
	var current struct{ Code string }
	err := c.call(ctx, pathBackupCode, nil, &current)
	if current.Code != "" {
		c.before.InForce = []string{current.Code}
	}
	return err
}

// apply writes a new code and then puts it in force.
func (c *codeChange) apply(ctx context.Context) error {
	if c.earlier {
		return c.applyEarlier(ctx)
	}
	secret, key, err := seal.NewRecoveryCode()
	if err != nil {
		return err
	}
	code := string(secret.Reveal())
	if err := c.write(ctx, code); err != nil && !faultinject.CommitUnwrittenCode.Planted() {
		return &hinted{
			fmt.Errorf("the new recovery code could not be written: %w", err),
			"nothing was changed, and the new code is not in force; run the command again",
		}
	}
	var connected atomic.Bool
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	var after admintypes.CodeState
	err = c.call(traced, c.path+"/commit", admintypes.CodeStep{Ticket: c.before.Ticket, Code: code}, &after)
	switch {
	case err == nil && slices.Contains(after.InForce, key.ID()):
		return nil
	case err == nil:
		return c.notInForce(errors.New("another recovery code replaced it at once"))
	case ctx.Err() != nil:
		err = errInterrupted
	}
	if !connected.Load() {
		return c.notInForce(err)
	}
	return c.settle(ctx, key.ID(), err)
}

// settle finds out whether a commit that failed with cause took effect, and ensures that it does
// not take effect later.
func (c *codeChange) settle(ctx context.Context, id string, cause error) error {
	fmt.Fprintln(c.cmd.ErrOrStderr(), "the change was not confirmed; checking which recovery code is in force")
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), withdrawWait)
	defer cancel()
	var after admintypes.CodeState
	if err := c.call(ctx, c.path+"/withdraw", admintypes.CodeStep{Ticket: c.before.Ticket}, &after); err != nil {
		show := "holdfast backup recovery show"
		if c.path == pathKeyringCode {
			show = "holdfast seal status"
		}
		return &hinted{
			fmt.Errorf("cannot tell whether the new recovery code is or will be in force: %v; the check failed too: %v", cause, err),
			fmt.Sprintf("keep the new code (%s) and the previous code; when the cluster answers again, `%s` shows which is in force", id, show),
		}
	}
	if slices.Contains(after.InForce, id) {
		return nil
	}
	return c.notInForce(cause)
}

// notInForce returns the error for a code that was written but will never take effect.
func (c *codeChange) notInForce(cause error) error {
	hint := "discard the printed code and keep the previous one; run the command again"
	if c.file != nil {
		hint = "keep the previous code, and run the command again"
		if err := os.Remove(c.fileName); err != nil {
			hint = fmt.Sprintf("delete %s, %s", shellWord(c.fileName), hint)
		}
	}
	return &hinted{fmt.Errorf("the new recovery code is NOT in force: %v", cause), hint}
}

// applyEarlier has a member of an earlier release create the code, which takes effect at once.
func (c *codeChange) applyEarlier(ctx context.Context) error {
	const again = "the member runs an earlier release, which puts a code in force before it is written: run the command again now"
	var answer admintypes.RecoveryAnswer
	if err := c.call(ctx, c.path, struct{}{}, &answer); err != nil {
		if ctx.Err() != nil {
			return &hinted{errors.New("interrupted: a recovery code that was not written may be in force"), again}
		}
		return err
	}
	if err := c.write(context.WithoutCancel(ctx), answer.Code); err != nil {
		return &hinted{fmt.Errorf("the new recovery code is in force, but could not be written: %w", err), again}
	}
	return nil
}

func (c *codeChange) write(ctx context.Context, code string) (err error) {
	text := code + "\n"
	if c.file != nil {
		return c.file.write([]byte(text))
	}
	if c.asJSON {
		if text, err = jsonText(admintypes.RecoveryAnswer{Code: code}); err != nil {
			return err
		}
	}
	return writeSecret(ctx, c.cmd.OutOrStdout(), text)
}
