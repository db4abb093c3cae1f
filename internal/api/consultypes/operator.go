package consultypes

import "time"

// Member is a gossip member.
type Member struct {
	Name                                  string
	Addr                                  string
	Port                                  uint16
	Tags                                  map[string]string
	Status                                int // as in Consul: 0 none, 1 alive, 2 leaving, 3 left, 4 failed
	ProtocolMin, ProtocolMax, ProtocolCur uint8
	DelegateMin, DelegateMax, DelegateCur uint8
}

// AutopilotConfig is the JSON representation of the Autopilot configuration.
type AutopilotConfig struct {
	CleanupDeadServers       bool
	LastContactThreshold     Period
	MaxTrailingLogs          uint64
	MinQuorum                uint64
	ServerStabilizationTime  Period
	RedundancyZoneTag        string
	DisableUpgradeMigration  bool
	UpgradeVersionTag        string
	CreateIndex, ModifyIndex uint64
}

// GossipKeys is the JSON representation of a datacenter's gossip keys.
type GossipKeys struct {
	WAN         bool
	Datacenter  string
	Segment     string
	Messages    map[string]string `json:",omitempty"`
	Keys        map[string]int
	PrimaryKeys map[string]int
	NumNodes    int
}

// RaftConfiguration is the response of operator/raft/configuration.
type RaftConfiguration struct {
	Servers []RaftServer
	Index   uint64 // 0, as in Consul
}

// RaftServer is a server in a RaftConfiguration.
type RaftServer struct {
	ID, Node, Address string
	Leader            bool
	ProtocolVersion   string
	Voter             bool
	LastIndex         uint64
}

// AutopilotServer has the fields that ServerHealth and ServerState share.
type AutopilotServer struct {
	ID, Name, Address, Version, LastContact string
	LastTerm, LastIndex                     uint64
	Healthy                                 bool
	StableSince                             time.Time
}

// AutopilotHealth is the response of operator/autopilot/health.
type AutopilotHealth struct {
	Healthy          bool
	FailureTolerance int
	Servers          []ServerHealth
}

// ServerHealth is a server in an AutopilotHealth.
type ServerHealth struct {
	AutopilotServer
	SerfStatus    string
	Leader, Voter bool
}

// AutopilotState is the response of operator/autopilot/state.
type AutopilotState struct {
	Healthy                                      bool
	FailureTolerance, OptimisticFailureTolerance int // they differ only with redundancy zones
	Servers                                      map[string]ServerState
	Leader                                       string
	Voters                                       []string
}

// ServerState is a server in an AutopilotState.
type ServerState struct {
	AutopilotServer
	NodeStatus, Status, NodeType string
	ReadReplica                  bool
	Meta                         map[string]string
}
