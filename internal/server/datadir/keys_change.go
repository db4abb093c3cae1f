package datadir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/keyprovider"
	"holdfast.dev/holdfast/internal/security/seal"
)

// change is one request to Keys.Do. Its methods run with Keys.change held.
type change struct {
	*Keys
	request admintypes.SealRequest
	rate    int

	now        sourceTest
	notes      []string
	completed  bool // reconcile completed a change of the KEK before the request was examined
	unchanged  bool
	sourceText string // see admintypes.SealPending.Source
}

var (
	errPending        = fault.New(fault.Conflict, "a change of the key encryption key (KEK) is not complete")
	errSlotInUse      = fault.New(fault.Conflict, "the key slot is still needed")
	errNeedsCode      = fault.New(fault.Invalid, "a TPM requires a confirmed recovery code")
	errWrongCode      = fault.New(fault.Invalid, "the recovery code does not open this keyring")
	errNeedsKey       = fault.New(fault.Conflict, "the member cannot store a new key in its configured source")
	errLeavesProvider = fault.New(fault.Conflict, "the source now holds a local key instead of the location of a provider")
	errSharedFile     = fault.New(fault.Conflict, "another member has replaced the key in the shared key file")
	errBadRequest     = fault.New(fault.Invalid, "invalid key request")
)

func (c *change) note(format string, args ...any) {
	c.notes = append(c.notes, fmt.Sprintf(format, args...))
}

func (c *change) run(ctx context.Context) error {
	if c.request.Op == admintypes.SealRotateKEK { // the new KEK depends on what the file contains
		if drill, err := c.d.IsDrill(); err != nil {
			return err
		} else if drill {
			return errDrillKEK
		}
		unlock, err := c.lockKeyFile(ctx)
		if err != nil {
			return err
		}
		defer unlock()
	}
	if c.now, c.completed = c.reconcile(ctx, c.rate); c.completed {
		c.note("the configured source has opened the new slot, so the previous slot was removed and the data keys were rotated")
	}
	var do func(context.Context) error
	switch c.request.Op {
	case admintypes.SealStatus:
		c.now = c.testStart(ctx, c.now)
		return nil
	case admintypes.SealVerify:
		c.now = c.testStart(ctx, c.now)
		c.verify(c.rate)
		return nil
	case admintypes.SealRotateData:
		do = c.rotateData
	case admintypes.SealRotateKEK:
		do = c.rotateKEK
	case admintypes.SealAddSlot:
		do = c.addSlot
	case admintypes.SealRemoveSlot:
		do = c.removeSlot
	default:
		return errBadRequest.WithHint("this release does not support the operation %q", c.request.Op)
	}
	if err := c.mayRotate(ctx); err != nil {
		return err
	}
	if err := c.confirmCodes(ctx); err != nil {
		return err
	}
	return do(ctx)
}

// confirmCodes checks the request's recovery codes, and converts their slots to envelopes.
func (c *change) confirmCodes(ctx context.Context) error {
	for _, code := range c.request.RecoveryCodes {
		kek, err := seal.RecoveryKEK(seal.NewSecret([]byte(code)))
		if err != nil {
			return errWrongCode.WithHint("%v", err)
		}
		id, err := c.d.ring.OwnSlot(ctx, kek)
		if errors.Is(err, seal.ErrWrongKEK) {
			continue // one command may carry the codes of several members
		}
		if err == nil && c.slot(id).Direct {
			_, err = c.d.ring.AddSlot(kek)
		}
		if err != nil {
			return err
		}
	}
	if len(c.request.RecoveryCodes) > 0 && len(c.ownCodes()) == 0 {
		c.note("none of the given recovery codes belongs to this keyring")
	}
	return nil
}

// ownCodes returns the request's recovery codes that have a slot, which confirmCodes has opened.
func (c *change) ownCodes() (codes []seal.Secret) {
	for _, code := range c.request.RecoveryCodes {
		secret := seal.NewSecret([]byte(code))
		if kek, err := seal.RecoveryKEK(secret); err == nil && slices.Contains(c.d.RecoveryCodes(), kek.ID()) {
			codes = append(codes, secret)
		}
	}
	return codes
}

func (c *change) slot(id uint32) seal.Slot {
	slots := c.d.ring.Slots()
	if i := slices.IndexFunc(slots, func(s seal.Slot) bool { return s.ID == id }); i >= 0 {
		return slots[i]
	}
	return seal.Slot{}
}

