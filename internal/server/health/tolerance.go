package health

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
)

// This file derives the failure tolerance, and the problems that reduce it, from the conditions of
// the members.

// conditionOf returns the condition of a member, which is empty if it is unknown.
func (a *assessment) conditionOf(id string) *condition {
	if r := a.reports[id]; r != nil && r.Condition != nil {
		return r.Condition
	}
	return &condition{}
}

// witness returns a member that still receives data from the member id, although the probes of the
// queried member have been failing for some time. It returns "" if id may be down.
func (a *assessment) witness(id string) string {
	if !a.conditionOf(a.Member).Unreachable[id].atLeast(disconnectedAfter) {
		return ""
	}
	for _, m := range a.Members {
		if r := a.reports[m.ID]; r != nil {
			if ago, heard := r.Silent[id]; heard && recent(ago) {
				return m.ID
			}
		}
	}
	return ""
}

// cannotReach reports whether the probes of one member have persistently failed to reach another.
func (a *assessment) cannotReach(from, to string) bool {
	return a.conditionOf(from).Unreachable[to].atLeast(disconnectedAfter)
}

// connected reports whether two members can reach each other. Raft needs both directions.
func (a *assessment) connected(x, y admintypes.StatusMember) bool {
	if !x.Answers {
		x, y = y, x
	}
	if y.Answers {
		return !a.cannotReach(x.ID, y.ID) && !a.cannotReach(y.ID, x.ID)
	}
	// Only the report of x can vouch for a member that the queried member does not reach.
	r := a.reports[x.ID]
	if r == nil || a.witness(y.ID) == "" {
		return false
	}
	_, fails := a.conditionOf(x.ID).Unreachable[y.ID]
	ago, heard := r.Silent[y.ID]
	return !fails && heard && recent(ago)
}

// tolerance returns how many more voters can fail, or -1 if no voter is connected to a quorum. A
// voter that is behind still votes, so it reduces the tolerance but never causes a lost quorum.
// stalled reports whether the quorum depends on such voters.
func (a *assessment) tolerance(needed int) (spare int, stalled bool) {
	running := slices.DeleteFunc(slices.Clone(a.Members), func(m admintypes.StatusMember) bool {
		return m.Learner || !m.Answers && a.witness(m.ID) == ""
	})
	if spareVoters(running, needed, a.connected) < 0 {
		return -1, false
	}
	current := slices.DeleteFunc(running, func(m admintypes.StatusMember) bool { return m.Behind })
	spare = spareVoters(current, needed, a.connected)
	return max(spare, 0), spare < 0
}

// maxEnumerated limits the voters whose subsets spareVoters enumerates.
const maxEnumerated = 13

// spareVoters returns the largest number of voters that can fail in any combination, such that a
// remaining voter is connected to enough voters to lead. It returns -1 if no voter can lead now.
func spareVoters[V any](voters []V, needed int, connected func(x, y V) bool) int {
	cuts, whole := make([]uint, len(voters)), 0 // for each voter, the set that it cannot reach
	for i, x := range voters {
		intact := true
		for j, y := range voters {
			if i != j && !connected(x, y) {
				cuts[i], intact = cuts[i]|1<<j, false
			}
		}
		if intact {
			whole++
		}
	}
	if len(voters) < needed {
		return -1
	}
	if whole == len(voters) || len(voters) > maxEnumerated { // a lower bound suffices for a cluster of that size
		return max(whole-needed, 0)
	}
	largest := 0 // size of the largest set of survivors in which no voter can lead
	for survivors := range uint(1) << len(voters) {
		leads := false
		for i, cut := range cuts {
			leads = leads || survivors&(1<<i) != 0 && bits.OnesCount(survivors&^cut) >= needed
		}
		if !leads {
			largest = max(largest, bits.OnesCount(survivors))
		}
	}
	return len(voters) - largest - 1
}

// connectRemedy is the remedy for members that are running but cannot reach each other.
func connectRemedy(x, y admintypes.StatusMember) string {
	return fmt.Sprintf("allow connections in both directions between the peer addresses %s and %s: check firewalls and routes. The logs of both members show the connection error",
		strings.Join(x.PeerURLs, ","), strings.Join(y.PeerURLs, ","))
}

