package datadir

import (
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/security/seal"
)

// verdict is the result of trying one location of the source on the keyring.
type verdict int

const (
	undecided verdict = iota // an outage or an error, which proves nothing
	wrongKey                 // the key works, but opens no slot
	opensSlot
)

// answer is what the slot rules know about one location of the source.
type answer struct {
	kek        string // the ID of its KEK; empty if the location cannot be read
	provider   bool
	verdict    verdict
	seal.Match // valid if the verdict is opensSlot
}

// slotFacts is the input of planSlots.
type slotFacts struct {
	slots      []seal.Slot
	answers    []answer
	remembered []uint32 // the source's own slots when it last opened the keyring
	// successor is the ID of a new KEK that the source already lists. If it is empty, a new KEK takes
	// the place of the whole source.
	successor string
}

// slotPlan states what may happen to the slots. Locations are indexes into slotFacts.answers.
type slotPlan struct {
	wrap     []int          // the locations that need their own slot, or the current version of their key
	neededBy map[uint32]int // the slots that must not be removed, each with a location that may need it
	replaces []uint32       // the slots that a new KEK will replace
	arrived  bool           // the pending slot's own KEK is in the source, and has opened that slot
	complete bool           // the slots in replaces can be removed now
}

// planSlots decides which slots are written, kept and removed. It is a pure function of these rules:
//
//   - A provider that opens only another provider's slot gets its own slot, and changes no other.
//   - A slot stays as long as a listed location may need it. A failure never shows that it does not.
//   - A new KEK replaces the source's own slots, whether or not their keys still work. After a start
//     with a recovery code, it replaces the slot of every KEK.
//   - Those slots are removed only after the source has opened the new KEK's own slot.
func planSlots(f slotFacts) slotPlan {
	p := slotPlan{neededBy: map[uint32]int{}}
	for i, a := range f.answers {
		if a.verdict == opensSlot && (a.Borrowed || a.Outdated) {
			p.wrap = append(p.wrap, i)
		}
	}
	pending := slices.IndexFunc(f.slots, func(s seal.Slot) bool { return s.Pending })
	remembers := func(recovery bool) bool {
		return slices.ContainsFunc(f.slots, func(s seal.Slot) bool { return s.Recovery() == recovery && slices.Contains(f.remembered, s.ID) })
	}
	// A listed code that opens the keyring during an outage does not show that any key is lost.
	byCode := remembers(true) && !remembers(false) && len(f.answers) <= 1
	blocked := false
	for _, s := range f.slots {
		replaced, needed, staysListed := byCode || slices.Contains(f.remembered, s.ID), false, false
		for i, a := range f.answers {
			own := a.verdict == opensSlot && a.Slot == s.ID && !a.Borrowed
			p.arrived = p.arrived || own && s.Pending
			replaced = replaced || own || a.provider && a.kek == s.KEKID
			if a.mayNeed(s, f.slots) {
				p.neededBy[s.ID], needed = i, true
				staysListed = staysListed || f.successor != "" && a.kek != f.successor
			}
		}
		if pending >= 0 {
			replaced = slices.Contains(f.slots[pending].Replaces, s.ID)
		}
		if replaced && !staysListed && !s.Recovery() {
			p.replaces, blocked = append(p.replaces, s.ID), blocked || needed
		}
	}
	p.complete = p.arrived && !blocked
	return p
}

// mayNeed reports whether the location might depend on s, which is one of slots.
func (a answer) mayNeed(s seal.Slot, slots []seal.Slot) bool {
	switch {
	case a.verdict == opensSlot:
		return a.Slot == s.ID
	case !a.provider:
		return a.verdict == undecided && isLocalKey(s)
	case a.verdict == wrongKey, slices.ContainsFunc(slots, func(o seal.Slot) bool { return o.KEKID == a.kek }):
		return s.KEKID == a.kek
	}
	kind, _, _ := strings.Cut(a.kek, ":") // its key may have a slot under a previous address
	return isProvided(s) && strings.HasPrefix(s.KEKID, kind)
}
