package datadir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/keyprovider"
	"holdfast.dev/holdfast/internal/security/seal"
)

const (
	testEvery      = 15 * time.Second
	testEveryAlert = 2 * time.Second        // while there is a problem or a pending change
	testEveryMin   = 200 * time.Millisecond // for a token with a very short TTL
)

// sourceTest is the answer to the question whether the configured source would open the keyring at
// the next start.
type sourceTest struct {
	source  *source // the latest content that could be read
	err     error   // set if the source itself cannot be read
	results []entryTest

	// If the source opens no slot, fallback is the file that a start would use instead, if any.
	fallback     Key
	fallbackKEKs []seal.KEK
}

type entryTest struct {
	entry // err is also set if the KEK opens no slot
	seal.Match
}

func (t sourceTest) opens(slot uint32) bool { return slices.Contains(t.slots(), slot) }

func (t sourceTest) slots() (ids []uint32) {
	for _, r := range t.results {
		if r.err == nil {
			ids = append(ids, r.Slot)
		}
	}
	return ids
}

// ownSlots is like slots, but omits the slots that other providers have wrapped.
func (t sourceTest) ownSlots() (ids []uint32) {
	for _, r := range t.results {
		if r.err == nil && !r.Borrowed {
			ids = append(ids, r.Slot)
		}
	}
	return ids
}

// plan applies the slot rules to a test. See slotFacts for successor.
func (k *Keys) plan(t sourceTest, successor string) slotPlan {
	f := slotFacts{slots: k.d.ring.Slots(), remembered: k.lastOpened(), successor: successor}
	for _, r := range t.results {
		a := answer{provider: keyprovider.Is(r.at.provider), Match: r.Match}
		if r.kek != nil {
			a.kek = r.kek.ID()
		}
		if r.err == nil {
			a.verdict = opensSlot
		} else if errors.Is(r.err, seal.ErrWrongKEK) {
			a.verdict = wrongKey
		}
		f.answers = append(f.answers, a)
	}
	return planSlots(f)
}

// keks returns the KEKs that open a slot other than those in except.
func (t sourceTest) keks(except ...uint32) (keks []seal.KEK) {
	for _, r := range t.results {
		if r.err == nil && !slices.Contains(except, r.Slot) {
			keks = append(keks, r.kek)
		}
	}
	return keks
}

// unavailable reports whether the KEK with the given ID is in a provider that did not answer.
func (t sourceTest) unavailable(id string) bool {
	return slices.ContainsFunc(t.results, func(r entryTest) bool {
		return r.kek != nil && r.kek.ID() == id && errors.Is(r.err, seal.ErrUnavailable)
	})
}

// failure returns the first error of the test.
func (t sourceTest) failure() error {
	err := t.err
	for _, r := range t.results {
		err = cmp.Or(err, r.err)
	}
	return err
}

func (t sourceTest) problems(key Key) (problems []admintypes.SealProblem) {
	add := func(at Key, err error) {
		p := admintypes.SealProblem{Reason: problem.KEKSourceMismatch.Reason, Text: fmt.Sprintf("%s does not open the keyring: %v", at, err), Hint: fault.From(err).Hint}
		effect := "; the member keeps running, but could not restart"
		if keyprovider.Is(at.provider) && errors.Is(err, seal.ErrWrongKEK) { // err names the provider
			p.Text = "the key provider does not open the keyring: " + err.Error()
		}
		switch {
		case errors.Is(err, seal.ErrUnavailable):
			p.Reason, p.Text = problem.KeyProviderUnavailable.Reason, err.Error()
			p.Hint = cmp.Or(p.Hint, "restore the provider before you restart the member")
			effect = "; the member keeps running, but would wait for the provider at its next start"
		case fault.From(err).Kind == fault.Corrupt:
			p.Hint = "run `holdfast rotate data-keys` while the member is running, which writes KEYRING again"
		case errors.Is(err, seal.ErrWrongKEK):
			p.Hint = cmp.Or(providerHint(at, err), "do not restart the member. Restore the previous key, or run `holdfast rotate kek` to switch to the key that is there now")
		default:
			p.Hint = "do not restart the member. Restore the key, or run `holdfast rotate kek --to LOCATION` with the current or a new location"
		}
		if t.fallback.at != "" {
			effect = "; the member keeps running, and would restart with " + t.fallback.at
			rest, cut := strings.CutPrefix(p.Hint, "do not restart the member")
			if !cut {
				rest = "; " + rest
			}
			p.Hint = "do not delete " + t.fallback.at + rest
		}
		if len(t.slots()) == 0 {
			p.Text += effect
		}
		problems = append(problems, p)
	}
	if t.err != nil {
		add(key, t.err)
	}
	for _, r := range t.results {
		if r.err != nil {
			add(r.at, r.err)
		}
	}
	return problems
}

