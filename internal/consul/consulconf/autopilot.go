package consulconf

import (
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/base/autopilot"
	"holdfast.dev/holdfast/internal/base/config"
)

// autopilotSettings holds the keys of the autopilot block.
type autopilotSettings struct {
	cleanup                bool
	contact, stabilization time.Duration
	trailing, minQuorum    int
}

func autopilotDefaults() autopilotSettings {
	d := autopilot.Defaults()
	return autopilotSettings{d.CleanupDeadServers, d.LastContactThreshold, d.ServerStabilizationTime, int(d.MaxTrailingLogs), int(d.MinQuorum)}
}

func autopilotKeys() []key {
	const initial = ". This key sets only the initial value; use `consul operator autopilot set-config` to change the value later"
	return []key{
		{name: "autopilot.cleanup_dead_servers", class: supported, what: "whether to remove a dead server when a replacement joins; default true" + initial, bind: func(s *settings) any { return &s.autopilot.cleanup }},
		{name: "autopilot.last_contact_threshold", class: supported, what: "the maximum time without leader contact before a server is considered unhealthy; default 200ms" + initial, bind: func(s *settings) any { return &s.autopilot.contact }},
		{name: "autopilot.max_trailing_logs", class: supported, what: "the maximum number of log entries that a server can lag behind before it is considered unhealthy; default 250" + initial, bind: func(s *settings) any { return &s.autopilot.trailing }},
		{name: "autopilot.min_quorum", class: supported, what: "the minimum number of voters to keep when removing dead servers; default 0" + initial, bind: func(s *settings) any { return &s.autopilot.minQuorum }},
		{name: "autopilot.server_stabilization_time", class: supported, what: "the minimum time that a new server must be healthy before it becomes a voter; default 10s" + initial, bind: func(s *settings) any { return &s.autopilot.stabilization }},
		{name: "autopilot.*", class: ignored, what: "redundancy zones and upgrade migrations are features of Consul Enterprise"},
	}
}

// autopilot validates the autopilot block and copies it to the configuration.
func (r *reader) autopilot(s *settings, c *config.Config, _ Options) error {
	a := s.autopilot
	switch {
	case a.trailing < 0:
		return fmt.Errorf("autopilot.max_trailing_logs cannot be %d; specify a non-negative number of entries, such as 250", a.trailing)
	case a.minQuorum < 0:
		return fmt.Errorf("autopilot.min_quorum cannot be %d; specify a non-negative number of servers, such as 3", a.minQuorum)
	case a.contact < 0:
		return fmt.Errorf(`autopilot.last_contact_threshold cannot be %s: use a duration such as "200ms"`, a.contact)
	case a.stabilization < 0:
		return fmt.Errorf(`autopilot.server_stabilization_time cannot be %s: use a duration such as "10s"`, a.stabilization)
	}
	c.Consul.Autopilot = autopilot.Config{
		CleanupDeadServers: a.cleanup, LastContactThreshold: a.contact, ServerStabilizationTime: a.stabilization,
		MaxTrailingLogs: uint64(a.trailing), MinQuorum: uint64(a.minQuorum),
	}
	return nil
}
