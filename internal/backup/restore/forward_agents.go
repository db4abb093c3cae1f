package restore

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// The keys of Consul agents that were revoked or replaced after the restore point stay revoked, and
// so do the issuers of such servers. Later approvals are lost, except those that rest on an ACL
// token. The rows are in SpaceSystem, and docs/formats/agent-tls.md describes them.
const (
	agentPrefix     = "agent-tls/"
	agentClusterRow = agentPrefix + "cluster"
	agentHostPrefix = agentPrefix + "host/"
)

// agentRow is a later version of a row.
type agentRow struct {
	key   string
	value []byte
	other bool // the row is from another history, so it may be older than the restored row
}

// agentStage holds the fields of the cluster row that a migration to TLS changes.
type agentStage struct {
	Serial    int64  `json:"serial"`
	Stage     string `json:"stage"`
	KeyHolder string `json:"keyHolder,omitempty"`
	KeyID     int64  `json:"keyID,omitempty"`
}

func (s agentStage) requiresTLS() bool { return s.Stage == "require" || s.Stage == "complete" }

// newestStage returns the stage of the cluster row with the highest serial.
func newestStage(rows []agentRow) (newest agentStage) {
	for _, r := range rows {
		var s agentStage
		if r.key == agentClusterRow && carryover.Decode(r.value, &s) == nil && s.Serial >= newest.Serial {
			newest = s
		}
	}
	return newest
}

// agentCluster holds the fields of the cluster row that a revocation changes.
type agentCluster struct {
	Serial  int64            `json:"serial"`
	Roots   [][]byte         `json:"roots"`
	Revoked map[string]int64 `json:"revoked"`
}

type agentHost struct {
	Key       string
	Issuer    []byte
	Revoked   bool
	RevokedAt int64
	By, Token string
}

// readAgentRows returns the rows of the agents in m.
func readAgentRows(m *state.Machine, other bool) (rows []agentRow, err error) {
	span := storage.Span{Start: []byte(agentPrefix), End: []byte(agentPrefix + "\xff")}
	page, err := m.Space(mvcc.SpaceSystem).Read(m.Engine(), mvcc.Query{Span: span, NoCount: true})
	for _, kv := range page.KVs {
		rows = append(rows, agentRow{string(kv.Key), cloneNonNil(kv.Value), other})
	}
	return rows, err
}

// assumeAgentRows records the rows that a transaction in SpaceSystem writes if it succeeds.
func (l *Carryover) assumeAgentRows(txn *state.Txn) {
	for _, op := range txn.Success {
		if op.Put != nil && bytes.HasPrefix(op.Put.Key, []byte(agentPrefix)) {
			l.assumed.agents = append(l.assumed.agents, agentRow{string(op.Put.Key), cloneNonNil(op.Put.Value), l.other})
		}
	}
}

// agentCarry merges later rows into the restored rows of the agents.
type agentCarry struct {
	*carry
	cluster agentCluster
	changed bool                 // cluster must be written
	hosts   map[string]agentHost // by row key
	writes  map[string][]byte
}

// carryAgents carries over the revocations of agents from the later versions of their rows.
func (c *carry) carryAgents(later []agentRow) error {
	restored, err := readAgentRows(c.m, false)
	if err != nil {
		return err
	}
	stage, last := newestStage(restored), newestStage(slices.Concat(restored, later))
	c.report.AgentTLSRequired = stage.requiresTLS() || last.requiresTLS()
	c.report.AgentTLS = c.report.AgentTLSRequired || stage.Stage == "accept" || stage.Stage == "prefer"
	c.reportKnownGossipKey(slices.Concat(restored, later))
	if len(later) == 0 {
		return nil
	}
	a := &agentCarry{carry: c, hosts: map[string]agentHost{}, writes: map[string][]byte{}}
	var cluster map[string]json.RawMessage // nil if no server had an issuer, in which case no certificate is valid
	for _, r := range restored {
		if r.key == agentClusterRow {
			a.note(r.key, errors.Join(carryover.Decode(r.value, &a.cluster), carryover.Decode(r.value, &cluster)))
			continue
		}
		var h agentHost
		a.note(r.key, carryover.Decode(r.value, &h))
		a.hosts[r.key] = h
	}
	if last.requiresTLS() && !stage.requiresTLS() { // a restore does not undo a migration to TLS
		if err := overlay(&cluster, last); err != nil {
			return err
		}
		a.changed = true
	}
	for _, r := range later {
		if r.key == agentClusterRow && cluster != nil {
			a.note(r.key, a.mergeCluster(r))
		}
	}
	for key, h := range a.hosts {
		if _, revoked := a.cluster.Revoked[h.Key]; revoked {
			a.withdraw(key, false)
		}
	}
	for _, r := range later {
		if strings.HasPrefix(r.key, agentHostPrefix) {
			a.note(r.key, a.mergeHost(r))
		}
	}
	a.keepEnrolled(later)
	if a.changed && cluster != nil {
		err := overlay(&cluster, a.cluster)
		if err == nil {
			a.writes[agentClusterRow], err = json.Marshal(cluster)
		}
		if err != nil {
			return err
		}
	}
	var puts []*state.Put
	for _, key := range slices.Sorted(maps.Keys(a.writes)) {
		puts = append(puts, &state.Put{Space: mvcc.SpaceSystem, Key: []byte(key), Value: a.writes[key]})
	}
	return Commit(c.m, c.who, puts...)
}