// rotate removes the given slots and rotates the data keys. The configured source must open the
// result.
func (c *change) rotate(drop ...uint32) error {
	except := slices.Clone(drop)
	pending, isPending := c.pending()
	if isPending {
		except = append(except, pending.ID) // only complete may rely on the new KEK
	}
	keks := c.now.keks(except...)
	switch {
	case len(keks) > 0:
	case isPending && c.now.opens(pending.ID):
		return errPending.WithHint("%s", c.nextStep(pending))
	case isPending && slices.Contains(drop, pending.ID) && c.now.fallbackKEKs != nil: // another member has overtaken the change
		keks = c.now.fallbackKEKs
	case c.now.err == nil && c.d.ring.Intact() != nil: // the keyring in memory replaces the corrupt file
		keks, _ = c.now.source.keks()
	default:
		return c.sourceError()
	}
	if err := c.checkDirectory(true); err != nil {
		return err
	}
	whole, err := c.d.ring.Rotate(drop, keks...)
	if err != nil {
		return err
	}
	c.d.env.Log.Info("rotated the data keys", "generation", c.d.ring.Generation(), "removed-slots", fmt.Sprint(drop))
	c.reencrypt(c.rate)
	c.now = c.testSource(c.ctx)
	c.note("the data keys were rotated; generation %d encrypts all new files", c.d.ring.Generation())
	if err := c.requireEnvelopes(nil); !whole && err != nil {
		c.note("a key whose slot was removed can still open the new files together with an earlier copy of KEYRING: %s", fault.From(err).Hint)
	}
	return nil
}

// sourceError returns the error for a change that the failed source prevents.
func (c *change) sourceError() error {
	err := fmt.Errorf("nothing was changed, because the configured source cannot open the keyring: %w", c.now.failure())
	return fault.Advise(err, fault.New(fault.Conflict, err.Error()).WithHint("%s", c.now.problems(c.d.key)[0].Hint))
}

func (c *change) rotateData(context.Context) error {
	if generations := c.d.ring.Generations(); len(generations) > 1 && c.d.ring.Intact() == nil {
		c.reencrypt(c.rate)
		c.note("the rotation to generation %d was not finished, and continues", c.d.ring.Generation())
		return nil
	}
	return c.rotate()
}

func (c *change) removeSlot(context.Context) error {
	id, slots := c.request.Slot, c.d.ring.Slots()
	s := c.slot(id)
	others := func(match func(seal.Slot) bool) bool {
		return slices.ContainsFunc(slots, func(o seal.Slot) bool { return o.ID != id && !o.Pending && match(o) })
	}
	user, needed := c.plan(c.now, "").neededBy[id]
	switch {
	case s.KEKID == "":
		return seal.ErrNoSlot.WithHint("there is no slot %d; list the slots with `holdfast seal slots list`", id)
	case c.now.opens(id):
		return errSlotInUse.WithHint("%s opens slot %d. To replace that key, run `holdfast rotate kek`", c.d.key, id)
	case needed && c.now.fallbackKEKs == nil:
		return errSlotInUse.WithHint("%s has failed and may need slot %d. To give up that key, first remove its location from the configured source", c.now.results[user].at, id)
	case !s.Recovery() && !s.Pending && c.d.offline:
		return errSlotInUse.WithHint("only the running member can tell whether its configuration needs slot %d; start the member, and remove the slot without --data-dir", id)
	case !s.Recovery() && !others(func(o seal.Slot) bool { return !o.Recovery() }):
		return errSlotInUse.WithHint("only recovery codes would remain. To replace a lost key, run `holdfast rotate kek --to LOCATION`")
	case s.Recovery() && !others(seal.Slot.Recovery) && others(func(o seal.Slot) bool { return strings.HasPrefix(o.KEKID, "tpm:") }):
		return errSlotInUse.WithHint("a keyring with a TPM slot requires a recovery code; create another code first")
	case slices.ContainsFunc(c.now.source.recovery, func(k seal.KEK) bool { return k.ID() == s.KEKID }):
		return errSlotInUse.WithHint("%s gives this recovery code a slot in every new data directory. First repeat `holdfast rotate kek --to LOCATION` with another --recovery-file", c.d.key)
	}
	c.note("slot %d (%s) was removed", id, s.KEKID)
	return c.rotate(id)
}

