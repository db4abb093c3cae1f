package agent

import (
	"slices"

	"holdfast.dev/holdfast/internal/store/catalog"
)

// Under `holdfast server`, the leader derives a member's serfHealth check from Raft contact if gossip
// does not supply it. The notes of the check say which of the two wrote it. Gossip takes such a check
// over only when it sees the member alive, so the two never disagree about a failure.

const contactNotes = "The leader derives this check from its Raft contact with the member."

// FromContact reports whether checks has a serfHealth check that is derived from Raft contact.
func FromContact(checks []catalog.Check) bool {
	return slices.ContainsFunc(checks, func(c catalog.Check) bool { return c.ID == SerfHealth && c.Notes == contactNotes })
}

// FromGossip reports whether checks has a serfHealth check that is derived from gossip.
func FromGossip(checks []catalog.Check) bool {
	return slices.ContainsFunc(checks, func(c catalog.Check) bool { return c.ID == SerfHealth && c.Notes != contactNotes })
}

// ContactHealth returns the operations that record the Raft contact with a node's member, or nil if the
// existing checks agree.
func ContactHealth(node string, alive bool, existing []catalog.Check) []catalog.Op {
	if alive {
		return setHealth(catalog.Check{Node: node, Status: Passing, Output: outputAlive, Notes: contactNotes}, existing)
	}
	return setHealth(catalog.Check{Node: node, Status: Critical, Output: outputFailed, Notes: contactNotes}, existing)
}
