package consulapi

import (
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/base/autopilot"
)

// readableDuration is encoded as a string such as "200ms". Decoding also accepts a number of
// nanoseconds.
type readableDuration time.Duration

// MarshalJSON implements json.Marshaler.
func (d readableDuration) MarshalJSON() ([]byte, error) {
	return json.Marshal(time.Duration(d).String())
}

// UnmarshalJSON implements json.Unmarshaler.
func (d *readableDuration) UnmarshalJSON(data []byte) error {
	if json.Unmarshal(data, (*time.Duration)(d)) == nil { // a number, or null
		return nil
	}
	var text string
	if json.Unmarshal(data, &text) == nil {
		if parsed, err := time.ParseDuration(text); err == nil {
			*d = readableDuration(parsed)
			return nil
		}
	}
	return errors.New(`invalid duration: use a value such as "200ms"`)
}

// autopilotConfig is the JSON representation of the Autopilot configuration.
type autopilotConfig struct {
	CleanupDeadServers       bool
	LastContactThreshold     readableDuration
	MaxTrailingLogs          uint64
	MinQuorum                uint64
	ServerStabilizationTime  readableDuration
	RedundancyZoneTag        string
	DisableUpgradeMigration  bool
	UpgradeVersionTag        string
	CreateIndex, ModifyIndex uint64
}

func wireAutopilot(s autopilot.Stored) autopilotConfig {
	return autopilotConfig{
		s.CleanupDeadServers, readableDuration(s.LastContactThreshold), s.MaxTrailingLogs, s.MinQuorum, readableDuration(s.ServerStabilizationTime),
		s.RedundancyZoneTag, s.DisableUpgradeMigration, s.UpgradeVersionTag, s.CreateIndex, s.ModifyIndex,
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
	if err := decodeStrictly(data, &w); err != nil {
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

// serverHealth has the fields that autopilot/health and autopilot/state share.
type serverHealth struct {
	ID, Name, Address, Version string
	LastContact                readableDuration
	LastTerm, LastIndex        uint64
	Healthy                    bool
	StableSince                time.Time
}

func wireHealth(a *autopilot.Answer, s autopilot.Server) serverHealth {
	n := a.Nodes[s.ID]
	h := serverHealth{
		ID: n.ID, Name: nameOf(s), Address: s.Address, Version: n.Version, LastContact: readableDuration(s.Silent),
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
	type server struct {
		serverHealth
		SerfStatus    string
		Leader, Voter bool
	}
	out := struct {
		Healthy          bool
		FailureTolerance int
		Servers          []server
	}{Healthy: answer.Cluster.Healthy(), FailureTolerance: answer.Cluster.FailureTolerance()}
	for _, s := range answer.Cluster.Servers {
		out.Servers = append(out.Servers, server{wireHealth(&answer, s), answer.Nodes[s.ID].Status, s.Leader, s.Voter})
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
	type server struct {
		serverHealth
		NodeStatus, Status, NodeType string
		ReadReplica                  bool
		Meta                         map[string]string
	}
	tolerance := answer.Cluster.FailureTolerance()
	out := struct {
		Healthy                                      bool
		FailureTolerance, OptimisticFailureTolerance int // they differ only with redundancy zones
		Servers                                      map[string]server
		Leader                                       string
		Voters                                       []string
	}{Healthy: answer.Cluster.Healthy(), FailureTolerance: tolerance, OptimisticFailureTolerance: tolerance, Servers: map[string]server{}}
	for _, s := range answer.Cluster.Servers {
		n, status := answer.Nodes[s.ID], "non-voter"
		if s.Voter {
			status, out.Voters = "voter", append(out.Voters, n.ID)
		}
		if s.Leader {
			status, out.Leader = "leader", n.ID
		}
		out.Servers[n.ID] = server{serverHealth: wireHealth(&answer, s), NodeStatus: n.Status, Status: status, NodeType: "voter", Meta: n.Meta}
	}
	return c.ok(out)
}
