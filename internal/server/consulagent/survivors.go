package consulagent

import (
	"cmp"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file decides what a server does with raft/peers.json. The functions in this file have no
// side effects.
//
// The logs of the surviving servers differ, so only one server can force a new cluster. The
// survivors wait for each other, the server with the newest log continues alone, and the other
// servers join that server as new members.

// decideRecovery returns the action for the stopped member own, and the reason for it. Replace
// means that another survivor was forced, and Start that a quorum is running. The members argument
// is the member list of own, and listed contains the other servers in raft/peers.json.
func decideRecovery(own serverStatus, members []state.Member, listed []listedServer, others []serverStatus) (membership.Action, string) {
	peers := slices.DeleteFunc(slices.Clone(others), func(s serverStatus) bool { return memberOf(own.Cluster, members, s) == 0 })
	if i := slices.IndexFunc(peers, func(s serverStatus) bool { return s.Epoch > own.Epoch && s.Recovering == nil }); i >= 0 {
		return membership.Replace, fmt.Sprintf("the cluster was recovered with the data of server %s", peers[i].contact)
	}
	if why := quorumAnswers(own, members, peers); why != "" {
		return membership.Start, why
	}
	for _, s := range peers {
		if s.Recovering != nil && !slices.Equal(s.Recovering, own.Recovering) {
			return membership.Wait, fmt.Sprintf("the server %s is recovering with a different list of servers: put the same file on all surviving servers and restart them", s.contact)
		}
	}
	best := own
	for _, l := range listed {
		i := slices.IndexFunc(others, func(s serverStatus) bool { return l.is(s.contact) })
		if i < 0 {
			return membership.Wait, fmt.Sprintf("the server %s is unreachable and may have newer data: start it with the same file. If the server is lost or its id is wrong, correct the file and restart", l)
		}
		switch s := others[i]; {
		case s.earlier && s.joined:
			return membership.Wait, fmt.Sprintf("the server %s runs an earlier release, which cannot take part in a recovery: upgrade it", s.contact)
		case s.belongs() && s.Cluster != own.Cluster:
			return membership.Wait, fmt.Sprintf("the server %s belongs to another cluster: remove it from the file and restart", s.contact)
		case newer(s, best):
			best = s
		}
	}
	switch {
	case best.Index == 0:
		return membership.Wait, "none of the listed servers has a member's data: list a server that has not left or been removed, or restore a backup"
	case best.NodeID == own.NodeID:
		return membership.Force, "this server has the newest data of the listed servers"
	case best.Recovering == nil:
		return membership.Wait, fmt.Sprintf("the server %s has newer data: stop it, give it the same file and restart it", best.contact)
	}
	return membership.Wait, fmt.Sprintf("waiting for the server %s, which has the newest data", best.contact)
}

// quorumAnswers explains why the cluster needs no recovery, or returns "" if recovery is required.
// Stopped members count toward the quorum only if some voter is running, because a file on every
// survivor shows that the recovery is intended.
func quorumAnswers(own serverStatus, members []state.Member, peers []serverStatus) string {
	if i := slices.IndexFunc(peers, func(s serverStatus) bool { return s.Leader }); i >= 0 {
		return fmt.Sprintf("the server %s has a leader", peers[i].contact)
	}
	voters, answering, running := 0, 0, false
	for _, m := range members {
		if m.Learner {
			continue
		}
		voters++
		i := slices.IndexFunc(peers, func(s serverStatus) bool { return memberOf(own.Cluster, members, s) == m.ID })
		if i >= 0 || m.ID == own.Member {
			answering++
		}
		running = running || i >= 0 && peers[i].Recovering == nil
	}
	if running && answering > voters/2 {
		return fmt.Sprintf("%d of %d voters are reachable, which is a quorum", answering, voters)
	}
	return ""
}

// newer reports whether s should continue rather than other. Every server computes the same order.
func newer(s, other serverStatus) bool {
	if c := cmp.Or(cmp.Compare(s.Term, other.Term), cmp.Compare(s.Index, other.Index)); c != 0 {
		return c > 0
	}
	if (s.Recovering == nil) != (other.Recovering == nil) {
		return s.Recovering != nil
	}
	return s.NodeID < other.NodeID
}