// providerHint returns the advice of a provider that cannot open its slot.
func providerHint(at Key, err error) string {
	if !keyprovider.Is(at.provider) || fault.From(err).Hint == "" {
		return ""
	}
	return "do not restart the member; " + fault.From(err).Hint + ". To switch to the provider's current key instead, run `holdfast rotate kek`"
}

// testSource reads the source again and tries it on the KEYRING on disk. The caller holds k.change.
func (k *Keys) testSource(ctx context.Context) sourceTest {
	last := k.latestTest()
	t := sourceTest{source: last.source}
	s, err := k.d.key.load(false, last.source)
	if t.err = err; err == nil {
		t.source = s
		for _, e := range s.entries {
			t.results = append(t.results, k.testEntry(ctx, e, last))
		}
	}
	canceled := slices.ContainsFunc(t.results, func(r entryTest) bool { return errors.Is(r.err, context.Canceled) })
	if canceled || ctx.Err() != nil {
		return t
	}
	if len(t.slots()) == 0 {
		t.fallback, t.fallbackKEKs = k.findFallback(t.failure())
	}
	k.mu.Lock()
	k.test = t
	if len(t.slots()) > 0 {
		k.opened = t.ownSlots()
	}
	running := k.running
	k.mu.Unlock()
	before, now := last.problems(k.d.key), t.problems(k.d.key)
	switch {
	case !running:
	case len(now) > 0 && (len(before) == 0 || before[0].Reason != now[0].Reason):
		k.d.env.Log.Error("the key encryption key (KEK) cannot be used", "error", now[0].Text, "hint", now[0].Hint)
	case len(now) == 0 && len(before) > 0:
		k.d.env.Log.Info("the key encryption key (KEK) opens the keyring again", "key", k.d.key.String())
	}
	return t
}

// findFallback searches for a key as a start would after the source has failed.
func (k *Keys) findFallback(failure error) (found Key, keks []seal.KEK) {
	_, found, err := k.d.findKey(k.d.places, func(at Key) error {
		if at.String() == k.d.key.String() {
			return failure // a hung provider is not asked twice
		}
		_, s, err := k.d.openWith(at)
		if err == nil {
			keks, _ = s.keks()
		}
		return err
	})
	if err != nil {
		return Key{}, nil
	}
	return found, keks
}

func (k *Keys) testEntry(ctx context.Context, e entry, last sourceTest) entryTest {
	r := entryTest{entry: e}
	if e.err != nil {
		return r
	}
	if e.at.provider == "passphrase-file" { // deriving its key takes 64 MiB, so only do that after a change
		for _, before := range last.results {
			if before.err == nil && before.kek == e.kek {
				before.err = k.d.ring.Intact()
				return before
			}
		}
	}
	r.Match, r.err = k.d.ring.Test(ctx, e.kek)
	return r
}

// watch calls reconcile periodically until the directory is closed.
func (k *Keys) watch() {
	for k.ctx.Err() == nil {
		k.change.Lock()
		k.reconcile(k.ctx, 0)
		k.change.Unlock()
		for tested, waiting := time.Now(), true; waiting; {
			select {
			case <-k.wake:
			case <-k.ctx.Done():
				return
			case <-time.After(time.Until(k.nextTest(tested))):
				waiting = false
			}
		}
	}
}

// nextTest returns when to test the source again. A test also renews a provider's token, so a token
// with a short TTL shortens the interval.
func (k *Keys) nextTest(last time.Time) time.Time {
	pause := testEvery
	if k.unsettled() {
		pause = testEveryAlert
	}
	for _, p := range k.latestTest().source.providers() {
		switch due := keyprovider.NextRenewal(p); {
		case due.After(last):
			pause = min(pause, max(due.Sub(last), testEveryMin))
		case !due.IsZero(): // the renewal has failed or is still in progress
			pause = min(pause, testEveryAlert)
		}
	}
	return last.Add(pause)
}

