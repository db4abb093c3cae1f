package consulagent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file queries servers for their membership status. Gossip only supplies addresses. Every
// decision is based on RPC responses, because the RPC verifies the responding server's certificate.
// The call has no side effects on that server. The format of the call is described in
// docs/formats/agent-rpc.md.

// maxServers limits the lists in a response and the number of servers that one survey queries.
const maxServers = 64

// contact identifies a server, as described by gossip or by another server.
type contact struct {
	Name    string `json:"name"`
	NodeID  string `json:"nodeID"`
	Address string `json:"address"`          // RPC address
	Expect  int    `json:"expect,omitempty"` // bootstrap_expect; 1 for bootstrap
}

func (c contact) String() string { return fmt.Sprintf("%q (%s)", c.Name, c.Address) }

// identity identifies a member of a cluster, and is the request body of a survey. The value is zero
// if the server has no member.
type identity struct {
	Cluster uint64 `json:"cluster,string,omitempty"`
	Member  uint64 `json:"member,string,omitempty"`
}

// serverStatus is a server's report on its own status. New versions only add fields.
type serverStatus struct {
	contact
	Level uint32 `json:"level"` // the highest feature level that it supports

	// Set while the server has no member.
	Seen bool      `json:"seen,omitempty"` // it has seen a cluster, and will never bootstrap
	Plan *plan     `json:"plan,omitempty"` // the only cluster that it agrees to bootstrap
	Sees []contact `json:"sees,omitempty"` // the servers whose responses it is waiting for

	// Set while the server has a member.
	identity
	Epoch      uint64   `json:"epoch,omitempty"`
	Term       uint64   `json:"term,string,omitempty"`  // term of its last entry
	Index      uint64   `json:"index,string,omitempty"` // index of its last entry; 0 if it has no data
	Leader     bool     `json:"leader,omitempty"`       // it knows a leader
	Dismissed  bool     `json:"dismissed,omitempty"`    // the requesting member was removed from this cluster
	Recovering []string `json:"recovering,omitempty"`   // its member stays stopped until these servers respond

	at      string // the address at which it responded
	earlier bool   // its release lacks this call; only contact, Leader and joined are known
	joined  bool   // that earlier release reports that it belongs to a cluster
}

func (s serverStatus) belongs() bool { return s.Cluster != 0 || s.joined }

var errBadServerStatus = errors.New("invalid server status response")

func decodeServerStatus(data []byte) (s serverStatus, err error) {
	if err := json.Unmarshal(data, &s); err != nil {
		return serverStatus{}, fmt.Errorf("%w: %w", errBadServerStatus, err)
	}
	all := append([]contact{s.contact}, s.Sees...)
	if s.Plan != nil {
		all = append(all, s.Plan.contacts()...)
	}
	invalid := func(c contact) bool {
		_, err := netip.ParseAddrPort(c.Address)
		return err != nil || c.Name == "" || c.Expect < 0
	}
	if s.NodeID == "" || s.Level < state.FirstLevel || len(all) > 2*maxServers+1 || slices.ContainsFunc(all, invalid) {
		return serverStatus{}, errBadServerStatus
	}
	return s, nil
}

func decodeIdentity(data []byte) (id identity, err error) {
	if json.Unmarshal(data, &id) != nil {
		return identity{}, agentapi.ErrMalformed
	}
	return id, nil
}

// serveServerStatus handles a survey request from another server.
func (a *Agent) serveServerStatus(who policy.Principal, question []byte) ([]byte, error) {
	if !isServerCaller(who) {
		return nil, fault.New(fault.Denied, "only servers may make this request")
	}
	if a.opening.Load() {
		return nil, fault.New(fault.Unavailable, "this server is starting")
	}
	asker, err := decodeIdentity(question)
	if err != nil {
		return nil, err
	}
	return json.Marshal(a.serverStatus(asker))
}

// serverStatus describes this server. The method reads the member last, because a plan or a recovery is
// cleared only after its member has started. This order ensures that a response always includes
// either the pending operation or the resulting member.
func (a *Agent) serverStatus(asker identity) serverStatus {
	if s := a.recovering.Load(); s != nil {
		return *s
	}
	past := a.formation.Load()
	s := serverStatus{contact: a.contact(), Level: state.MaxLevel}
	n := a.member.Load()
	if n == nil {
		s.Seen, s.Plan, s.Sees = past.Seen, past.Plan, a.expected(past)
		return s
	}
	last := n.Last()
	s.identity, s.Epoch, s.Term, s.Index = identity{n.ClusterID(), n.MemberID()}, last.Epoch, last.Term, last.Index
	s.Leader, s.Dismissed = n.Raft().Leader != 0, asker.Cluster == s.Cluster && n.Removed(asker.Member)
	return s
}

