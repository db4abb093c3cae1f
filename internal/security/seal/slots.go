package seal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
)

// Slot describes one of the KEKs that unlock the keyring.
type Slot struct {
	ID uint32
	// KEKID is the ID of the KEK that wrapped the slot. For a provider, it is the only evidence of
	// whose slot this is: a cloud service selects the key from the ciphertext, and so also decrypts
	// the slots of its other keys.
	KEKID string
	// Direct means that the ring key cannot be replaced without this slot's KEK.
	Direct bool
	// Pending means that the slot was added by Stage, and will replace the slots in Replaces.
	Pending  bool
	Replaces []uint32
}

// Errors returned when slots are changed.
var (
	// ErrNoSlot means that the keyring has no slot with the given ID.
	ErrNoSlot = fault.New(fault.NotFound, "the keyring has no such slot")
	errFull   = fault.New(fault.Exhausted, "the keyring is full")
)

// Slots returns the slots of the KEKs that unlock the keyring.
func (k *Keyring) Slots() []Slot {
	k.mu.RLock()
	defer k.mu.RUnlock()
	slots := make([]Slot, len(k.file.slots))
	for i, s := range k.file.slots {
		n := k.notes[s.id]
		slots[i] = Slot{ID: s.id, KEKID: s.kekID, Direct: !s.isEnvelope(), Pending: n.pending, Replaces: slices.Clone(n.replaces)}
	}
	return slots
}

// ReadSlots returns the IDs and key IDs of the slots of the KEYRING in dir. They are not
// authenticated, because ReadSlots has no key.
func ReadSlots(fs vfs.FS, dir string) (slots []Slot, err error) {
	raw, err := readLimited(fs, fs.PathJoin(dir, layout.Keyring), maxKeyringSize)
	if err != nil {
		return nil, err
	}
	f, _, _, err := parseRing(raw)
	if err != nil {
		return nil, err
	}
	for _, s := range f.slots {
		slots = append(slots, Slot{ID: s.id, KEKID: s.kekID})
	}
	return slots, nil
}

// OpenedBy returns the ID of the slot that OpenKeyring used. For a new keyring, it is the first slot.
func (k *Keyring) OpenedBy() uint32 { return k.openedBy }

// AddSlot gives kek a slot, which is durable when AddSlot returns. If kek already has its own
// slot, that slot is written again: as an envelope, and with the current version of a provider's key.
func (k *Keyring) AddSlot(kek KEK) (Slot, error) { return k.putSlot(kek, func(*slotNote) {}) }

// Stage is like AddSlot, but marks the slot as the successor of other slots. The mark has no effect
// on the keyring. It records an unfinished change across restarts, until Rotate has removed those slots.
func (k *Keyring) Stage(kek KEK, replaces []uint32) (Slot, error) {
	return k.putSlot(kek, func(n *slotNote) { n.pending, n.replaces = true, replaces })
}

func (k *Keyring) putSlot(kek KEK, edit func(*slotNote)) (Slot, error) {
	k.change.Lock()
	defer k.change.Unlock()
	if err := k.checkKEK(kek); err != nil {
		return Slot{}, err
	}
	f := k.successor()
	_, at, err := unlockOwn(context.Background(), f, kek)
	if errors.Is(err, ErrWrongKEK) {
		// The sequence number keeps the ID of a removed slot from being used again.
		id := max(uint64(f.slots[len(f.slots)-1].id)+1, f.sequence-1)
		if len(f.slots) >= maxSlots || id > math.MaxUint32 {
			return Slot{}, errFull.WithHint("a keyring has at most %d slots: remove a slot with `holdfast seal slots remove`", maxSlots)
		}
		at, err = len(f.slots), nil
		f.slots = append(f.slots, ringSlot{id: uint32(id)})
	}
	if err != nil {
		return Slot{}, err
	}
	id := f.slots[at].id
	note := k.notes[id]
	edit(&note)
	note.replaces = slices.DeleteFunc(slices.Clone(note.replaces), func(other uint32) bool { return other == id })
	if f.slots[at], err = makeEnvelope(f, id, kek, note, k.ringKey.Reveal()); err != nil {
		return Slot{}, err
	}
	if err := k.store(f, k.ringKey, map[uint32]KEK{id: kek}); err != nil {
		return Slot{}, err
	}
	return k.Slots()[at], nil
}

