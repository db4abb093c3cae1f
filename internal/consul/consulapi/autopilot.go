package consulapi

import (
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/autopilot"
)

func wireAutopilot(s autopilot.Stored) consultypes.AutopilotConfig {
	return consultypes.AutopilotConfig{
		CleanupDeadServers: s.CleanupDeadServers, LastContactThreshold: consultypes.Period(s.LastContactThreshold), MaxTrailingLogs: s.MaxTrailingLogs,
		MinQuorum: s.MinQuorum, ServerStabilizationTime: consultypes.Period(s.ServerStabilizationTime), RedundancyZoneTag: s.RedundancyZoneTag,
		DisableUpgradeMigration: s.DisableUpgradeMigration, UpgradeVersionTag: s.UpgradeVersionTag, CreateIndex: s.CreateIndex, ModifyIndex: s.ModifyIndex,
	}
}

func (c *call) autopilotGet() error {
	answer, err := c.operatorRead(autopilot.GetConfig)
	if err != nil {
		return err
	}
	return c.ok(wireAutopilot(answer.Cluster.Config))
}

// autopilotSet replaces the whole configuration. Fields omitted from the body are reset to their
// defaults.
func (c *call) autopilotSet() error {
	data, err := c.body(maxBody)
	if err != nil {
		return err
	}
	w := wireAutopilot(autopilot.Stored{Config: autopilot.Defaults()})
	if err := consultypes.DecodeStrictly(data, &w); err != nil {
		if wrong := (*json.UnmarshalTypeError)(nil); errors.As(err, &wrong) {
			return refuse(http.StatusBadRequest, "Error parsing autopilot config: unexpected %s at %q: send an object in the format that GET returns", wrong.Value, wrong.Field)
		}
		return refuse(http.StatusBadRequest, "Error parsing autopilot config: %v", err)
	}
	r := autopilot.Request{Verb: autopilot.SetConfig, Config: autopilot.Config{
		CleanupDeadServers: w.CleanupDeadServers, LastContactThreshold: time.Duration(w.LastContactThreshold), MaxTrailingLogs: w.MaxTrailingLogs,
		MinQuorum: w.MinQuorum, ServerStabilizationTime: time.Duration(w.ServerStabilizationTime),
		RedundancyZoneTag: w.RedundancyZoneTag, DisableUpgradeMigration: w.DisableUpgradeMigration, UpgradeVersionTag: w.UpgradeVersionTag,
	}}
	if err := r.Config.Validate(); err != nil {
		return err
	}
	if c.has("cas") {
		cas, err := strconv.ParseUint(c.query.Get("cas"), 10, 64)
		if err != nil {
			return refuse(http.StatusBadRequest, "Error parsing cas value: pass the ModifyIndex of the configuration")
		}
		r.CAS = &cas
	}
	answer, err := c.operate(r)
	if err != nil {
		return err
	}
	return c.ok(answer.Done)
}

func wireHealth(a *autopilot.Answer, s autopilot.Server) consultypes.AutopilotServer {
	n := a.Nodes[s.ID]
	h := consultypes.AutopilotServer{
		ID: n.ID, Name: nameOf(s), Address: s.Address, Version: n.Version, LastContact: s.Silent.String(),
		LastIndex: s.Index, Healthy: s.Healthy, StableSince: s.StableSince.UTC().Truncate(time.Second),
	}
	if s.Index > 0 { // the server has acknowledged an entry in this term
		h.LastTerm = a.Cluster.Term
	}
	return h
}

// autopilotHealth responds with status 429 if any server is unhealthy, for monitors that do not
// read the body.
func (c *call) autopilotHealth() error {
	answer, err := c.operatorRead(autopilot.ReadHealth)
	if err != nil {
		return err
	}
	out := consultypes.AutopilotHealth{Healthy: answer.Cluster.Healthy(), FailureTolerance: answer.Cluster.FailureTolerance()}
	for _, s := range answer.Cluster.Servers {
		out.Servers = append(out.Servers, consultypes.ServerHealth{AutopilotServer: wireHealth(&answer, s), SerfStatus: answer.Nodes[s.ID].Status, Leader: s.Leader, Voter: s.Voter})
	}
	if !out.Healthy {
		return c.json(http.StatusTooManyRequests, out)
	}
	return c.ok(out)
}

func (c *call) autopilotState() error {
	answer, err := c.operatorRead(autopilot.ReadHealth)
	if err != nil {
		return err
	}
	tolerance := answer.Cluster.FailureTolerance()
	out := consultypes.AutopilotState{Healthy: answer.Cluster.Healthy(), FailureTolerance: tolerance, OptimisticFailureTolerance: tolerance, Servers: map[string]consultypes.ServerState{}}
	for _, s := range answer.Cluster.Servers {
		n, status := answer.Nodes[s.ID], "non-voter"
		if s.Voter {
			status, out.Voters = "voter", append(out.Voters, n.ID)
		}
		if s.Leader {
			status, out.Leader = "leader", n.ID
		}
		out.Servers[n.ID] = consultypes.ServerState{AutopilotServer: wireHealth(&answer, s), NodeStatus: n.Status, Status: status, NodeType: "voter", Meta: n.Meta}
	}
	return c.ok(out)
}