// target is a new KEK, with the text that makes a source yield it.
type target struct {
	kek       seal.KEK
	text      seal.Secret
	lines     []string // the lines of text, if it is a list
	generated bool     // the key exists nowhere else
	inPlace   bool     // the source yields it already
}

// requested returns the KEK that the request names.
func (c *change) requested(ctx context.Context) (t target, err error) {
	r := c.request
	switch {
	case r.To != "" && r.Key != "", r.To == "" && r.Key == "":
		return t, errBadRequest.WithHint("specify either a location or a key")
	case r.Key != "":
		return c.targetOf(seal.NewSecret([]byte(r.Key)))
	}
	at, err := locate(c.d.dir, c.d.env, r.To, true)
	if err == nil && strings.ContainsAny(r.To, "\r\n") {
		err = errors.New("the location contains a line break")
	}
	if err != nil {
		return t, errBadRequest.WithHint("%v", err)
	}
	t.lines = []string{at.String()}
	for _, code := range c.ownCodes() {
		line, err := seal.FormatRecoveryKey(code)
		if err != nil {
			return t, err
		}
		t.lines = append(t.lines, line)
	}
	switch {
	case len(t.lines) > maxLocations:
		return t, errBadRequest.WithHint("specify at most %d recovery codes", maxLocations-1)
	case at.provider == "tpm" && len(t.lines) == 1 && len(r.RecoveryCodes) > 0:
		return t, errNeedsCode.WithHint("none of the given recovery codes belongs to this keyring; each member has its own codes")
	case at.provider == "tpm" && len(t.lines) == 1:
		return t, errNeedsCode.WithHint("if the TPM fails or is cleared, only a recovery code opens this member's data. Create one with `holdfast seal recovery create`, store it away from the host, and add --recovery-file FILE")
	case at.provider == "recovery-file" && r.Op == admintypes.SealRotateKEK:
		return t, errBadRequest.WithHint("a recovery code belongs in a safe, and cannot replace the KEK")
	}
	if err := at.checkNewFile(); err != nil {
		return t, err
	}
	existed := at.exists()
	e := at.entry(true, nil)
	if e.err != nil {
		return t, e.err
	}
	if !existed {
		c.note("a new key was created in %s; back up that file", at.at)
	}
	if p, ok := e.kek.(keyprovider.Provider); ok {
		needs, err := p.Dependencies(ctx)
		if err == nil {
			err = c.refuseCircular(ctx, needs)
		}
		if err != nil {
			return t, err
		}
	}
	t.kek, t.inPlace = e.kek, at.String() == c.d.key.String()
	t.text = listText(t.lines)
	return t, nil
}

const listHeading = "# The location of Holdfast's key encryption key (KEK). This file contains no key.\n"

func listText(lines []string) seal.Secret {
	return seal.NewSecret([]byte(listHeading + strings.Join(lines, "\n") + "\n"))
}

func (c *change) targetOf(text seal.Secret) (target, error) {
	kind := "file"
	if c.d.key.holdsText() {
		kind = c.d.key.provider
	}
	kek, err := seal.TextOf(kind, text).KEK()
	if err != nil {
		return target{}, errBadRequest.WithHint("%v", err)
	}
	return target{kek: kek, text: text}, nil
}

func (c *change) addSlot(ctx context.Context) error {
	t, err := c.requested(ctx)
	if err != nil {
		return err
	}
	before := len(c.d.ring.Slots())
	s, err := c.d.ring.AddSlot(t.kek)
	if err != nil {
		return err
	}
	c.d.env.Log.Info("wrote a key slot", "slot", s.ID, "key", s.KEKID)
	if c.now = c.testSource(ctx); len(c.d.ring.Slots()) == before {
		c.note("the key already had slot %d", s.ID)
	} else {
		c.note("slot %d was added for %s, and the key has opened it", s.ID, s.KEKID)
	}
	if !c.now.opens(s.ID) && !s.Recovery() {
		c.note("the member uses this slot only if --seal-kek names the key, or names a file that lists its location")
	}
	return nil
}