// reportKnownGossipKey names the rotation if the backups lack one after the revocation of an agent.
func (c *carry) reportKnownGossipKey(rows []agentRow) {
	hosts := gossipkeys.Hosts{}
	for _, r := range rows {
		var h agentHost
		if name, ok := strings.CutPrefix(r.key, agentHostPrefix); ok && carryover.Decode(r.value, &h) == nil {
			if h.Revoked { // earlier releases recorded no time
				h.RevokedAt = max(h.RevokedAt, 1)
			}
			hosts[name] = gossipkeys.Host{Revoked: hosts[name].Revoked.Latest(gossipkeys.Moment{Time: h.RevokedAt})}
		}
	}
	if names, err := hosts.Knowing(c.Value(caspace.PlainGossipKeyRow)); err == nil && len(names) > 0 {
		c.ReportUndone("gossip-key", "", fmt.Sprintf("the restored gossip key must be rotated, because revoked agents know it (%d): %q", len(names), names[:min(len(names), carryover.MaxNames)]), "holdfast consul keyring")
	}
}

// keepEnrolled carries over the rows of client agents that enrolled with an ACL token. Their
// certificates are valid without a row, but could not be revoked by that token. A renewal still
// needs a valid token.
func (a *agentCarry) keepEnrolled(later []agentRow) {
	seen := map[string]bool{}
	for _, r := range slices.Backward(later) {
		name, isHost := strings.CutPrefix(r.key, agentHostPrefix)
		have, exists := a.hosts[r.key]
		var h agentHost
		if !isHost || seen[name] || have.Key != "" || have.Revoked || r.other && exists || carryover.Decode(r.value, &h) != nil {
			continue
		}
		seen[name] = true
		_, revoked := a.cluster.Revoked[h.Key]
		if h.Key != "" && !revoked && h.Issuer == nil && (h.By == "token" || h.By == "gossip" && h.Token != "") {
			a.writes[r.key] = r.value
			a.Keep("agent-enrollment", "Consul agents that enrolled with an ACL token", name)
		}
	}
}

// overlay sets the fields of v in row, and keeps the other fields.
func overlay(row *map[string]json.RawMessage, v any) error {
	known, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return carryover.Decode(known, row)
}

// note reports a row that cannot be decoded.
func (a *agentCarry) note(key string, err error) {
	if err != nil {
		a.ReportUndone("unreadable-row", key, fmt.Sprintf("the row %q could not be read, so a later revocation of an agent may be lost: %v", key, err), "holdfast consul tls host list")
	}
}

// mergeCluster adds the revoked keys of a later cluster row. A server applies a row only if its
// serial has increased, so the row also takes the later serial.
func (a *agentCarry) mergeCluster(r agentRow) error {
	var after agentCluster
	if err := carryover.Decode(r.value, &after); err != nil {
		return err
	}
	a.cluster.Serial = max(a.cluster.Serial, after.Serial)
	for key, until := range after.Revoked {
		if until <= a.cluster.Revoked[key] || !a.Revoke("agent-key", "revoked keys of Consul agents", key) {
			continue
		}
		if a.cluster.Revoked == nil {
			a.cluster.Revoked = map[string]int64{}
		}
		a.cluster.Revoked[key], a.changed = until, true
	}
	return nil
}

// mergeHost withdraws the restored credentials of a node that later had other credentials or none.
// The cluster row alone does not show that, because it lists a revoked key only for a few days.
func (a *agentCarry) mergeHost(r agentRow) error {
	var after agentHost
	if err := carryover.Decode(r.value, &after); err != nil {
		return err
	}
	have := a.hosts[r.key]
	differs := have.Key != "" && (after.Key != have.Key || have.Issuer != nil && !bytes.Equal(after.Issuer, have.Issuer))
	switch {
	case differs && !r.other, after.Revoked && !have.Revoked:
		a.withdraw(r.key, after.Revoked)
	case differs:
		a.Doubt("agent", "Consul agents whose key was replaced", strings.TrimPrefix(r.key, agentHostPrefix))
	}
	return nil
}

// withdraw removes the credentials of a node. If revoked is set, only an operator can approve the
// next key of that node.
func (a *agentCarry) withdraw(key string, revoked bool) {
	if !a.Revoke("agent", "Consul agents whose key was revoked or replaced", strings.TrimPrefix(key, agentHostPrefix)) {
		return
	}
	if issuer := a.hosts[key].Issuer; issuer != nil {
		a.cluster.Roots = slices.DeleteFunc(a.cluster.Roots, func(root []byte) bool { return bytes.Equal(root, issuer) })
		a.changed = true
	}
	a.hosts[key], a.writes[key] = agentHost{Revoked: revoked}, fmt.Appendf(nil, `{"revoked":%t}`, revoked)
	if revoked { // the serial is the time of the last change, so it is not earlier than the revocation
		a.writes[key] = fmt.Appendf(nil, `{"revoked":true,"revokedAt":%d}`, a.cluster.Serial)
	}
}
