package consulapi

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/autopilot"
	"holdfast.dev/holdfast/internal/security/policy"
)

// twoServers is an Operator of a leader and a dead learner.
type twoServers struct {
	mu     sync.Mutex
	config autopilot.Stored
}

func (s *twoServers) Operate(_ context.Context, _ policy.Principal, r autopilot.Request) (autopilot.Answer, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case r.ID != "" && r.ID != "id-b":
		return autopilot.Answer{}, autopilot.ErrUnknownServer
	case r.Verb == autopilot.SetConfig && (r.CAS == nil || *r.CAS == s.config.ModifyIndex):
		s.config.Config = r.Config
		s.config.ModifyIndex++
		return autopilot.Answer{Done: true}, nil
	}
	return autopilot.Answer{
		Cluster: autopilot.Cluster{Config: s.config, Term: 2, Servers: []autopilot.Server{
			{ID: 1, Name: "a", Address: "10.0.0.1:8300", Voter: true, Leader: true, Healthy: true, Index: 7},
			{ID: 2, Address: "10.0.0.2:8300", Silent: time.Minute},
		}},
		Nodes: map[uint64]autopilot.Node{1: {ID: "id-a", Status: "alive"}, 2: {ID: "id-b", Status: "failed"}},
	}, nil
}

func TestOperator(t *testing.T) {
	t.Parallel()
	l := start(t, func(o *Options) { o.Operator = &twoServers{} })
	const config = "autopilot/configuration"
	for _, e := range []struct {
		method, path, body string
		status             int
		part               string
	}{
		{"GET", "raft/configuration?stale", "", 200, `{"ID":"id-b","Node":"(unknown)","Address":"10.0.0.2:8300","Leader":false,"ProtocolVersion":"3","Voter":false,`},
		{"DELETE", "raft/peer", "", 400, "Must specify either"},
		{"DELETE", "raft/peer?id=x&address=y", "", 400, "only one of"},
		{"DELETE", "raft/peer?id=x", "", 500, `id "x" was not found in the Raft configuration`},
		{"DELETE", "raft/peer?id=id-b", "", 200, ""},
		{"GET", "raft/transfer-leader", "", 405, ""},
		{"POST", "raft/transfer-leader", "", 200, `{"Success":true}`},
		{"GET", "autopilot/health", "", 429, `"LastContact":"1m0s","LastTerm":0,`},
		{"GET", "autopilot/state", "", 200, `"Leader":"id-a","Voters":["id-a"]`},
		{"PUT", config, `{"minquorum":3,"LastContactThreshold":5000000}`, 200, "true"},
		{"PUT", config + "?cas=0", `{}`, 200, "false"},
		{"PUT", config + "?cas=x", `{}`, 400, "cas value"},
		{"PUT", config, ``, 400, "Error parsing autopilot config"},
		{"PUT", config, `{"Quorum":1}`, 400, `unknown field "Quorum"`},
		{"PUT", config, `{"MinQuorum":-1}`, 400, `at "MinQuorum"`},
		{"PUT", config, `{"LastContactThreshold":"soon"}`, 400, "invalid duration"},
		{"PUT", config, `{"ServerStabilizationTime":"-1s"}`, 400, "cannot be negative"},
		{"GET", config, "", 200, `{"CleanupDeadServers":true,"LastContactThreshold":"5ms","MaxTrailingLogs":250,"MinQuorum":3,"ServerStabilizationTime":"10s",`},
		{"PUT", config + "?cas=1", `{}`, 200, "true"},
	} {
		if a := l.do(e.method, "/v1/operator/"+e.path, e.body); a.status != e.status || !strings.Contains(a.body, e.part) {
			t.Errorf("%s %s %s: %d %s; want %d with %s", e.method, e.path, e.body, a.status, a.body, e.status, e.part)
		}
	}
}