// Rotate removes the slots in drop and starts a new generation of data keys, which encrypts all new
// files. At least one of keks must open a remaining slot. The own slots of keks are written
// again, and lose the mark of Stage if no slot remains that they replace.
//
// Rotate also replaces the ring key, so that neither a removed KEK nor an earlier copy of the
// KEYRING reaches the new generation. That is impossible while a direct slot remains that none of
// keks opens, in which case Rotate keeps the ring key and returns false.
func (k *Keyring) Rotate(drop []uint32, keks ...KEK) (newRingKey bool, err error) {
	k.change.Lock()
	defer k.change.Unlock()
	f := k.successor()
	for _, id := range drop {
		if !slices.ContainsFunc(f.slots, func(s ringSlot) bool { return s.id == id }) {
			return false, fmt.Errorf("slot %d: %w", id, ErrNoSlot)
		}
	}
	f.slots = slices.DeleteFunc(f.slots, func(s ringSlot) bool { return slices.Contains(drop, s.id) })
	present, err := presentKEKs(f, keks)
	if err != nil {
		return false, err
	}
	ringKey := k.ringKey
	newRingKey = !slices.ContainsFunc(f.slots, func(s ringSlot) bool { return !s.isEnvelope() && present[s.id] == nil })
	if newRingKey {
		ringKey = NewSecret(RandomKey())
	}
	for i, s := range f.slots {
		if kek := present[s.id]; kek != nil && mayOwn(kek, s) {
			note := k.notes[s.id]
			if !slices.ContainsFunc(f.slots, func(o ringSlot) bool { return slices.Contains(note.replaces, o.id) }) {
				note = slotNote{}
			}
			f.slots[i], err = makeEnvelope(f, s.id, kek, note, ringKey.Reveal())
		} else if s.isEnvelope() {
			e, _ := parseEnvelope(s.wrapped) // install has parsed it
			f.slots[i], err = sealEnvelope(f, s.id, s.kekID, e.seed, k.notes[s.id], ringKey.Reveal())
		}
		if err != nil {
			return false, err
		}
	}
	if err := addGeneration(f, k.ringKey.Reveal(), ringKey.Reveal()); err != nil {
		return false, err
	}
	return newRingKey, k.store(f, ringKey, present)
}

// presentKEKs returns the KEK of each slot that one of keks opens, by slot ID. It returns an error
// if there is no such slot.
func presentKEKs(f *ringFile, keks []KEK) (map[uint32]KEK, error) {
	present := map[uint32]KEK{}
	var failed error = ErrWrongKEK
	for _, kek := range keks {
		if _, at, err := unlock(context.Background(), f, []KEK{kek}); err != nil {
			failed = err
		} else if s := f.slots[at]; present[s.id] == nil || mayOwn(kek, s) {
			present[s.id] = kek
		}
	}
	if len(present) == 0 {
		return nil, fmt.Errorf("the keyring was not changed: %w", failed)
	}
	return present, nil
}

// addGeneration moves the generations of f from one ring key to another, and adds a new active
// generation.
func addGeneration(f *ringFile, from, to []byte) error {
	last := f.gens[len(f.gens)-1].number
	if len(f.gens) >= maxGenerations || last == math.MaxUint32 {
		return errFull.WithHint("wait until the files of the previous generations have been re-encrypted")
	}
	for i, g := range f.gens {
		root, err := openGen(f, g, from)
		if err != nil {
			return err
		}
		f.gens[i], err = makeGen(f, g.number, stateReadable, to, root)
		if clear(root); err != nil {
			return err
		}
	}
	root := RandomKey()
	defer clear(root)
	g, err := makeGen(f, last+1, stateActive, to, root)
	f.gens, f.active = append(f.gens, g), g.number
	return err
}

// destroyBefore removes the generations below the given one from the KEYRING.
func (k *Keyring) destroyBefore(generation uint32) error {
	k.change.Lock()
	defer k.change.Unlock()
	f := k.successor()
	f.gens = slices.DeleteFunc(f.gens, func(g ringGen) bool { return g.number < generation })
	return k.store(f, k.ringKey, nil)
}

// Intact returns an error unless the KEYRING on disk is the keyring in use.
func (k *Keyring) Intact() error {
	_, err := k.readBack()
	return err
}

// Match is a slot that a KEK has opened.
type Match struct {
	Slot uint32
	// Borrowed means that another provider wrapped the slot, so it opens only as long as that
	// provider's key exists. AddSlot gives the KEK its own slot.
	Borrowed bool
	// Outdated means that the provider's key has a newer version. AddSlot moves the slot to it.
	Outdated bool
}

