package consulagent

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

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
func (p *plan) covers(proposer standing, all []standing) bool {
	return p != nil && p.Proposer == proposer.NodeID && len(p.Servers) == len(all) && !slices.ContainsFunc(all, func(s standing) bool {
		return s.Level < p.Level || !slices.ContainsFunc(p.Servers, func(f plannedServer) bool { return f.contact == s.contact && f.Earlier == s.earlier })
	})
}

// heldBy reports whether a server has stored this plan.
func (p *plan) heldBy(s standing) bool { return s.Plan != nil && s.Plan.Cluster == p.Cluster }

// newPlan returns a plan for the given servers, with the first server as the proposer.
func newPlan(all []standing, randomID func() (uint64, error)) (*plan, error) {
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
	"If all of the cluster's data is lost, stop these servers, move their data directories away, restart them and restore a snapshot"

// decideFormation returns the next step, given the responses of the other servers and the known
// servers that have not responded.
func decideFormation(own standing, others []standing, silent []contact) decision {
	switch i := slices.IndexFunc(others, standing.belongs); {
	case own.Plan != nil && slices.ContainsFunc(others, func(s standing) bool { return s.Cluster == own.Plan.Cluster }):
		return decision{move: create}
	case slices.ContainsFunc(others, func(s standing) bool { return s.Leader }):
		return decision{move: join}
	case i >= 0:
		return waitFor("the cluster of server %s has no leader; this server will join once a leader is elected", others[i].contact)
	case own.Seen:
		return waitFor("this server has already seen a cluster: %s", hintSeen)
	}
	if i := slices.IndexFunc(others, func(s standing) bool { return s.Seen }); i >= 0 {
		return waitFor("the server %s has already seen a cluster: %s", others[i].contact, hintSeen)
	}
	if len(silent) > 0 {
		return waitFor("the server %s is unreachable and may hold a cluster's data. Start it, and check its port and certificate. If it is permanently gone, "+
			"run `holdfast consul force-leave` with the server's name. If the server is no longer in gossip, stop the waiting servers and move their data directories away", silent[0])
	}
	all := append([]standing{own}, others...)
	slices.SortFunc(all, func(x, y standing) int { return cmp.Compare(x.NodeID, y.NodeID) })
	if why := whyCannotBootstrap(all); why != "" {
		return decision{why: why}
	}
	if p := own.Plan; p != nil && slices.ContainsFunc(others, func(s standing) bool { return s.NodeID == p.Proposer && p.heldBy(s) }) {
		return decision{}
	}
	proposer := all[slices.IndexFunc(all, func(s standing) bool { return !s.earlier })]
	switch covers := proposer.Plan.covers(proposer, all); {
	case proposer.NodeID != own.NodeID && covers:
		return decision{move: pledge, plan: proposer.Plan}
	case proposer.NodeID != own.NodeID:
		return decision{}
	case !covers:
		return decision{move: propose}
	case slices.ContainsFunc(others, func(s standing) bool { return !s.earlier && !own.Plan.heldBy(s) }):
		return decision{}
	}
	return decision{move: create}
}

// whyCannotBootstrap explains why the given servers, sorted by node ID, cannot bootstrap.
// whyCannotBootstrap returns "" if the servers can bootstrap. As in Consul, bootstrap on one server
// overrides bootstrap_expect on the other servers.
func whyCannotBootstrap(all []standing) string {
	by := map[int][]standing{}
	expect := 0
	var values []string
	for _, s := range all {
		if s.Expect > 0 {
			by[s.Expect], expect = append(by[s.Expect], s), s.Expect
			values = append(values, fmt.Sprintf("%d on %q", s.Expect, s.Name))
		}
	}
	if same := by[expect]; len(by) == 1 && same[0].earlier && len(same) >= expect {
		return fmt.Sprintf("waiting for the server %s, which runs an earlier release, to bootstrap the cluster", same[0].contact)
	}
	switch {
	case len(by[1]) > 0:
	case len(by) == 0:
		return fmt.Sprintf("found no server that belongs to a cluster (%d other servers seen): list such a server in retry_join, or set bootstrap_expect to create a cluster", len(all)-1)
	case len(by) > 1:
		return "the servers have conflicting values of bootstrap_expect (" + strings.Join(values, ", ") + "): set the same value on all servers, or leave it unset"
	case len(all) < expect:
		return fmt.Sprintf("%d of %d servers see each other", len(all), expect)
	}
	return ""
}

// unanswered returns the expected servers that have not responded, matching responses by address or
// node ID.
func unanswered(expected []contact, answers []standing) (silent []contact) {
	for _, c := range expected {
		answers := slices.ContainsFunc(answers, func(s standing) bool { return s.at == c.Address || s.Address == c.Address || s.NodeID == c.NodeID })
		if !answers && !slices.Contains(silent, c) {
			silent = append(silent, c)
		}
	}
	return silent
}