// assessLinks lists the broken links between members that the queried member reaches.
func (a *assessment) assessLinks() {
	for i, x := range a.Members {
		for _, y := range a.Members[i+1:] {
			if !x.Answers || !y.Answers || a.connected(x, y) {
				continue
			}
			from, to := x.ID, y.ID
			if !a.cannotReach(from, to) {
				from, to = to, from
			}
			what := "%s has been unable to reach %s for %s"
			if a.cannotReach(to, from) {
				what = "%s and %s have been unable to reach each other for %s"
			}
			a.toleranceProblem(problem.MembersDisconnected, x.Learner || y.Learner, fmt.Sprintf(what, a.NameOf(from), a.NameOf(to), a.conditionOf(from).Unreachable[to]), connectRemedy(x, y))
		}
	}
}

const (
	catchUpRemedy = "it catches up automatically unless its disk or its link to the leader is too slow: check both, and that member's log"
	diskRemedy    = "check that member's disk and log"
	leaderRemedy  = "check that member's disk and log, and allow connections in both directions between its peer address and the leader's"
)

// impairment describes why a member cannot serve current data. It returns "" if the member can.
func (a *assessment) impairment(m admintypes.StatusMember) (what, remedy string) {
	s, repairs := a.conditionOf(m.ID), a.reports[m.ID] != nil && a.reports[m.ID].Repair != nil
	var missed seconds
	snapshot := false
	for id := range a.reports { // only a leader reports these facts
		leader := a.conditionOf(id)
		missed, snapshot = max(missed, leader.Missed[m.ID]), snapshot || slices.Contains(leader.Snapshots, m.ID)
	}
	joined := !m.Learner || len(m.ClientURLs) > 0 // no client depends on a learner that has never served
	switch {
	case s.Leaderless.atLeast(leaderlessAfter) && a.reports[m.ID].Leader != m.ID:
		what, remedy = fmt.Sprintf("has not heard from a leader for %s", s.Leaderless), leaderRemedy
	case missed.atLeast(disconnectedAfter):
		what, remedy = fmt.Sprintf("has not responded to the leader's heartbeats for %s", missed), leaderRemedy
	case snapshot && joined:
		what, remedy = "is so far behind that it needs a snapshot from the leader", catchUpRemedy
	case s.Behind.atLeast(behindAfter) && joined:
		what, remedy = fmt.Sprintf("has been unable to apply writes in time for %s", s.Behind), a.lagRemedy(m)
	case s.Leaderless.atLeast(behindAfter):
		what, remedy = fmt.Sprintf("has been stalled as the leader for %s", s.Leaderless), diskRemedy
	case s.Starting && joined:
		what, remedy = "is starting, and does not serve clients yet", "wait until it is ready. If the problem persists, check that member's log for repeated restarts, or for what it is waiting for"
	}
	if what != "" && repairs {
		return "cannot serve clients until its corrupt state is replaced", "keep the other members running; the repair continues automatically"
	}
	return what, remedy
}

// lagRemedy is the remedy for a member that applies writes late.
func (a *assessment) lagRemedy(m admintypes.StatusMember) string {
	switch {
	case !slices.ContainsFunc(a.Members, func(x admintypes.StatusMember) bool { return x.ID != m.ID && !x.Learner }):
		return diskRemedy
	case m.Leader:
		return diskRemedy + ", and the disks of the other voting members, because a majority must store each write"
	}
	return catchUpRemedy
}

// assessImpaired lists the reachable members that are behind, except for a member whose broken link
// to the leader is listed already.
func (a *assessment) assessImpaired() {
	for _, m := range a.Members {
		cut := slices.ContainsFunc(a.Members, func(x admintypes.StatusMember) bool { return x.Leader && x.ID != m.ID && !a.connected(x, m) })
		if m.Answers && m.Behind && !cut {
			what, remedy := a.impairment(m)
			if !a.stalled {
				remedy += ". Meanwhile, send clients to the other members"
			}
			a.toleranceProblem(problem.MemberBehind, m.Learner, a.NameOf(m.ID)+" "+what, remedy)
		}
	}
}

// toleranceProblem records a problem with members. The first problem that concerns voters also says
// if no failure is tolerated.
func (a *assessment) toleranceProblem(p problem.Problem, learner bool, what, remedy string) {
	if !a.warned && !learner && a.Quorum.CanLose == 0 {
		what, a.warned = what+"; "+a.Quorum.Text, true
	}
	a.Report(p, what, remedy)
}
