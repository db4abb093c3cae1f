package securitycmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// pace holds the intervals and limits for waiting on background work.
type pace struct {
	poll    time.Duration // longest interval between two requests
	outage  time.Duration // how long the member may be unreachable
	blocked time.Duration // how long re-encryption may be blocked without progress
}

func defaultPace() pace {
	return pace{poll: 500 * time.Millisecond, outage: 2 * time.Minute, blocked: time.Minute}
}

// isTransient reports whether err may be caused by a restart or a leader change. Network errors
// carry no fault, so they count as Internal.
func isTransient(err error) bool {
	kind := fault.From(err).Kind
	return kind == fault.Unavailable || kind == fault.Internal || kind == fault.Exhausted ||
		errors.Is(err, fault.ErrLearner) || errors.Is(err, admintypes.ErrSealSilent)
}

// watch passes s, and then each new response to op, to done until done returns true or an error.
// watch returns the last state that it received.
func (k *keyring) watch(ctx context.Context, p *cmdutil.Progress, op admintypes.SealOp, s admintypes.SealState, done func(*admintypes.SealState) (bool, error)) (admintypes.SealState, error) {
	defer p.End()
	var lost time.Time // when the member stopped responding; zero while it responds
	for pause := k.pace.poll / 32; ; pause = min(2*pause, k.pace.poll) {
		if lost.IsZero() {
			if ok, err := done(&s); ok || err != nil {
				return s, err
			}
		}
		if !wait.For(ctx, pause) {
			return s, cmdutil.ErrInterrupted
		}
		switch now, err := k.ask(ctx, op); {
		case err == nil:
			s, lost = now, time.Time{}
		case ctx.Err() != nil:
			return s, cmdutil.ErrInterrupted
		case k.stopped || !isTransient(err):
			return s, err
		case lost.IsZero():
			lost = time.Now()
			p.Note(fmt.Sprintf("%s is not responding; waiting up to %s for it", k.title, k.pace.outage))
		case time.Since(lost) > k.pace.outage:
			return s, cmdutil.WithHint(fmt.Errorf("the result is unknown, because the member stopped responding: %v", err), "when the member is back, run: holdfast seal status"+k.flag)
		}
	}
}

// isReencrypted reports whether s shows that only the current generation of data keys exists.
func isReencrypted(s *admintypes.SealState) bool {
	return s.Reencryption == nil && len(s.Generations) == 1
}

// awaitReencryption waits until the generations before that of s have been destroyed.
func (k *keyring) awaitReencryption(ctx context.Context, stderr io.Writer, s admintypes.SealState) (admintypes.SealState, error) {
	p := cmdutil.NewProgress(stderr, k.title+": re-encrypted")
	var done int64
	var total int
	var blocked time.Time
	generation := s.Generation
	s, err := k.watch(ctx, p, admintypes.SealProgress, s, func(s *admintypes.SealState) (bool, error) {
		if s.Generation < generation {
			return false, fmt.Errorf("the keyring is at generation %d instead of %d, so the data directory was replaced", s.Generation, generation)
		}
		r := s.Reencryption
		if r == nil {
			return isReencrypted(s), nil
		}
		total = max(total, r.Files)
		p.Files(total-r.Files, total)
		p.Add(max(0, r.Done-done)) // Done starts at 0 again after a restart
		advanced := r.Done > done
		done = r.Done
		switch {
		case r.Blocked == "" || advanced:
			blocked = time.Time{}
		case blocked.IsZero():
			blocked = time.Now()
			p.Note(k.title + ": re-encryption is blocked, and will be retried: " + cmdutil.Printable(r.Blocked))
		case time.Since(blocked) > k.pace.blocked:
			return false, cmdutil.WithHint(errors.New("re-encryption is blocked: "+cmdutil.Printable(r.Blocked)), "the previous data keys are kept; fix the cause. Then "+k.howToResume())
		}
		return false, nil
	})
	if errors.Is(err, cmdutil.ErrInterrupted) {
		err = cmdutil.WithHint(errors.New("interrupted before re-encryption was complete"), k.howToResume())
	}
	return s, err
}

// howToResume says how unfinished re-encryption continues.
func (k *keyring) howToResume() string {
	if k.stopped {
		return "start the member, which continues the re-encryption, or run: holdfast rotate data-keys" + k.flag
	}
	return "the member continues the re-encryption; to check its progress, run: holdfast seal status" + k.flag
}

// change sends a request that changes the keyring, and prints the notes in the response.
func (k *keyring) change(ctx context.Context, w io.Writer, q admintypes.SealRequest) (admintypes.SealState, error) {
	s, err := k.send(ctx, q)
	check := "to see whether the change was made, run: holdfast seal status" + k.flag
	switch {
	case err != nil && ctx.Err() != nil:
		return s, cmdutil.WithHint(errors.New("interrupted before the change was confirmed"), check)
	case err != nil && isTransient(err) && cmdutil.HintOf(err) == "" && !k.stopped:
		return s, cmdutil.WithHint(err, check)
	}
	for _, note := range s.Notes {
		k.say(w, note)
	}
	return s, err
}

// finish waits for the re-encryption that s reports, unless noWait is set, and prints the result.
func (k *keyring) finish(ctx context.Context, w, stderr io.Writer, s admintypes.SealState, noWait bool) (sealResult, error) {
	if s.Unchanged && isReencrypted(&s) {
		k.say(w, "nothing was changed")
		return newResult(outcomeUnchanged, s), nil
	}
	if noWait && !isReencrypted(&s) {
		k.say(w, "the previous data keys are still in use; "+k.howToResume())
		return newResult(outcomeStarted, s), nil
	}
	notes := s.Notes
	s, err := k.awaitReencryption(ctx, stderr, s)
	if s.Notes = notes; err == nil {
		k.say(w, fmt.Sprintf("the rotation is complete: all files use generation %d of the data keys, and the previous generations are destroyed", s.Generation))
	}
	return newResult(outcomeComplete, s), err
}

// printKeyringAdvice reminds the operator of the copies of KEYRING if any rotation has begun.
func printKeyringAdvice(w io.Writer, results []sealResult) {
	for _, r := range results {
		if r.Outcome == outcomeComplete || r.Outcome == outcomeStarted {
			fmt.Fprintln(w, "if you keep copies of KEYRING, replace them: an earlier copy lacks the new data keys")
			return
		}
	}
}
