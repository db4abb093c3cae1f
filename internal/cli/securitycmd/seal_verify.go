package securitycmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/clustercmd"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newSealVerify() *cobra.Command {
	var t sealTarget
	var rate int
	cmd := &cobra.Command{
		Use: "verify", Short: "Check that a member can open its keyring and all its files", Args: cobra.NoArgs,
		Long: `Read and authenticate every encrypted file of a member, and check that its
configured source opens the keyring, as it must at the next start. The command
changes nothing, and the member keeps serving requests.

The member reads its key files, passphrases and credentials again. A service
manager supplies credentials and variables only at a start, so run the command
as root on the host of holdfast.service to test the unit's current files too.

The command exits with status 1 if a file fails verification, if verification
cannot finish, or if the source does not open the keyring.`,
		Example: `  holdfast seal verify --all-members

  # Test a recovery code while the member is stopped.
  holdfast seal verify --data-dir holdfast.data --seal-kek recovery-file:code`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return t.run(cmd, func(ctx context.Context, k *keyring) (sealResult, error) {
				return k.verify(ctx, cmdutil.Notes(cmd), cmd.ErrOrStderr(), int64(rate))
			})
		},
	}
	cmdutil.SizeVar(cmd.Flags(), &rate, "rate", 0, "bytes to read per second, such as 64MiB (default: the member's default rate)")
	t.flags(cmd, "verify every member, one member at a time")
	return cmd
}

// verify verifies the keyring's files and its configured source, and prints the result.
func (k *keyring) verify(ctx context.Context, w, stderr io.Writer, rate int64) (sealResult, error) {
	s, err := k.verifyFiles(ctx, stderr, rate)
	if errors.Is(err, cmdutil.ErrInterrupted) && !k.stopped {
		err = cmdutil.WithHint(errors.New("interrupted before the verification was complete"), "the member continues the verification; to see its result, run: holdfast seal status"+k.flag)
	}
	if err != nil {
		return sealResult{}, err
	}
	v := s.Verification
	for _, f := range v.Findings {
		k.say(w, fmt.Sprintf("%s: %s: %s", f.Path, f.Kind, f.Error))
	}
	for _, p := range slices.Concat(s.Problems, s.Warnings) {
		k.say(w, p.Text+"; "+p.Hint)
	}
	var failures []error
	if s.Fallback != "" {
		failures = append(failures, fmt.Errorf("the configured source %s does not open the keyring, so the member would start with %s", cmdutil.Printable(s.Key), cmdutil.Printable(s.Fallback)))
	} else if !sourceOpens(&s) {
		failures = append(failures, fmt.Errorf("the configured source %s does not open the keyring, so the member could not start now", cmdutil.Printable(s.Key)))
	} else if slices.ContainsFunc(s.Problems, isSourceProblem) {
		failures = append(failures, errors.New("the configured source contains a key that might not open the keyring at the next start"))
	}
	result, tested := newResult(outcomeComplete, s), s.Key
	if result.CopyOnly, err = k.verifyService(ctx, s); result.CopyOnly {
		tested = "the member's copy of " + s.Key
		k.say(w, "the member sees only the copy of "+s.Key+" that it received at its start, so the original was NOT tested; with the package, run this command as root on the member's host")
	}
	if err != nil {
		failures = append(failures, err)
	}
	if len(v.Findings) > 0 {
		failures = append(failures, cmdutil.WithHint(fmt.Errorf("%d files failed verification", len(v.Findings)), "see docs/cluster/disk-failures.md#corrupt-files"))
	}
	if v.Error != "" {
		failures = append(failures, errors.New("the verification did not finish: "+cmdutil.Printable(v.Error)))
	}
	if len(failures) == 0 {
		k.say(w, fmt.Sprintf("all files are authentic (%s read), and %s opens the keyring", userfile.RoundedSize(v.Bytes), tested))
	}
	return result, errors.Join(failures...)
}

// verifyService tests what the service manager would give the member at its next start, or reports
// that it cannot.
func (k *keyring) verifyService(ctx context.Context, s admintypes.SealState) (copyOnly bool, err error) {
	if k.stopped {
		return false, nil
	}
	checked, err := clustercmd.CheckServiceKey(ctx, s.Fingerprint)
	kind, _, _ := strings.Cut(s.Key, ":")
	return !checked && (kind == "credential" || kind == "env"), err
}

// sourceOpens reports whether the configured source opened the keyring in the latest test.
func sourceOpens(s *admintypes.SealState) bool {
	return slices.ContainsFunc(s.Slots, func(slot admintypes.SealSlot) bool { return slot.InUse })
}

// isSourceProblem reports whether p concerns one of the KEKs in the configured source.
func isSourceProblem(p admintypes.SealProblem) bool {
	return p.Reason == problem.KEKSourceMismatch.Reason || p.Reason == problem.KeyProviderUnavailable.Reason || p.Reason == problem.KeyProviderCircular.Reason
}

// verifyFiles runs a verification to its end. A verification does not survive a restart of the
// member, so verifyFiles then starts another one. It returns the final state, unless the source has
// failed at the beginning, which is the only time that the member tests it as a start would.
func (k *keyring) verifyFiles(ctx context.Context, stderr io.Writer, rate int64) (admintypes.SealState, error) {
	for range 3 {
		s, err := k.send(ctx, admintypes.SealRequest{Op: admintypes.SealVerify, BytesPerSecond: rate})
		if err != nil {
			return s, err
		}
		p := cmdutil.NewProgress(stderr, k.title+": verified")
		end, err := k.watch(ctx, p, admintypes.SealProgress, s, func(s *admintypes.SealState) (bool, error) {
			if s.Verification == nil {
				return true, nil
			}
			p.Add(max(0, s.Verification.Bytes-p.Count))
			return !s.Verification.Running, nil
		})
		if !slices.ContainsFunc(s.Problems, isSourceProblem) {
			s = end
		}
		if s.Verification = end.Verification; err != nil || s.Verification != nil {
			return s, err
		}
		k.say(stderr, "the verification was lost in a restart")
	}
	return admintypes.SealState{}, errors.New("the member keeps restarting during the verification")
}