// chosen returns the new KEK for a request that names none: a key in the source that has no slot,
// or a generated key.
func (c *change) chosen() (target, error) {
	for _, r := range c.now.results {
		if r.kek != nil && errors.Is(r.err, seal.ErrWrongKEK) && r.at.provider != "recovery-file" {
			if !keyprovider.Is(r.at.provider) && slices.ContainsFunc(c.plan(c.now, r.kek.ID()).replaces, func(id uint32) bool { return !isLocalKey(c.slot(id)) }) {
				return target{}, errLeavesProvider.WithHint("nothing was changed. Put the provider's location back into %s. To leave the provider, name a new key with --to or --new-key", c.d.key)
			}
			c.note("%s yields a key that had no slot, which becomes the new KEK", r.at)
			return target{kek: r.kek, inPlace: true}, nil
		}
	}
	if c.now.failure() != nil {
		return target{}, c.sourceError()
	}
	if c.now.source.lines != nil {
		return target{}, errNeedsKey.WithHint("%s lists other locations; name the new key with --to LOCATION or --new-key FILE", c.d.key)
	}
	t, err := c.targetOf(seal.NewKeyText())
	t.generated = true
	return t, err
}

func (c *change) rotateKEK(ctx context.Context) (err error) {
	pending, isPending := c.pending()
	var t target
	switch named := c.request.To != "" || c.request.Key != ""; {
	case named:
		t, err = c.requested(ctx)
	case !c.completed && c.now.failure() == nil && c.now.source.external() && (!isPending || c.plan(c.now, "").arrived):
		return c.rewrapProviders(ctx)
	case c.completed, isPending && c.now.failure() == nil:
		return nil // the request repeats one that was interrupted
	default:
		t, err = c.chosen()
	}
	if err != nil {
		return err
	}
	if t.lines != nil {
		c.sourceText = string(t.text.Reveal())
	}
	id, err := c.d.ring.OwnSlot(ctx, t.kek)
	if err != nil && !errors.Is(err, seal.ErrWrongKEK) {
		return err
	}
	known := err == nil
	inUse := known && slices.Contains(c.now.ownSlots(), id)
	switch unchanged := t.lines == nil && !t.inPlace || t.lines != nil && (t.inPlace || slices.Equal(t.lines, c.now.source.lines)); {
	case isPending && !(known && id == pending.ID):
		return errPending.WithHint("slot %d (%s) was added earlier: %s", pending.ID, pending.KEKID, c.nextStep(pending))
	case inUse && isPending:
		return nil // the state says what to do
	case inUse && unchanged:
		_, provider := t.kek.(seal.Provider)
		if provider { // an alias may lead to another key without a new key ID
			if _, err := c.d.ring.AddSlot(t.kek); err != nil {
				return err
			}
			c.now = c.testSource(ctx)
			c.note("slot %d was wrapped again, so it now needs the provider's current key", id)
		}
		c.unchanged = !c.completed && !provider
		c.note("the configured source already yields this KEK")
		c.noteOtherSlots(id)
		c.reencrypt(c.rate)
		return nil
	case c.overwritesShared(t):
		return errSharedFile.WithHint("nothing was changed, because that member needs the key in %s. Run `holdfast rotate kek` to switch to the same key", c.d.key.at)
	case known && !isPending && !t.inPlace && len(c.now.slots()) == 0 && slices.Contains(c.lastOpened(), id):
		return c.restoreSource(ctx, t, id)
	}
	return c.stage(ctx, t)
}

// rewrapProviders moves the slot of every provider in the source to the current version of its key.
func (c *change) rewrapProviders(ctx context.Context) error {
	c.note("the KEK stays in its provider, so the slot moves to the provider's current key version; to replace the key itself, rotate it in the provider first")
	staged := max(0, slices.IndexFunc(c.now.results, func(r entryTest) bool { return !r.Borrowed && c.slot(r.Slot).Pending }))
	for i, r := range c.now.results {
		if i == staged {
			continue
		}
		if _, err := c.d.ring.AddSlot(r.kek); err != nil {
			return err
		}
	}
	return c.stage(ctx, target{kek: c.now.results[staged].kek, inPlace: true})
}

// noteOtherSlots names the KEKs that open the keyring in addition to the KEK of the given slot.
func (c *change) noteOtherSlots(id uint32) {
	neededBy := c.plan(c.now, "").neededBy
	for _, s := range c.d.ring.Slots() {
		switch _, needed := neededBy[s.ID]; {
		case s.ID == id || s.Recovery():
		case needed:
			c.note("%s keeps slot %d, because the configured source may use it", s.KEKID, s.ID)
		default:
			c.note("%s also opens the keyring; to revoke it, run `holdfast seal slots remove %d`", s.KEKID, s.ID)
		}
	}
}

