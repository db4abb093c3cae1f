package simulation

import (
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file has faults of disks other than damage. A disk is emptied and its member is set up again with the old options; a disk is restored from an older copy; a
// disk is copied, and a second member runs on the copy. They are injected only when the remaining members can detect them. docs/cluster/disk-failures.md describes the
// cases that they cannot detect.

// rebirths draws such faults, apart from the others.
func rebirths(rng *rand.Rand, duration time.Duration) (faults []scheduled) {
	kinds := []string{"reborn", "older-copy", "older-copy", "second-copy"}
	if rng.IntN(2) == 0 { // while the founders are still the members
		faults = append(faults, scheduled{length(rng, 20*time.Second, 2*time.Minute), "reborn", rng.Uint64()})
	}
	for at := length(rng, time.Minute, 10*time.Minute); at < duration-5*time.Minute; at += length(rng, 3*time.Minute, 15*time.Minute) {
		faults = append(faults, scheduled{at, kinds[rng.IntN(len(kinds))], rng.Uint64()})
	}
	return faults
}

// metBy notes that another member knows this one's directory.
func (m *member) metBy(other *member) {
	if m.met == nil {
		m.met = map[int]bool{}
	}
	m.met[other.number] = true
}

// whole are the voters if all members are, none is about to go, and all of their disks are their own.
func (w *world) whole() (voters []*member) {
	for _, m := range w.present() {
		if !m.sound() || m.reborn || m.older > 0 || m.held {
			return nil
		}
		if m.voter {
			voters = append(voters, m)
		}
	}
	if w.removal || w.over || slices.ContainsFunc(w.members, func(m *member) bool { return m.spoiled && !m.gone }) {
		return nil
	}
	return voters
}

// reborn empties a disk, and the member is set up anew as it was at first. A founder's options say that the cluster is new.
func (w *world) reborn(rng *rand.Rand) {
	voters := w.whole()
	i, back, long := rng.Uint64(), length(rng, 0, 5*time.Second), length(rng, 20*time.Second, time.Minute)
	if len(voters) < 3 || len(w.founders) < 3 { // who founds alone makes a cluster of its own until the others reach it
		return
	}
	m := voters[i%uint64(len(voters))]
	founder := slices.ContainsFunc(w.founders, func(x state.Member) bool { return x.ID == m.id })
	for _, x := range w.present() {
		if !founder || x != m && !m.met[x.number] {
			return
		}
	}
	lose := func() {
		w.log("%s loses its disk", m.name())
		w.kill(m)
		if err := m.create(w.founders, true); err != nil {
			w.violate("%s cannot be made anew: %v", m.name(), err)
			return
		}
		m.reborn, m.met = true, nil
		w.after(back, func() { w.start(m) })
	}
	if len(voters) != 3 || len(w.present()) != 3 {
		lose()
		return
	}
	// The worst of three: what the first and the third acknowledge while the second is away, the second and the new first could
	// lose while the third is away.
	k := slices.Index(voters, m)
	second, third := voters[(k+1)%3], voters[(k+2)%3]
	w.hold(second, long)
	w.after(long, func() {
		if w.over || m.disk.armed() || len(w.present()) != 3 || slices.ContainsFunc(voters, func(x *member) bool { return !x.sound() || x.spoiled || x.gone }) {
			return
		}
		w.hold(third, back+long)
		lose()
	})
}

// hold keeps a member down for a while.
func (w *world) hold(m *member, d time.Duration) {
	w.log("%s is away for %v", m.name(), d)
	w.kill(m)
	m.held = true
	w.after(d, func() {
		if m.held {
			m.held = false
			w.start(m)
		}
	})
}

// olderCopy copies the disk of one of three voters, and puts the copy back some minutes later. Another one was away all the time:
// of what the first and the third have acknowledged meanwhile only the third knows, which runs when the copy starts.
func (w *world) olderCopy(rng *rand.Rand) {
	voters := w.whole()
	order, after := rng.Perm(3), length(rng, 70*time.Second, 4*time.Minute)
	if len(voters) != 3 || len(w.present()) != 3 || slices.ContainsFunc(voters, func(m *member) bool { return !m.up() || m.disk.armed() }) {
		return
	}
	m, away, third := voters[order[0]], voters[order[1]], voters[order[2]]
	copied, met, last := m.disk.copy(), maps.Clone(m.met), max(m.last(), away.last())
	w.log("the disk of %s is copied, %s is away", m.name(), away.name())
	w.kill(away)
	away.held = true
	tries := 6
	var replace func()
	replace = func() {
		usable := m.up() && third.up() && third.paused <= w.now() && w.net.both(m, third) && !m.disk.armed() && m.sound() && third.sound()
		switch {
		case !away.held: // the end has come
			return
		case !usable && tries > 0:
			tries--
			w.after(5*time.Second, replace)
			return
		}
		away.held = false
		defer w.start(away)
		knows := third.acked(m)
		if !usable || knows <= last || len(w.present()) != 3 {
			w.log("%s keeps its disk", m.name())
			return
		}
		w.log("%s gets the older copy of its disk", m.name())
		w.kill(m)
		m.disk, m.met, m.older = copied, met, knows
		w.start(m)
		for _, l := range m.links {
			if l.from == third || l.to == third {
				w.net.dial(w, l)
			}
		}
	}
	w.after(after, replace)
}

// last is the index up to which the member's log goes.
func (m *member) last() uint64 { return m.stepper.Replica().Status().Last }

// acked is the entry that another member is known here to have acknowledged.
func (m *member) acked(other *member) uint64 {
	if m.up() {
		for _, p := range m.core.State().Members {
			if p.ID == other.id {
				return p.Acked
			}
		}
	}
	return 0
}

// secondCopy starts a process on a copy of a member's disk while the member runs. Whoever has a link to the member refuses it.
func (w *world) secondCopy(rng *rand.Rand) {
	i := rng.Uint64()
	var links []*link
	for _, l := range w.upLinks() {
		if l.from.sound() && !l.from.disk.armed() && !l.ends[0].Closed() && !l.ends[1].Closed() {
			links = append(links, l)
		}
	}
	if len(links) == 0 || w.over || faultinject.TrustDisk.Planted() { // that bug is to be found by what it does to clients
		return
	}
	l := links[i%uint64(len(links))]
	second := &member{w: w, number: 100 + w.stats.Faults, id: l.from.id, disk: l.from.disk.copy(), kek: &kek{mask: 0x5a}, second: true}
	w.log("a second process runs on a copy of the disk of %s", l.from.name())
	if err := second.start(); err != nil {
		w.violate("a copy of the disk of %s does not open: %v", l.from.name(), err)
		return
	}
	synctest.Wait()
	_, _, err := replica.Connect(second.stepper, l.to.stepper)
	ended, why := second.stepper.Ended()
	if errors.Is(err, replica.ErrUnknownMember) { // the state in the copy is from before that one joined
		second.stop()
		return
	}
	removed := errors.Is(why, replica.ErrRemoved) // which the other knows before the member itself has ended
	if err == nil || !ended || !removed && !errors.Is(why, replica.ErrDuplicateMember) {
		w.violate("%s takes a second process for %s, which runs: %v, ended %v: %v", l.to.name(), l.from.name(), err, ended, why)
	}
	second.stop()
}

// forgot reports whether a member has ended because its disk is not the one that it had, and notes if that is not so.
func (w *world) forgot(m *member, why error) bool {
	switch {
	case errors.Is(why, replica.ErrOtherDirectory):
		if !m.reborn {
			w.violate("%s is refused on its own disk", m.name())
		}
		return true
	case errors.Is(why, replica.ErrDuplicateMember):
		w.violate("%s is taken for a second one", m.name())
	case errors.Is(why, replica.ErrRolledBack):
		return m.older > m.applied
	}
	return false
}
