package autopilot

import (
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
)

// Config is the Autopilot configuration of a cluster. Its JSON form is stored in the cluster.
type Config struct {
	// CleanupDeadServers removes a dead server when another server replaces it.
	CleanupDeadServers bool `json:"cleanup_dead_servers"`
	// LastContactThreshold is how long a server may miss heartbeats and still be considered
	// healthy.
	LastContactThreshold time.Duration `json:"last_contact_threshold"`
	// MaxTrailingLogs is the number of log entries by which a healthy server may lag.
	MaxTrailingLogs uint64 `json:"max_trailing_logs"`
	// MinQuorum is the number of voters below which no dead server is removed.
	MinQuorum uint64 `json:"min_quorum"`
	// ServerStabilizationTime is how long a new server must be healthy before it is promoted to
	// voter.
	ServerStabilizationTime time.Duration `json:"server_stabilization_time"`

	// These fields are Consul Enterprise settings. As in Consul's community edition, the settings
	// have no effect. The values are stored because configuration management tools expect to read
	// them back.
	RedundancyZoneTag       string `json:"redundancy_zone_tag,omitempty"`
	DisableUpgradeMigration bool   `json:"disable_upgrade_migration,omitempty"`
	UpgradeVersionTag       string `json:"upgrade_version_tag,omitempty"`
}

// Defaults returns Consul's default configuration.
func Defaults() Config {
	return Config{CleanupDeadServers: true, LastContactThreshold: 200 * time.Millisecond, MaxTrailingLogs: 250, ServerStabilizationTime: 10 * time.Second}
}

// maxTag is the maximum length of a tag. A tag specifies a node metadata key, so the limit for
// metadata keys applies.
const maxTag = 128

var errConfig = fault.New(fault.Invalid, "invalid Autopilot configuration")

// Validate returns an error if c is invalid.
func (c Config) Validate() error {
	switch {
	case c.LastContactThreshold < 0:
		return errConfig.WithHint("the last contact threshold cannot be negative; use a duration such as 200ms")
	case c.ServerStabilizationTime < 0:
		return errConfig.WithHint("the server stabilization time cannot be negative; use a duration such as 10s")
	case len(c.RedundancyZoneTag) > maxTag || len(c.UpgradeVersionTag) > maxTag:
		return errConfig.WithHint("use a tag of at most %d bytes", maxTag)
	}
	return nil
}

// Stored is a configuration with the indexes of its first and latest writes. The indexes are 0
// until the first leader has stored the configuration from its files.
type Stored struct {
	Config
	CreateIndex, ModifyIndex uint64
}