// overwritesShared reports whether t would displace a key that another member has stored in the key
// file. That member has left this member's key in a previous file.
func (c *change) overwritesShared(t target) bool {
	return !t.inPlace && len(c.now.results) > 0 && c.d.key.isPrevious(c.now.fallback) &&
		!slices.ContainsFunc(c.now.results, func(r entryTest) bool { return !errors.Is(r.err, seal.ErrWrongKEK) || r.kek.ID() == t.kek.ID() })
}

// restoreSource writes the KEK in use back into a key file that was deleted or overwritten. The
// slots do not change.
func (c *change) restoreSource(ctx context.Context, t target, slot uint32) error {
	key := c.d.key
	if last := c.now.source.lines; len(t.lines) == 1 && slices.Contains(last, t.lines[0]) {
		t.text = listText(last) // with its other locations and recovery keys
	}
	kept, err := key.prepareNext(t.text, time.Now())
	if err != nil {
		return errNeedsKey.WithHint("%s was not changed (%v). The key already has slot %d, so store the key or its location there yourself", key, err, slot)
	}
	if err := c.install(kept); err != nil {
		return err
	}
	if c.now = c.testSource(ctx); !c.now.opens(slot) {
		return fmt.Errorf("%s was written, but does not open the keyring: %w", key.at, c.now.failure())
	}
	c.unchanged = true
	c.note("the configured source opens slot %d again, and the KEK is the same as before", slot)
	return nil
}

// install renames the prepared content of the key file into place.
func (c *change) install(kept string) error {
	key := c.d.key
	if err := key.file().Install(); err != nil {
		return fmt.Errorf("replace the key file: %w", err)
	}
	if kept == "" {
		c.note("%s was missing, and has been created", key.at)
		return nil
	}
	c.note("%s was replaced; update every copy of that file, including those in configuration management", key.at)
	c.note("its previous content is in %s; delete that file after the rotation, unless another member shares it or you need an earlier copy of the data directory", kept)
	return nil
}

// lastOpened returns the source's own slots when it last opened the keyring.
func (k *Keys) lastOpened() []uint32 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.opened
}

// stage adds the pending slot, replaces the key file if possible, and completes the change if the
// source then opens that slot.
func (c *change) stage(ctx context.Context, t target) error {
	successor := ""
	if t.inPlace {
		successor = t.kek.ID()
	}
	replaces, key := c.plan(c.now, successor).replaces, c.d.key
	atHand := slices.Concat(replaces, c.now.slots())
	onlyOptions := false // the source yields the key already, but through a different text
	if id, err := c.d.ring.OwnSlot(ctx, t.kek); err == nil {
		atHand = append(atHand, id)
		onlyOptions = c.now.opens(id) && slices.Equal(replaces, []uint32{id}) && t.lines != nil &&
			!slices.ContainsFunc(c.now.results, func(r entryTest) bool { return r.at.String() == t.lines[0] })
	}
	if err := cmp.Or(c.requireEnvelopes(atHand), c.checkDirectory(true)); err != nil {
		return err
	}
	kept, prepared := "", false
	if !t.inPlace && !c.request.KeepSource {
		var err error
		kept, err = key.prepareNext(t.text, time.Now())
		if prepared = err == nil; !prepared && t.generated {
			return errNeedsKey.WithHint("%s was not changed (%v). Run `holdfast rotate kek --new-key FILE`, and then store that file's key in the source. With the package, add --service", key, err)
		}
		if !prepared && onlyOptions { // the change would complete at once, without any effect
			return errNeedsKey.WithHint("%s was not changed (%v). The key already has its slot, so store the new location there yourself", key, err)
		}
	}
	s, err := c.d.ring.Stage(t.kek, replaces)
	if err != nil {
		if prepared {
			key.file().Discard(kept)
		}
		return err
	}
	c.d.env.Log.Info("added a slot for a new key encryption key (KEK)", "slot", s.ID, "key", s.KEKID)
	c.note("the new KEK %s has opened slot %d", s.KEKID, s.ID)
	if prepared {
		if err := c.install(kept); err != nil {
			return err
		}
	}
	var completed bool
	switch c.now, completed = c.reconcile(ctx, c.rate); {
	case !completed:
		return nil
	case len(s.Replaces) > 0:
		c.note("the configured source has opened the new slot, so the previous KEK lost its slot and the data keys were rotated")
	default:
		c.note("the configured source has opened the slot, and the data keys were rotated")
	}
	c.noteOtherSlots(s.ID)
	return nil
}
