package consulagent

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file decides what a server without a member does next. The functions in this file have no
// side effects.
//
// A cluster is bootstrapped by a two-phase commit among all servers that can see each other,
// directly or through another server. The server with the lowest node ID proposes a plan by storing
// it. Every other server reads the plan and also stores the plan, which commits that server until
// the proposer drops the plan. Once all servers have committed, the proposer creates its member and
// the other servers then create their members. As a result, no server is part of two clusters, and
// every server in the plan is a voter from the first entry.

// plan describes a cluster to bootstrap.
type plan struct {
	Cluster  uint64          `json:"cluster,string"`
	Proposer string          `json:"proposer"` // node ID
	Level    uint32          `json:"level"`
	Servers  []plannedServer `json:"servers"`
}

// plannedServer is one server in a plan.
type plannedServer struct {
	contact
	Member  uint64 `json:"member,string"`
	Earlier bool   `json:"earlier,omitempty"` // its release predates plans; it gets this member when it asks to join
}

func (p *plan) contacts() (out []contact) {
	for _, f := range p.Servers {
		out = append(out, f.contact)
	}
	return out
}

// covers reports whether the plan comes from proposer and lists exactly the given servers.
func (p *plan) covers(proposer serverStatus, all []serverStatus) bool {
	return p != nil && p.Proposer == proposer.NodeID && len(p.Servers) == len(all) && !slices.ContainsFunc(all, func(s serverStatus) bool {
		return s.Level < p.Level || !slices.ContainsFunc(p.Servers, func(f plannedServer) bool { return f.contact == s.contact && f.Earlier == s.earlier })
	})
}

// heldBy reports whether a server has stored this plan.
func (p *plan) heldBy(s serverStatus) bool { return s.Plan != nil && s.Plan.Cluster == p.Cluster }

// newPlan returns a plan for the given servers, with the first server as the proposer.
func newPlan(all []serverStatus, randomID func() (uint64, error)) (*plan, error) {
	cluster, err := randomID()
	if err != nil {
		return nil, err
	}
	p := &plan{Cluster: cluster, Proposer: all[0].NodeID, Level: state.MaxLevel}
	for _, s := range all {
		member, err := randomID()
		if err != nil {
			return nil, err
		}
		p.Level = min(p.Level, s.Level)
		p.Servers = append(p.Servers, plannedServer{s.contact, member, s.earlier})
	}
	return p, nil
}

// members returns the initial members. A server of an earlier release needs a leader in order to
// join, so it starts as a learner unless the other servers form a majority.
func (p *plan) members(peerURL func(address string) string) (members []state.Member) {
	earlier := 0
	for _, f := range p.Servers {
		if f.Earlier {
			earlier++
		}
	}
	for _, f := range p.Servers {
		m := state.Member{ID: f.Member, Name: f.Name, PeerURLs: []string{peerURL(f.Address)}}
		if f.Earlier {
			m.Name, m.Learner = "", 2*earlier >= len(p.Servers)
		}
		members = append(members, m)
	}
	return members
}

// move is the next step of a server without a member.
type move int

const (
	hold    move = iota // wait for other servers
	join                // ask the existing cluster for admission
	propose             // store a new plan for all servers
	pledge              // store the proposer's plan
	create              // create the member from the stored plan
)

// decision is a step and its arguments.
type decision struct {
	move move
	plan *plan  // the plan to store for pledge
	why  string // reason for waiting; empty while the agreement is in progress
}

func waitFor(format string, args ...any) decision {
	return decision{why: fmt.Sprintf(format, args...)}
}

const hintSeen = "this server waits for that cluster and will not bootstrap a new cluster. Start the cluster's servers, or list one of them in retry_join. " +
	"If all of its data is lost, see docs/reference/consul-servers.md#bootstrapping"