// contact describes this server.
func (a *Agent) contact() contact {
	c := a.config.Consul
	own := contact{Name: a.config.Name, NodeID: c.NodeID, Address: net.JoinHostPort(c.Host, strconv.Itoa(c.RPCPort)), Expect: c.Expect}
	if c.Bootstrap {
		own.Expect = 1
	}
	return own
}

// contactOf returns the contact of a gossip member. The ok result is false if the member is not a
// server.
func contactOf(m consultypes.Member) (c contact, ok bool) {
	port, err := strconv.ParseUint(m.Tags["port"], 10, 16)
	if err != nil || m.Tags["role"] != "consul" {
		return c, false
	}
	expect, _ := strconv.Atoi(m.Tags["expect"]) // 0 if the tag is missing
	return contact{Name: m.Name, NodeID: m.Tags["id"], Address: net.JoinHostPort(m.Addr, strconv.FormatUint(port, 10)), Expect: max(expect, 0)}, true
}

// claims holds the most recent addresses that servers have announced in gossip. Gossip itself keeps
// a name's previous address for 30 seconds after that address has failed.
type claims struct {
	mu     sync.Mutex // leaf lock
	recent []claim    // oldest first
}

type claim struct {
	contact
	at time.Time
}

// claimLife is how long a claim is kept. By then, gossip has accepted any genuine claim.
const claimLife = 5 * time.Minute

func (c *claims) note(m consultypes.Member, now time.Time) {
	claimed, ok := contactOf(m)
	if !ok || m.Status == agent.MemberLeft {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.recent = append(slices.DeleteFunc(c.recent, func(x claim) bool { return x.Address == claimed.Address }), claim{claimed, now})
	c.recent = c.recent[max(len(c.recent)-maxServers/4, 0):]
}

func (c *claims) list(now time.Time) (out []contact) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, x := range c.recent {
		if now.Sub(x.at) < claimLife {
			out = append(out, x.contact)
		}
	}
	return out
}

// survey queries servers concurrently and returns one response for each other server that responds.
// The method queries each address once, and skips this server's own address. It also returns the
// peer URLs at which the query failed.
func (a *Agent) survey(ctx context.Context, own identity, servers []contact) (out []serverStatus, failed []string) {
	var distinct []contact
	for _, c := range servers {
		if len(distinct) < maxServers && c.Address != a.contact().Address && !slices.ContainsFunc(distinct, func(x contact) bool { return x.Address == c.Address }) {
			distinct = append(distinct, c)
		}
	}
	answers, failures := membership.Survey(distinct, func(c contact) (serverStatus, error) { return a.askServerStatus(ctx, own, c) })
	for _, c := range distinct {
		if s, err := answers[c], failures[c]; err != nil {
			a.log.Debug("a server did not respond", "server", c.Name, "address", c.Address, "error", err, "hint", fault.From(err).Hint)
			failed = append(failed, "http://"+c.Address)
		} else if s.NodeID != a.config.Consul.NodeID {
			s.at = c.Address
			out = addAnswers(out, s)
		}
	}
	return out, failed
}

// addAnswers appends the responses in more, skipping servers that have already responded at another
// address.
func addAnswers(list []serverStatus, more ...serverStatus) []serverStatus {
	for _, s := range more {
		if s.NodeID == "" || !slices.ContainsFunc(list, func(x serverStatus) bool { return x.NodeID == s.NodeID }) {
			list = append(list, s)
		}
	}
	return list
}

func (a *Agent) askServerStatus(ctx context.Context, own identity, c contact) (serverStatus, error) {
	question, err := json.Marshal(own)
	if err != nil {
		return serverStatus{}, err
	}
	answer, known, err := a.client.ServerStatus(ctx, c.Address, question)
	if err != nil {
		return serverStatus{}, err
	}
	if known {
		return decodeServerStatus(answer)
	}
	servers, err := a.client.ServersAt(ctx, c.Address)
	if err != nil && !errors.Is(err, agentapi.ErrNotMember) {
		return serverStatus{}, err
	}
	return serverStatus{contact: c, Level: state.StaticLevel, Leader: slices.ContainsFunc(servers, isLeader), earlier: true, joined: err == nil}, nil
}
