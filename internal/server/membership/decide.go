// Package membership decides how a starting member relates to a cluster. Each mode queries its
// peers in its own wire format, translates the responses into answers, and carries out the result
// of Decide. See docs/decisions/0230-membership.md.
package membership

import "slices"

// Disk is what a starting member knows about its own past.
type Disk struct {
	Member   bool // the data directory holds a member; the other fields apply only if it does not
	Seen     bool // this host has seen a cluster
	Known    bool // a peer has reported that this member ran with another data directory
	Reserved bool // the directory awaits data from an interrupted command
}

// Config is the operator's request and the mode's policy. The zero value never creates a cluster.
type Config struct {
	Join   bool // join the cluster that the configuration names
	Force  bool // continue alone, because the operator declares the other members lost
	Expect int  // the number of members that bootstrap together; 0 leaves the number to the peers
	// Static means that the configuration determines all IDs, so that every bootstrap yields the
	// same cluster. Otherwise, a bootstrap requires that every peer has answered Empty.
	Static bool

	// These fields restrict Force.
	Spent    bool // it was applied, refused or unnecessary, and has been set ever since
	Declared bool // it is in a file that all hosts share, so every peer must prove that it is empty
	Revoked  bool // the secret that authenticates those proofs is revoked
}

// A Fact is a peer's answer, or another reason for a decision.
type Fact int

// The answers of a peer.
const (
	Silent    Fact = iota // there was no response, or the response of an unrelated server
	Empty                 // it has no member
	Witness               // it has no member, but has seen a cluster
	Running               // it belongs to the cluster
	HasLeader             // its cluster has a leader, and can admit members
	Denies                // its cluster has never seen this member
	Expects               // its cluster was created with an identity for this member that is unused
	Readmits              // its cluster has given this member a new identity in place of the last
	Conflicts             // this member cannot start beside its data
	Unlisted              // it is a member that the configuration omits, so it cannot be asked
)

// The reasons that do not come from a single peer.
const (
	Configured  Fact = -1 - iota // nothing contradicts the disk and the configuration
	Seen                         // Disk.Seen is set
	Known                        // Disk.Known is set, and not every peer denies it
	Reserved                     // Disk.Reserved is set
	NoSize                       // no member sets Expect
	SizesDiffer                  // the members set different values of Expect
	TooFew                       // fewer members than expected have answered
	Spent                        // Config.Spent is set
	Revoked                      // Config.Revoked is set
)

// Answer is the result of querying one peer.
type Answer struct {
	Peer   string // identifies the peer to the caller
	Fact   Fact
	Expect int // the peer's Config.Expect
}

// Action is what a starting member does next.
type Action int

// The actions of a starting member.
const (
	Wait      Action = iota // change nothing, and query the peers again
	Refuse                  // change nothing, and report an error
	Start                   // run the existing member
	Bootstrap               // create a cluster
	Join                    // become a member of a running cluster
	Replace                 // give up the previous identity, and continue with a new one
	Force                   // remove all other members
)

// Decision is an action and its reason.
type Decision struct {
	Action Action
	Reason Fact
	Peer   string // if Reason is an answer, the first peer that gave it
}

// Decide returns the next action of a starting member. It has no side effects. The order of the
// answers affects only Decision.Peer. A peer that is missing from them is not waited for.
func Decide(disk Disk, c Config, answers []Answer) Decision {
	var found Answer
	some := func(facts ...Fact) bool {
		for _, f := range facts {
			if i := slices.IndexFunc(answers, func(a Answer) bool { return a.Fact == f }); i >= 0 {
				found = answers[i]
				return true
			}
		}
		return false
	}
	switch force := disk.Member && c.Force; {
	case force && c.Spent:
		return Decision{Start, Spent, ""}
	case force && c.Declared && c.Revoked:
		return Decision{Wait, Revoked, ""}
	case force && c.Declared && some(Unlisted, Silent):
		return Decision{Wait, found.Fact, found.Peer}
	case force && some(Running, HasLeader, Denies, Expects, Readmits, Conflicts):
		return Decision{Refuse, found.Fact, found.Peer}
	case force:
		return Decision{Force, Configured, ""}
	case disk.Member && !c.Join:
		return Decision{Start, Configured, ""}
	case some(Readmits):
		return Decision{Replace, found.Fact, found.Peer}
	case some(Conflicts):
		return Decision{Refuse, found.Fact, found.Peer}
	case disk.Member:
		return Decision{Start, Configured, ""}
	case disk.Known && slices.ContainsFunc(answers, func(a Answer) bool { return a.Fact != Denies }):
		return Decision{Wait, Known, ""} // one denial may come from a stale member list
	case some(Expects), !c.Static && some(HasLeader):
		return Decision{Join, found.Fact, found.Peer}
	case c.Join:
		return Decision{Join, Configured, ""}
	case !c.Static && some(Running, Denies):
		return Decision{Wait, found.Fact, found.Peer}
	case disk.Seen:
		return Decision{Wait, Seen, ""}
	case some(Witness), !c.Static && some(Silent):
		return Decision{Wait, found.Fact, found.Peer}
	case disk.Reserved:
		return Decision{Refuse, Reserved, ""}
	}
	return decideSize(c, answers)
}

// decideSize decides whether enough members are present to bootstrap. As in Consul, one member that
// expects only itself overrides the other members.
func decideSize(c Config, answers []Answer) Decision {
	sizes := []int{c.Expect}
	for _, a := range answers {
		sizes = append(sizes, a.Expect)
	}
	switch sizes = slices.DeleteFunc(sizes, func(n int) bool { return n <= 0 }); {
	case c.Static || slices.Contains(sizes, 1):
	case len(sizes) == 0:
		return Decision{Wait, NoSize, ""}
	case slices.Min(sizes) != slices.Max(sizes):
		return Decision{Wait, SizesDiffer, ""}
	case 1+len(answers) < sizes[0]:
		return Decision{Wait, TooFew, ""}
	}
	return Decision{Bootstrap, Configured, ""}
}