// decideFormation returns the next step, given the responses of the other servers and the known
// servers that have not responded.
func decideFormation(own serverStatus, others []serverStatus, silent []contact) decision {
	all := append([]serverStatus{own}, others...)
	slices.SortFunc(all, func(x, y serverStatus) int { return cmp.Compare(x.NodeID, y.NodeID) })
	sized := slices.DeleteFunc(slices.Clone(all), func(s serverStatus) bool { return s.Expect <= 0 })
	switch d := membership.Decide(membership.Disk{Seen: own.Seen}, membership.Config{Expect: own.Expect}, answersTo(own, others, silent)); {
	case d.Reason == membership.Expects:
		return decision{move: create}
	case d.Action == membership.Join:
		return decision{move: join}
	case d.Action != membership.Bootstrap:
		return explainWait(d, len(all), sized)
	}
	if s := sized[0]; s.earlier && len(sized) >= s.Expect && !slices.ContainsFunc(sized, func(x serverStatus) bool { return x.Expect != s.Expect }) {
		return waitFor("waiting for the server %s, which runs an earlier release, to bootstrap the cluster", s.contact)
	}
	if p := own.Plan; p != nil && slices.ContainsFunc(others, func(s serverStatus) bool { return s.NodeID == p.Proposer && p.heldBy(s) }) {
		return decision{}
	}
	proposer := all[slices.IndexFunc(all, func(s serverStatus) bool { return !s.earlier })]
	switch covers := proposer.Plan.covers(proposer, all); {
	case proposer.NodeID != own.NodeID && covers:
		return decision{move: pledge, plan: proposer.Plan}
	case proposer.NodeID != own.NodeID:
		return decision{}
	case !covers:
		return decision{move: propose}
	case slices.ContainsFunc(others, func(s serverStatus) bool { return !s.earlier && !own.Plan.heldBy(s) }):
		return decision{}
	}
	return decision{move: create}
}

// answersTo translates the result of a survey by own, a server without a member.
func answersTo(own serverStatus, others []serverStatus, silent []contact) (answers []membership.Answer) {
	for _, s := range others {
		fact := membership.Empty
		switch {
		case own.Plan != nil && s.Cluster == own.Plan.Cluster:
			fact = membership.Expects
		case s.Leader:
			fact = membership.HasLeader
		case s.belongs():
			fact = membership.Running
		case s.Seen:
			fact = membership.Witness
		}
		answers = append(answers, membership.Answer{Peer: s.String(), Fact: fact, Expect: s.Expect})
	}
	for _, c := range silent {
		answers = append(answers, membership.Answer{Peer: c.String(), Fact: membership.Silent})
	}
	return answers
}

// explainWait explains a decision to wait. Of the servers that see each other, those in sized set
// bootstrap_expect.
func explainWait(d membership.Decision, servers int, sized []serverStatus) decision {
	switch d.Reason {
	case membership.Running:
		return waitFor("the cluster of server %s has no leader; this server will join once a leader is elected", d.Peer)
	case membership.Seen:
		return waitFor("this server has already seen a cluster: %s", hintSeen)
	case membership.Witness:
		return waitFor("the server %s has already seen a cluster: %s", d.Peer, hintSeen)
	case membership.Silent:
		return waitFor("the server %s is unreachable and may hold a cluster's data. Start it, and check its port and certificate. If it is permanently gone, "+
			"run `holdfast consul force-leave NAME`. If it is no longer in gossip, see docs/reference/consul-servers.md#bootstrapping", d.Peer)
	case membership.TooFew:
		return waitFor("%d of %d servers see each other", servers, sized[0].Expect)
	case membership.SizesDiffer:
		var values []string
		for _, s := range sized {
			values = append(values, fmt.Sprintf("%d on %q", s.Expect, s.Name))
		}
		return waitFor("the servers have conflicting values of bootstrap_expect (%s): set the same value on all servers, or leave it unset", strings.Join(values, ", "))
	}
	return waitFor("found no server that belongs to a cluster (%d other servers seen): list such a server in retry_join, or set bootstrap_expect to create a cluster", servers-1)
}

// unanswered returns the expected servers that have not responded, matching responses by address or
// node ID.
func unanswered(expected []contact, answers []serverStatus) (silent []contact) {
	for _, c := range expected {
		answers := slices.ContainsFunc(answers, func(s serverStatus) bool { return s.at == c.Address || s.Address == c.Address || s.NodeID == c.NodeID })
		if !answers && !slices.Contains(silent, c) {
			silent = append(silent, c)
		}
	}
	return silent
}
