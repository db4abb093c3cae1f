package consulagent

import (
	"fmt"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/base/autopilot"
	"holdfast.dev/holdfast/internal/server/node"
)

// addStats adds this agent's role and Raft status to the Stats in agent/self, which `consul info`
// prints. addStats uses only local information.
func (a *Agent) addStats(stats map[string]map[string]string) {
	consul := stats["consul"]
	consul["acl"] = "disabled"
	if a.acl.tokens.Enabled() {
		consul["acl"] = "enabled"
	}
	if !a.config.Consul.Server {
		consul["known_servers"] = strconv.Itoa(len(a.serversSeen()))
		return
	}
	consul["bootstrap"], consul["known_datacenters"] = strconv.FormatBool(a.config.Consul.Bootstrap), "1"
	raft := map[string]string{
		"state": "Follower", "term": "0", "applied_index": "0", "commit_index": "0", "last_log_index": "0", "last_log_term": "0", "fsm_pending": "0",
		"last_contact": "never", "num_peers": "0", "latest_configuration": "[]", "protocol_version": "3",
	}
	if n := a.member.Load(); n != nil {
		a.describeLog(n, raft)
	}
	consul["leader"] = strconv.FormatBool(raft["state"] == "Leader") // not by name, which a previous member may share
	stats["raft"] = raft
}

func (a *Agent) describeLog(n *node.Node, raft map[string]string) {
	s := n.Raft()
	for name, number := range map[string]uint64{
		"term": s.Term, "applied_index": s.Applied, "commit_index": max(s.Committed, s.Applied), "last_log_index": max(s.Last, s.Applied),
		"last_log_term": s.LastTerm, "fsm_pending": s.Committed - min(s.Applied, s.Committed),
	} {
		raft[name] = strconv.FormatUint(number, 10)
	}
	switch {
	case s.Leader == n.MemberID():
		raft["state"], raft["last_contact"] = "Leader", "0"
	case !s.LeaderContact.IsZero():
		raft["last_contact"] = a.env.Now().Sub(s.LeaderContact).String()
	}
	if s.Leader == 0 && !s.Learner && s.Applied > 0 {
		raft["state"] = "Candidate"
	}
	answer, err := a.operate(a.ctx, a.system, n, autopilot.Request{Verb: autopilot.ListPeers, Stale: true})
	if err != nil {
		delete(raft, "num_peers")
		delete(raft, "latest_configuration")
		return
	}
	var list []string
	peers := 0
	for _, server := range answer.Cluster.Servers {
		suffrage := "Nonvoter"
		if server.Voter {
			suffrage = "Voter"
		}
		if server.Voter && server.ID != n.MemberID() && !s.Learner {
			peers++
		}
		list = append(list, fmt.Sprintf("{Suffrage:%s ID:%s Address:%s}", suffrage, answer.Nodes[server.ID].ID, server.Address))
	}
	raft["num_peers"], raft["latest_configuration"] = strconv.Itoa(peers), "["+strings.Join(list, " ")+"]"
}