// Test checks that kek would unlock the KEYRING on disk at the next start. A provider that fails on
// its own slot has failed the test, unless it demonstrably works and opens another slot.
func (k *Keyring) Test(ctx context.Context, kek KEK) (Match, error) {
	f, err := k.readBack()
	if err != nil {
		return Match{}, err
	}
	p, isProvider := kek.(Provider)
	key, at, err := unlockOwn(ctx, f, kek)
	if isProvider && errors.Is(err, ErrWrongKEK) {
		ownErr := err
		key, at, err = unlockAmong(ctx, f, []KEK{kek}, func(s ringSlot) bool { return !mayOwn(kek, s) })
		if errors.Is(err, ErrWrongKEK) {
			err = ownErr
		}
	}
	if err == nil {
		_, err = openGen(f, f.gens[0], key)
	}
	if err != nil {
		return Match{}, err
	}
	s := f.slots[at]
	m := Match{Slot: s.id, Borrowed: !mayOwn(kek, s)}
	if isProvider && s.isEnvelope() && !m.Borrowed {
		e, _ := parseEnvelope(s.wrapped) // openSlot has parsed it
		current, err := p.Current(ctx, e.seed)
		m.Outdated = err == nil && !current // a provider that only decrypts still unlocks the keyring
	}
	return m, nil
}

// OwnSlot returns the ID of the slot that AddSlot would write again, or ErrWrongKEK if kek has no
// such slot. A provider is not asked about other slots, whose keys may no longer exist.
func (k *Keyring) OwnSlot(ctx context.Context, kek KEK) (uint32, error) {
	f, err := k.readBack()
	if err != nil {
		return 0, err
	}
	_, at, err := unlockOwn(ctx, f, kek)
	return f.slots[at].id, err
}

// mayOwn reports whether s is the own slot of kek, provided that kek opens it. A local key needs no
// record, because a slot commits to exactly one such key.
func mayOwn(kek KEK, s ringSlot) bool {
	_, provider := kek.(Provider)
	return !provider || s.kekID == kek.ID()
}

// unlock returns the ring key and the index of the slot that held it. It tries each KEK on the slots
// with its ID and then on the other slots, because the same key may now come from a different source.
func unlock(ctx context.Context, f *ringFile, keks []KEK) (key []byte, slot int, err error) {
	return unlockAmong(ctx, f, keks, func(ringSlot) bool { return true })
}

// unlockOwn is like unlock, but accepts only a slot that kek may replace.
func unlockOwn(ctx context.Context, f *ringFile, kek KEK) (key []byte, slot int, err error) {
	return unlockAmong(ctx, f, []KEK{kek}, func(s ringSlot) bool { return mayOwn(kek, s) })
}

func unlockAmong(ctx context.Context, f *ringFile, keks []KEK, eligible func(ringSlot) bool) (key []byte, slot int, err error) {
	if len(keks) == 0 {
		return nil, 0, errorWithHint(ErrWrongKEK, "provide the key that was used when the store was created"+recoveryHint(f), "no key was given; the keyring can be unlocked with %s", slotNames(f))
	}
	var failed, refused error
	hint := "provide one of the listed keys" + recoveryHint(f)
	for _, named := range []bool{true, false} {
		for _, kek := range keks {
			_, provider := kek.(Provider)
			for i, s := range slices.Backward(f.slots) { // of two slots with one ID, the older has a lost key
				if (s.kekID == kek.ID()) != named || !eligible(s) {
					continue
				}
				key, err := openSlot(ctx, f, s, kek)
				switch {
				case err == nil && len(key) == keySize:
					return key, i, nil
				case err != nil && !errors.Is(err, ErrWrongKEK) && failed == nil && provider:
					failed = fmt.Errorf("slot %d: %w", s.id, err) // a provider's errors name the provider
				case err != nil && !errors.Is(err, ErrWrongKEK) && failed == nil:
					failed = fmt.Errorf("slot %d (%s) with %s: %w", s.id, s.kekID, describe(kek), err)
				case err != nil && named && provider: // the provider knows why
					refused = fmt.Errorf("slot %d: %w", s.id, err)
				}
				if named {
					hint = "the key matches a slot but does not unlock the KEYRING: check the passphrase, or restore the KEYRING from a copy if it is corrupt"
				}
			}
		}
	}
	if err := cmp.Or(failed, refused); err != nil {
		return nil, 0, err
	}
	var tried []string
	for _, kek := range keks {
		tried = append(tried, describe(kek))
	}
	return nil, 0, errorWithHint(ErrWrongKEK, hint, "tried %s; the keyring opens with %s", strings.Join(tried, ", "), slotNames(f))
}

// recoveryHint returns a hint suffix if the keyring has a slot for a recovery code.
func recoveryHint(f *ringFile) string {
	if !slices.ContainsFunc(f.slots, func(s ringSlot) bool { return strings.HasPrefix(s.kekID, recoveryKind+":") }) {
		return ""
	}
	return ", or the recovery code (recovery-file:PATH)"
}

func slotNames(f *ringFile) string {
	names := make([]string, len(f.slots))
	for i, s := range f.slots {
		names[i] = fmt.Sprintf("slot %d (%s)", s.id, s.kekID)
	}
	return strings.Join(names, ", ")
}
