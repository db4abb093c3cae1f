package securitycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/cli/clustercmd"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/service"
)

// serviceUnit is the part of clustercmd.Service that a KEK change needs.
type serviceUnit interface {
	CheckQuorum(ctx context.Context) error
	CheckRestart(ctx context.Context) error
	Cycle(ctx context.Context) error
	AllowTPM(ctx context.Context, device string) (dropIn string, err error)
}

// serviceRotation replaces the KEK of holdfast.service. The key file opens the keyring at every
// moment: it is replaced only after the new KEK has a slot, and the member drops the previous slot
// only after it has started with the new file. The file is therefore never rolled back.
type serviceRotation struct {
	*sealRotation
	unit      serviceUnit
	file      service.KeyFile // empty unless the configured source is a credential
	k         *keyring
	w, stderr io.Writer
}

// runService performs a rotation with --service.
func (r *sealRotation) runService(cmd *cobra.Command) error {
	cmdutil.WarnUnused(cmd, "with --service")
	return clustercmd.WithService(cmd, nil, func(p *clustercmd.Service) (err error) {
		if !p.Running {
			return cmdutil.WithHint(errors.New(service.Name+" is not running; nothing was changed"), "start it first: systemctl start holdfast")
		}
		k := &keyring{title: service.Name, pace: defaultPace(), do: func(ctx context.Context, q admintypes.SealRequest) (admintypes.SealState, error) {
			s, err := p.Seal(ctx, q)
			return s, explainNoRoute(err)
		}}
		s := &serviceRotation{sealRotation: r, unit: p, k: k, w: cmdutil.Notes(cmd), stderr: cmd.ErrOrStderr()}
		if name, ok := strings.CutPrefix(p.Config.Seal.KEK, "credential:"); ok && r.kek {
			if s.file, err = p.KeyFile(name); err != nil {
				return err
			}
		}
		if err := r.loadNewKey(); err != nil {
			return err
		}
		result, err := s.perform(cmd.Context())
		results := []sealResult{result}
		if err != nil {
			results[0].Outcome, results[0].Error = outcomeFailed, err.Error()
		} else {
			printKeyringAdvice(s.w, results)
			err = r.printNextSteps(cmd.Context(), s.w, []*keyring{k}, results, nil)
		}
		return r.printResults(cmd, results, err)
	})
}

// perform performs the rotation, or completes the rotation that an interrupted command began. The
// member accepts the same pending KEK again and refuses any other, so a repeated command cannot
// remove a slot that the key file depends on.
func (s *serviceRotation) perform(ctx context.Context) (sealResult, error) {
	if err := s.allowTPM(ctx); err != nil {
		return sealResult{}, err
	}
	if s.file == "" {
		return s.rotate(ctx, s.w, s.stderr, s.k)
	}
	q := s.request
	if q.To == "" && q.Key == "" {
		text, err := s.file.Text()
		if err != nil {
			return sealResult{}, err
		}
		if datadir.IsList(seal.TextOf("credential", seal.NewSecret(text)).Lines()) {
			return s.rotate(ctx, s.w, s.stderr, s.k) // the key is elsewhere, so the file does not change
		}
		if q.Key, err = durableKey(s.file.New()); err != nil {
			return sealResult{}, err
		}
	}
	state, err := s.replaceKey(ctx, q)
	if err != nil {
		return sealResult{}, err
	}
	if err := s.file.RemoveNew(); err != nil {
		return newResult("", state), err
	}
	if s.rate > 0 && state.Reencryption != nil { // the member forgot the rate when it restarted
		resumed, err := s.k.change(ctx, io.Discard, admintypes.SealRequest{Op: admintypes.SealRotateData, BytesPerSecond: int64(s.rate)})
		if err != nil {
			return newResult("", state), err
		}
		state = resumed
	}
	result, err := s.k.finish(ctx, s.w, s.stderr, state, s.noWait)
	fmt.Fprintf(s.w, "back up %[1]s; delete %[1]s.previous-* when you no longer need earlier copies of the data directory\n", s.file)
	return result, err
}

