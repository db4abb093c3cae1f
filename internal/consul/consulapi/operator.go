package consulapi

import (
	"cmp"
	"context"
	"errors"
	"net/http"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/autopilot"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Operator inspects and changes the cluster's servers.
type Operator interface {
	Operate(ctx context.Context, who policy.Principal, r autopilot.Request) (autopilot.Answer, error)
}

// operatorRoutes adds the endpoints behind `consul operator`. The server that handles a request
// checks its token.
func (a *API) operatorRoutes() {
	if a.o.Operator == nil {
		return
	}
	const raft, pilot = "/v1/operator/raft/", "/v1/operator/autopilot/"
	a.on(http.MethodGet, raft+"configuration", needsWithoutACLs(policy.Browse, policy.Node, (*call).raftConfiguration))
	a.on(http.MethodDelete, raft+"peer", needsWithoutACLs(policy.Write, policy.Operator, (*call).raftRemovePeer))
	a.on(http.MethodPost, raft+"transfer-leader", needsWithoutACLs(policy.Write, policy.Operator, (*call).raftTransferLeader))
	a.on(http.MethodGet, pilot+"configuration", needsWithoutACLs(policy.Browse, policy.Node, (*call).autopilotGet))
	a.on(http.MethodPut, pilot+"configuration", needsWithoutACLs(policy.Write, policy.Operator, (*call).autopilotSet))
	a.on(http.MethodGet, pilot+"health", needsWithoutACLs(policy.Browse, policy.Node, (*call).autopilotHealth))
	a.on(http.MethodGet, pilot+"state", needsWithoutACLs(policy.Browse, policy.Node, (*call).autopilotState))
}

// operate forwards a request to the servers. An unknown server is reported with Consul's status
// code and message.
func (c *call) operate(r autopilot.Request) (autopilot.Answer, error) {
	const maxName = 512
	answer, err := autopilot.Answer{}, error(autopilot.ErrUnknownServer)
	if len(r.ID)+len(r.Address) <= maxName {
		answer, err = c.api.o.Operator.Operate(c.r.Context(), c.who, r)
	}
	switch {
	case !errors.Is(err, autopilot.ErrUnknownServer):
		return answer, err
	case r.ID != "":
		return answer, refuse(http.StatusInternalServerError, "id %q was not found in the Raft configuration", r.ID)
	}
	return answer, refuse(http.StatusInternalServerError, "address %q was not found in the Raft configuration", r.Address)
}

// operatorRead forwards a read. Only the leader tracks server health, so ?stale does not apply to
// health reads.
func (c *call) operatorRead(verb autopilot.Verb) (autopilot.Answer, error) {
	if err := c.parsePlainReading(); err != nil {
		return autopilot.Answer{}, err
	}
	return c.operate(autopilot.Request{Verb: verb, Stale: c.read.stale && verb != autopilot.ReadHealth})
}

// nameOf returns the name of a server, or Consul's placeholder if the server has not published its
// name.
func nameOf(s autopilot.Server) string { return cmp.Or(s.Name, "(unknown)") }

func (c *call) raftConfiguration() error {
	answer, err := c.operatorRead(autopilot.ListPeers)
	if err != nil {
		return err
	}
	servers := []consultypes.RaftServer{}
	for _, s := range answer.Cluster.Servers {
		servers = append(servers, consultypes.RaftServer{ID: answer.Nodes[s.ID].ID, Node: nameOf(s), Address: s.Address, Leader: s.Leader, ProtocolVersion: "3", Voter: s.Voter, LastIndex: s.Index})
	}
	return c.ok(consultypes.RaftConfiguration{Servers: servers})
}

func (c *call) raftRemovePeer() error {
	r := autopilot.Request{Verb: autopilot.RemovePeer, ID: c.query.Get("id"), Address: c.query.Get("address")}
	switch {
	case r.ID == "" && r.Address == "":
		return refuse(http.StatusBadRequest, "Must specify either ?id with the server's ID or ?address with IP:port of peer to remove")
	case r.ID != "" && r.Address != "":
		return refuse(http.StatusBadRequest, "Must specify only one of ?id or ?address")
	}
	if _, err := c.operate(r); err != nil {
		return err
	}
	return c.done()
}

func (c *call) raftTransferLeader() error {
	if _, err := c.operate(autopilot.Request{Verb: autopilot.TransferLeader, ID: c.query.Get("id")}); err != nil {
		return err
	}
	return c.ok(struct{ Success bool }{true})
}
