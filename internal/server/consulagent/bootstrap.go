package consulagent

import (
	"context"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file gets a server without a member into a cluster by executing the decisions made in
// formation.go.

// ErrNoCluster is returned by a server that does not belong to a cluster yet. ErrNoCluster has the
// same reason as agentapi.ErrNotMember, so errors.Is treats the two as equal.
var ErrNoCluster = fault.New(fault.Unavailable, "this server belongs to no cluster yet")

// formationState is the persistent state that a server keeps about cluster formation. Values are
// immutable, and are replaced as a whole.
type formationState struct {
	Seen   bool      `json:"seen,omitempty"`   // it has had a member, or has heard from a server with a member
	Plan   *plan     `json:"plan,omitempty"`   // the plan that it has proposed or committed to
	Silent []contact `json:"silent,omitempty"` // servers that it has seen but that have not responded since
}

func (a *Agent) loadFormation() error {
	p := new(formationState)
	if _, err := a.data.LoadJSON(layout.Formation, p); err != nil {
		return err
	}
	a.formation.Store(p)
	return nil
}

// storeFormation writes p to disk before making it visible to other servers.
func (a *Agent) storeFormation(p formationState) error {
	if old := a.formation.Load(); old.Seen == p.Seen && old.Plan == p.Plan && slices.Equal(old.Silent, p.Silent) {
		return nil
	}
	if err := a.data.StoreJSON(layout.Formation, p); err != nil {
		return fmt.Errorf("storing the cluster formation state: %w", err)
	}
	a.formation.Store(&p)
	return nil
}

// expected returns the other servers that must respond before this server bootstraps. The result
// contains the servers in gossip that have not left, including failed servers, and remembered
// servers that are not in gossip.
func (a *Agent) expected(p *formationState) (out []contact) {
	known := map[string]bool{a.config.Name: true}
	for _, m := range a.gossipMembers() {
		if c, ok := contactOf(m); ok && !known[m.Name] && m.Status != agent.MemberLeft {
			out = append(out, c)
		}
		known[m.Name] = true
	}
	remembered := p.Silent
	if p.Plan != nil {
		remembered = slices.Concat(remembered, p.Plan.contacts())
	}
	for _, c := range remembered {
		if !known[c.Name] {
			out, known[c.Name] = append(out, c), true
		}
	}
	return out[:min(len(out), maxServers)]
}

// surveyAll queries the expected servers and, transitively, the servers that they expect.
func (a *Agent) surveyAll(ctx context.Context, own serverStatus) (others []serverStatus, silent []contact) {
	asked := []contact{own.contact}
	for next := own.Sees; len(next) > 0; {
		answers, _ := a.survey(ctx, identity{}, next)
		others, asked = addAnswers(others, answers...), append(asked, next...)
		next = nil
		for _, s := range others {
			for _, c := range s.Sees {
				if !slices.ContainsFunc(asked, func(x contact) bool { return x.Address == c.Address }) {
					next = append(next, c)
				}
			}
		}
		if len(asked) > maxServers*maxServers {
			asked, next = append(asked, next...), nil // treat them as unreachable
		}
	}
	return others, unanswered(asked, append([]serverStatus{own}, others...))
}

// findCluster takes the next steps toward joining or bootstrapping a cluster.
func (a *Agent) findCluster(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	contacted := wait.Closed(a.contacted) // must be read before the gossip members
	own := a.serverStatus(identity{})
	others, silent := a.surveyAll(ctx, own)
	if err := ctx.Err(); err != nil {
		return err
	}
	d := decideFormation(own, others, silent)
	a.leaderSeen.Store(d.move == join)
	if d.move == create && slices.ContainsFunc(others, serverStatus.belongs) {
		return a.createPlanned(ctx, own.Plan)
	}
	now := formationState{Seen: true}
	if !own.Seen && !slices.ContainsFunc(others, serverStatus.belongs) {
		now = formationState{Plan: own.Plan, Silent: unanswered(own.Sees, append([]serverStatus{own}, others...))}
	}
	if err := a.storeFormation(now); err != nil {
		return err
	}
	switch {
	case d.move == join:
		return a.requestJoin(ctx)
	case d.why != "":
		return ErrNoCluster.WithHint("%s", d.why)
	case d.move == hold, !contacted: // a server in retry_join may already have a cluster
		return nil
	case d.move == create:
		return a.createPlanned(ctx, own.Plan)
	case d.move == propose && len(others) == 0:
		return a.bootstrapAlone(ctx)
	case d.move == propose:
		var err error
		if d.plan, err = newPlan(append([]serverStatus{own}, others...), a.env.RandomID); err != nil {
			return err
		}
	}
	return a.storeFormation(formationState{Plan: d.plan})
}

// bootstrapAlone creates a new cluster with only this server.
func (a *Agent) bootstrapAlone(ctx context.Context) error {
	p, err := newPlan([]serverStatus{a.serverStatus(identity{})}, a.env.RandomID)
	if err != nil {
		return err
	}
	return a.createPlanned(ctx, p)
}

// createPlanned creates this server's member according to a plan.
func (a *Agent) createPlanned(ctx context.Context, p *plan) error {
	f := &bootstrap.Member{Cluster: p.Cluster, Level: p.Level, Members: p.members(a.peerURL)}
	for i, m := range f.Members {
		if !m.Learner {
			f.Voters = append(f.Voters, m.ID)
		}
		if p.Servers[i].NodeID == a.config.Consul.NodeID {
			f.Member = m.ID
		}
	}
	if f.Member == 0 { // its node_id has changed, so it joins like any other server
		return a.storeFormation(formationState{Seen: true})
	}
	if err := a.data.RefuseReserved("let this server join its cluster, or restore a backup"); err != nil {
		return err
	}
	a.log.Info("bootstrapping a new cluster", "cluster", admintypes.HexID(f.Cluster), "server", a.config.Name, "voters", len(f.Voters))
	return a.startMember(ctx, f)
}

// requestJoin asks to join the cluster, and starts the member described in the response.
func (a *Agent) requestJoin(ctx context.Context) error {
	own := a.contact()
	answer, err := a.client.Join(ctx, agentapi.JoinRequest{Name: own.Name, NodeID: own.NodeID, Address: own.Address})
	if err != nil {
		return fmt.Errorf("joining the cluster: %w", err)
	}
	f := &bootstrap.Member{Cluster: answer.Cluster, Member: answer.Member, Level: answer.Level}
	for _, m := range answer.Members {
		f.Members = append(f.Members, state.Member{ID: m.ID, Name: m.Name, PeerURLs: []string{a.peerURL(m.Address)}, Learner: m.Learner})
	}
	a.log.Info("this server was admitted to the cluster", "cluster", admintypes.HexID(f.Cluster), "member", admintypes.HexID(f.Member))
	return a.startMember(ctx, f)
}

// peerURL returns the peer URL for the address of a server.
func (a *Agent) peerURL(address string) string {
	if a.rpc == nil {
		return "http://" + address
	}
	return "https://" + address
}
