package core

import (
	"context"
	"encoding/json"
	"fmt"
	"math"

	"holdfast.dev/holdfast/internal/base/autopilot"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// autopilotKey is the key of the Autopilot configuration in SpaceSystem. The configuration is
// stored under an ordinary key so that members running earlier versions also replicate it.
const autopilotKey = "autopilot"

// storedAutopilot returns the cluster's Autopilot configuration, or the initial configuration if
// none is stored yet.
func (m *Membership) storedAutopilot() (stored autopilot.Stored, err error) {
	err = m.readStale(m.system, func(machine *state.Machine, _ policy.Principal) (err error) {
		stored, err = readAutopilot(machine, m.pilot.initial)
		return err
	})
	return stored, err
}

func readAutopilot(m *state.Machine, initial autopilot.Config) (autopilot.Stored, error) {
	page, err := m.Space(mvcc.SpaceSystem).Read(m.Engine(), mvcc.Query{Span: storage.KeySpan([]byte(autopilotKey)), Limit: 1, NoCount: true})
	if err != nil || len(page.KVs) == 0 {
		return autopilot.Stored{Config: initial}, err
	}
	row := page.KVs[0]
	stored := autopilot.Stored{CreateIndex: uint64(row.CreateRevision), ModifyIndex: uint64(row.ModRevision)}
	if err := json.Unmarshal(row.Value, &stored.Config); err != nil {
		return stored, fmt.Errorf("core: decode key %s in the system space: %w", autopilotKey, err)
	}
	return stored, nil
}

// writeAutopilot writes the configuration. If cas is not nil, the write succeeds only if cas
// matches the current ModifyIndex.
func (m *Membership) writeAutopilot(ctx context.Context, config autopilot.Config, cas *uint64) (written bool, err error) {
	value, err := json.Marshal(config)
	if err != nil {
		return false, err
	}
	key := []byte(autopilotKey)
	txn := &state.Txn{Space: mvcc.SpaceSystem, Success: []state.Op{{Put: &state.Put{Space: mvcc.SpaceSystem, Key: key, Value: value}}}}
	if cas != nil {
		txn.Compare = []state.Compare{{Target: state.CompareMod, Result: state.CompareEqual, Span: storage.KeySpan(key), Number: int64(min(*cas, math.MaxInt64))}}
	}
	result, err := call[*state.TxnResult](m.base, ctx, m.system, txn)
	return err == nil && result.Succeeded, err
}

// storeInitial stores this member's initial Autopilot configuration if the cluster has none, and
// updates c.
func (m *Membership) storeInitial(ctx context.Context, c *autopilot.Cluster) error {
	if c.Config.ModifyIndex != 0 {
		return nil
	}
	_, err := m.writeAutopilot(ctx, m.pilot.initial, new(uint64))
	if err != nil {
		return fmt.Errorf("failed to store the Autopilot configuration: %w", err)
	}
	c.Config, err = m.storedAutopilot()
	return err
}

// SetAutopilot replaces the Autopilot configuration. If cas is not nil, the update succeeds only if
// cas matches the current ModifyIndex. The caller needs permission to remove members, because the
// configuration determines which members are removed.
func (m *Membership) SetAutopilot(ctx context.Context, who policy.Principal, config autopilot.Config, cas *uint64) (written bool, err error) {
	if m.pilot == nil {
		return false, errNoAutopilot
	}
	if err := config.Validate(); err != nil {
		return false, err
	}
	subject := fmt.Sprintf("cleanup_dead_servers=%t min_quorum=%d server_stabilization_time=%s last_contact_threshold=%s max_trailing_logs=%d",
		config.CleanupDeadServers, config.MinQuorum, config.ServerStabilizationTime, config.LastContactThreshold, config.MaxTrailingLogs)
	if err := m.Administer(who, policy.MemberRemove, "autopilot set-config", subject); err != nil {
		return false, err
	}
	return m.writeAutopilot(ctx, config, cas)
}