// reconcile tests the source, and takes the steps that follow from the result. It reports whether
// it has completed a change of the KEK. The caller holds k.change.
func (k *Keys) reconcile(ctx context.Context, rate int) (t sourceTest, completed bool) {
	t = k.testSource(ctx)
	slot, pending := k.pending()
	if pending && !k.plan(t, "").arrived && k.resumeInstall(ctx, slot) {
		t = k.testSource(ctx)
	}
	if !k.isRunning() || ctx.Err() != nil || errors.Is(t.failure(), context.Canceled) {
		return t, false
	}
	k.logWarnings(t.source)
	if k.wrapSlots(t) {
		t = k.testSource(ctx)
	}
	plan := k.plan(t, "")
	circular := k.checkProviders(ctx, t, plan.complete)
	var err error
	if plan.complete {
		if err = circular; err == nil {
			err = k.complete(slot, plan.replaces, t, rate)
		}
		completed = err == nil
	}
	k.mu.Lock()
	k.unfinished = err
	k.mu.Unlock()
	if completed {
		return k.testSource(ctx), true
	}
	return t, false
}

// wrapSlots gives each provider of the source its own slot under the current version of its key. It
// reports whether it has written a slot.
func (k *Keys) wrapSlots(t sourceTest) (written bool) {
	for _, i := range k.plan(t, "").wrap {
		r := t.results[i]
		if m, err := k.d.ring.Test(k.ctx, r.kek); err != nil || m != r.Match {
			continue // the provider changed during the test, and its new key may open nothing
		}
		s, err := k.d.ring.AddSlot(r.kek)
		switch written = written || err == nil; {
		case err != nil:
			k.d.env.Log.Warn("failed to move the key slot to the provider's current key; retrying", "slot", r.Slot, "error", err)
		case r.Borrowed:
			k.d.env.Log.Warn("a configured key provider opened only the slot of another provider, and now has its own slot", "slot", s.ID, "key", s.KEKID, "other-slot", r.Slot,
				"hint", "the other slot was kept; list the slots with `holdfast seal slots list`")
		default:
			k.d.env.Log.Info("the provider has rotated its key, and the key slot now uses the current version", "slot", s.ID, "key", s.KEKID)
		}
	}
	return written
}

// resumeInstall renames the next content of the key file into place if it opens the pending slot.
func (k *Keys) resumeInstall(ctx context.Context, pending seal.Slot) bool {
	key := k.d.key
	prepared := key.sibling(key.file().Next())
	if key.provider != "file" || !prepared.exists() {
		return false
	}
	unlock, err := k.lockKeyFile(ctx)
	if err != nil {
		return false
	}
	defer unlock()
	next, err := prepared.load(false, nil)
	if err != nil || next.entries[0].err != nil {
		return false
	}
	if slot, err := k.d.ring.OwnSlot(ctx, next.entries[0].kek); err != nil || slot != pending.ID {
		return false
	}
	if err := key.file().Install(); err != nil {
		k.d.env.Log.Warn("failed to replace the key file", "key", key.at, "error", err)
		return false
	}
	return true
}

// complete removes the slots that a pending slot replaces, and rotates every key that they could
// reach. The configured source has just opened the pending slot.
func (k *Keys) complete(pending seal.Slot, drop []uint32, t sourceTest, rate int) error {
	if err := k.requireEnvelopes(slices.Concat(drop, t.slots())); err != nil {
		return err
	}
	if err := k.checkDirectory(true); err != nil {
		return err
	}
	for _, r := range t.results { // a power failure must not bring back a key that has lost its slot
		for _, key := range []Key{k.d.key, r.at} {
			if err := syncKeyFile(key); err != nil {
				return err
			}
		}
	}
	if _, err := k.d.ring.Rotate(drop, t.keks()...); err != nil {
		return err
	}
	k.d.env.Log.Info("replaced the key encryption key (KEK) and rotated the data keys", "key", pending.KEKID, "removed-slots", fmt.Sprint(drop), "generation", k.d.ring.Generation())
	k.reencrypt(rate)
	return nil
}

func syncKeyFile(k Key) error {
	if !strings.HasSuffix(k.provider, "file") {
		return nil
	}
	return errors.Join(syncIfPossible(k.at), syncIfPossible(filepath.Dir(k.at)))
}

var errDirectSlot = fault.New(fault.Conflict, "a key slot from an earlier release prevents the rotation")

// requireEnvelopes returns an error if a slot other than those in except would keep the ring key
// from being replaced.
func (k *Keys) requireEnvelopes(except []uint32) error {
	for _, s := range k.d.ring.Slots() {
		if !s.Direct || slices.Contains(except, s.ID) {
			continue
		}
		keep := "run `holdfast seal slots add LOCATION` with its key"
		if s.Recovery() {
			keep = "add --recovery-file FILE with that code"
		}
		return errDirectSlot.WithHint("slot %d (%s) can follow a rotation only after its key has been supplied once. To keep the slot, %s. Otherwise run `holdfast seal slots remove %[1]d`", s.ID, s.KEKID, keep)
	}
	return nil
}