// allowTPM gives the service access to the device in --to, if there is one.
func (s *serviceRotation) allowTPM(ctx context.Context) error {
	device, ok := strings.CutPrefix(s.request.To, "tpm:")
	if !ok {
		return nil
	}
	if len(s.request.RecoveryCodes) == 0 { // the member also checks this, but only after the restart
		return cmdutil.WithHint(errors.New("a TPM requires a confirmed recovery code; nothing was changed"), "run `holdfast seal recovery create > code`, and add --recovery-file code")
	}
	if device, _, _ = strings.Cut(device, "?"); strings.HasPrefix(device, "unix:") {
		return nil
	}
	dropIn, err := s.unit.AllowTPM(ctx, device)
	if err != nil || dropIn == "" {
		return err
	}
	s.k.say(s.w, dropIn+" gives the service access to "+device)
	_, err = s.restart(ctx)
	return err
}

// replaceKey adds a slot for the new KEK, stores that KEK in the key file, and restarts the service.
// It succeeds only if the service uses the new KEK.
func (s *serviceRotation) replaceKey(ctx context.Context, q admintypes.SealRequest) (state admintypes.SealState, err error) {
	if err := s.unit.CheckQuorum(ctx); err != nil { // the previous KEK need not work
		return state, fmt.Errorf("the KEK was not changed: %w", err)
	}
	if state, err = s.k.change(ctx, io.Discard, q); err != nil { // the notes describe steps that this command performs
		return state, err
	}
	if state.Pending == nil {
		s.k.say(s.w, "the service already uses the requested KEK")
		return state, nil
	}
	text := cmp.Or(q.Key, state.Pending.Source)
	if text == "" {
		return state, errors.New("the member did not return the text for " + string(s.file) + "; the previous KEK is still in use")
	}
	s.k.say(s.w, fmt.Sprintf("the new KEK has opened slot %d", state.Pending.Slot))
	if path, ok := strings.CutPrefix(q.To, "file:"); ok {
		s.k.say(s.w, "the new key is in "+path+"; back up that file")
	}
	previous, err := s.file.Replace([]byte(text), time.Now())
	if err != nil {
		return state, cmdutil.WithHint(err, "both KEKs open the keyring; fix the cause, and run the same command again")
	}
	if previous != "" {
		s.k.say(s.w, fmt.Sprintf("replaced %s; its previous content is in %s", s.file, previous))
	}
	if state, err = s.restart(ctx); err != nil {
		return state, err
	}
	if state.Pending != nil {
		return state, cmdutil.WithHint(fmt.Errorf("the service did not load the new KEK from %s; the previous KEK still opens the keyring", s.file), "check the unit with `systemctl cat holdfast`")
	}
	s.k.say(s.w, "started with the new KEK, and removed the slot of the previous KEK")
	return state, nil
}

// restart restarts the service. If the service then opens a pending slot, restart waits until the
// KEK change is no longer pending.
func (s *serviceRotation) restart(ctx context.Context) (state admintypes.SealState, err error) {
	if err = s.unit.CheckRestart(ctx); err == nil {
		s.k.say(s.w, "restarting")
		err = s.unit.Cycle(ctx)
	}
	if err == nil {
		deadline := time.Now().Add(s.k.pace.outage)
		state, err = s.k.watch(ctx, cmdutil.NewProgress(s.stderr, ""), admintypes.SealStatus, state, func(now *admintypes.SealState) (bool, error) {
			switch {
			case len(now.Slots) == 0: // no response yet
				return false, nil
			case sourceOpens(now) && !slices.ContainsFunc(now.Slots, func(slot admintypes.SealSlot) bool { return slot.Pending && slot.InUse }):
				return true, nil
			case time.Now().After(deadline):
				return false, cmdutil.WithHint(errors.New("the service is running, but has not completed the change"), "run `holdfast seal status` for the cause")
			}
			return false, nil
		})
	}
	if err != nil {
		hint := "to complete the KEK change, run the same command again when the service is running"
		if first := cmdutil.HintOf(err); first != "" {
			hint = first + "; " + hint
		}
		return state, cmdutil.WithHint(errors.New(err.Error()), hint)
	}
	return state, nil
}
