package failover

import (
	"fmt"
	"slices"
)

// Phase is a data directory's position in a failover. It is derived from the files, and never stored,
// because earlier releases write the same files. docs/development/failover.md has a diagram.
type Phase string

const (
	Copying    Phase = "Copying"    // a standby has no copy yet
	Following  Phase = "Following"  // a standby has a copy
	Fencing    Phase = "Fencing"    // the copy shows that the standby's request has made the cluster read-only
	Diverged   Phase = "Diverged"   // the copy is no longer updated
	Converting Phase = "Converting" // the copy is no longer usable, and the member is incomplete
	Promoted   Phase = "Promoted"   // the member's cluster has not yet recorded that its predecessor is read-only or gone
	Settled    Phase = "Settled"    // it has recorded that
	Primary    Phase = "Primary"    // the member's cluster has no predecessor
	Superseded Phase = "Superseded" // another cluster has taken over from the member's cluster
	Abandoned  Phase = "Abandoned"  // the member makes its own cluster read-only when it starts
	Salvaged   Phase = "Salvaged"   // the member is a read-only cluster that was made from a copy
)

// files holds what the files of a data directory say about a failover.
type files struct {
	following, copied, converted bool // layout.Following exists; the state exists; it has its own cluster ID
	requested, diverged          bool // from layout.Notes; requested also requires a read-only copy

	// These facts come from layout.Lineage and from layout.ClusterView, which caches the row.
	promoted, superseded         bool // there is a predecessor; there is a successor other than that cluster
	settled, abandoned, salvaged bool
}

func phaseOf(f files) Phase {
	switch {
	case f.following && f.converted:
		return Converting
	case f.following && f.diverged:
		return Diverged
	case f.following && !f.copied:
		return Copying
	case f.following && f.requested:
		return Fencing
	case f.following:
		return Following
	case f.abandoned:
		return Abandoned
	case f.salvaged:
		return Salvaged
	case f.superseded:
		return Superseded
	case !f.promoted:
		return Primary
	case f.settled:
		return Settled
	}
	return Promoted
}

// An Event is a step of a failover that only some phases allow.
type Event string

const (
	Withdraw    Event = "withdraw" // the cluster accepts writes again
	Promote     Event = "promote"
	PromoteLost Event = "promote lost"
	Start       Event = "start" // the first start of the promoted member
	RollBack    Event = "roll back"
	Abandon     Event = "abandon"
	Salvage     Event = "salvage"
)

// An Effect is one step of a transition. A crash can occur between any two steps.
type Effect int

const (
	NameFailover    Effect = iota // draw the random ID of a failover that may lose writes
	StoreLineage                  // write layout.Lineage
	StoreFormer                   // write layout.Former, so that the member will fence that cluster
	RemoveFormer                  // remove the layout.Former of an earlier attempt
	MarkAbandoned                 // write layout.Abandoned
	ConvertState                  // give the state its own cluster ID
	RecordOrigin                  // write layout.Member and the first audit event
	RemoveFollowing               // remove layout.Following, which allows the member to start
	RemoveNotes                   // remove layout.Notes
	ConfirmReadOnly               // check that the previous cluster is still read-only
	StartMember                   // start the member, and wait for its first write
	SetAside                      // move the data away, and create an empty standby
	MakeWritable                  // withdraw the request to the previous cluster
)

// next returns the phase that follows an event, or "" if the event is not possible in p. It lists the
// effects of the transitions whose order matters. The others consist of one write or one move.
func next(p Phase, e Event) (Phase, []Effect) {
	in := func(phases ...Phase) bool { return slices.Contains(phases, p) }
	standby, convert := in(Following, Fencing, Diverged), []Effect{ConvertState, RecordOrigin, RemoveFollowing, RemoveNotes}
	switch {
	case e == Withdraw && in(Fencing):
		return Following, nil
	case e == Promote && standby:
		return Promoted, append([]Effect{StoreLineage, RemoveFormer}, convert...)
	case e == PromoteLost && standby:
		return Promoted, append([]Effect{NameFailover, StoreLineage, StoreFormer}, convert...)
	case (e == Promote || e == PromoteLost) && in(Converting):
		return Promoted, append([]Effect{StoreLineage}, convert...)
	case e == Start && in(Promoted): // the member must not acknowledge a write beside a writable cluster
		return Promoted, []Effect{ConfirmReadOnly, StartMember, ConfirmReadOnly}
	case e == RollBack && (standby || in(Converting, Promoted)): // a restart must not find a member
		return Copying, []Effect{SetAside, MakeWritable}
	case e == Abandon && in(Promoted, Settled):
		return Abandoned, nil
	case e == Salvage && standby:
		return Salvaged, append([]Effect{RemoveFormer}, convert...)
	case e == Salvage && in(Converting): // an interrupted failover has left a writable state
		return Abandoned, append([]Effect{MarkAbandoned}, convert...)
	case e == Salvage && in(Salvaged, Abandoned): // neither member affects another cluster
		return p, nil
	}
	return "", nil
}

// Allows reports whether e is possible in p.
func (p Phase) Allows(e Event) bool {
	to, _ := next(p, e)
	return to != ""
}

// Steps implements the effects of a transition.
type Steps map[Effect]func() error

// Apply carries out the effects of e in order, and stops at the first error.
func (p Phase) Apply(e Event, steps Steps) (err error) {
	to, effects := next(p, e)
	if to == "" {
		return fmt.Errorf("the event %q is not possible in the failover phase %s", e, p)
	}
	for i := 0; i < len(effects) && err == nil; i++ {
		err = steps[effects[i]]()
	}
	return err
}
