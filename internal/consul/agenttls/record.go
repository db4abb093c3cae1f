package agenttls

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// Stage is a step of the migration from plaintext to TLS.
type Stage uint8

// Stages, in order.
const (
	Off      Stage = iota // the configuration files alone apply
	Enroll                // agents submit their keys, and the operator confirms them
	Accept                // agents accept TLS and encrypted gossip, and still send plaintext
	Prefer                // agents send only TLS and encrypted gossip, and still accept plaintext
	Require               // agents reject plaintext
	Complete              // every agent has reported Require
)

var stageNames = []string{"off", "enroll", "accept", "prefer", "require", "complete"}

// String returns the name of s.
func (s Stage) String() string { return stageNames[min(s, Complete)] }

// MarshalText implements encoding.TextMarshaler.
func (s Stage) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Stage) UnmarshalText(text []byte) error {
	i := slices.Index(stageNames, string(text))
	if i < 0 {
		return fmt.Errorf("unknown stage %q", text)
	}
	*s = Stage(i)
	return nil
}

// cluster is the replicated row that all agents follow.
type cluster struct {
	Serial  int64    `json:"serial,omitempty"`  // increases with every change
	Changed int64    `json:"changed,omitempty"` // Serial at the last change that client agents must learn
	Stage   Stage    `json:"stage"`
	Roots   [][]byte `json:"roots,omitempty"` // the servers' issuers, in DER
	// KeyHolder is the server that provides the gossip key, and KeyID identifies that key. KeyID is
	// not derived from the key.
	KeyHolder string `json:"keyHolder,omitempty"`
	KeyID     int64  `json:"keyID,omitempty"`
	// Revoked maps the digests of rejected keys to the Unix time at which their last certificate
	// has expired. Only servers receive it.
	Revoked map[string]int64 `json:"revoked,omitempty"`
}

// view returns a digest of what an agent must have learned. An agent computes it from the values
// that it uses, so an issuer that an attacker added during Enroll changes the digest.
func (c *cluster) view() string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %d %d %x", c.Changed, c.Stage, c.KeyID, c.Roots))
	return hex.EncodeToString(sum[:16])
}

func decodeCluster(row []byte) (c cluster, err error) {
	err = decode(bytes.NewReader(row), &c)
	return c, err
}

func (c *cluster) trusts(issuer []byte) bool {
	return slices.ContainsFunc(c.Roots, func(root []byte) bool { return bytes.Equal(root, issuer) })
}

// touch records a change. Serial follows the clock, so that it also increases after a restore.
func (c *cluster) touch(now time.Time, announce bool) {
	if c.Serial = max(c.Serial+1, now.UnixMilli()); announce {
		c.Changed = c.Serial
	}
	maps.DeleteFunc(c.Revoked, func(_ string, until int64) bool { return until < now.Unix() })
}

// Grounds on which a key was approved.
const (
	byOperator = "operator"
	byToken    = "token"  // an ACL token with node:write
	byGossip   = "gossip" // knowledge of the gossip key
	byMember   = "member" // a server with certificate files registered its own issuer
)

// credentials are the public keys of an agent.
type credentials struct {
	Key    string `json:"key,omitempty"`    // see certs.KeyDigest
	Issuer []byte `json:"issuer,omitempty"` // DER; set only for a server
}

func (c credentials) equal(o credentials) bool {
	return c.Key == o.Key && bytes.Equal(c.Issuer, o.Issuer)
}

// host is the replicated row of one node name.
type host struct {
	credentials            // approved; empty if there are none
	By          string     `json:"by,omitempty"`
	Token       string     `json:"token,omitempty"`    // the accessor ID of the ACL token that last vouched for the key
	Revoked     bool       `json:"revoked,omitempty"`  // only an operator can approve the next key
	Withdraw    bool       `json:"withdraw,omitempty"` // the node was revoked at state.WithdrawLevel or later
	Returned    bool       `json:"returned,omitempty"` // the node has had access since its revocation
	Pending     *candidate `json:"pending,omitempty"`
	Report      report     `json:"report"`
	Seen        int64      `json:"seen,omitempty"` // Unix time of a call, at most seenPrecision old
	// Unix milliseconds of the approval of Key, and of the last revocation of this node name.
	ApprovedAt int64 `json:"approvedAt,omitempty"`
	RevokedAt  int64 `json:"revokedAt,omitempty"`
}

// candidate is a key that waits for approval.
type candidate struct {
	credentials
	From string `json:"from"` // the caller's address
	At   int64  `json:"at"`   // Unix time
}

// report is the progress of an agent.
type report struct {
	View    string `json:"view,omitempty"`
	Stage   Stage  `json:"stage"`
	Waiting string `json:"waiting,omitempty"` // why the agent is not ready for the next stage
}

// Store gives access to the replicated rows. Package core implements it.
type Store interface {
	AgentTLSRows(ctx context.Context, key string, serializable bool) ([]core.AgentTLSRow, error)
	WriteAgentTLS(ctx context.Context, rows ...core.AgentTLSRow) (written bool, err error)
	AgentTLSVersion() (revision int64, level uint32)
}

const (
	clusterKey = "cluster"
	hostPrefix = "host/"
)

// errConflict means that a row changed after it was read.
var errConflict = fault.New(fault.Unavailable, "the agent certificates were changed concurrently").WithHint("repeat the command")

// records holds rows that were read, and collects the changes to them.
type records struct {
	store   Store
	cluster cluster
	hosts   map[string]*host
	read    map[string]core.AgentTLSRow
}

func newRecords(store Store) *records {
	return &records{store: store, hosts: map[string]*host{}, read: map[string]core.AgentTLSRow{}}
}

// load reads the cluster row and the row of node, or all rows if node is empty.
func load(ctx context.Context, store Store, node string) (*records, error) {
	r := newRecords(store)
	if node == "" {
		return r, r.add(ctx, "", false)
	}
	if err := r.add(ctx, clusterKey, false); err != nil {
		return nil, err
	}
	return r, r.add(ctx, hostPrefix+node, true)
}

func (r *records) add(ctx context.Context, key string, serializable bool) error {
	rows, err := r.store.AgentTLSRows(ctx, key, serializable)
	for _, row := range rows {
		var into any = &r.cluster
		if name, ok := strings.CutPrefix(row.Key, hostPrefix); ok {
			into = r.host(name)
		}
		if err := decode(bytes.NewReader(row.Value), into); err != nil {
			return fmt.Errorf("agent TLS row %q: %w", row.Key, err)
		}
		r.read[row.Key] = row
	}
	return err
}

// host returns the row of a node, which is empty if none exists.
func (r *records) host(name string) *host {
	if r.hosts[name] == nil {
		r.hosts[name] = new(host)
	}
	return r.hosts[name]
}

// commit writes the cluster row and the rows of the given nodes if they have changed. It returns
// errConflict if one of those rows was written since it was read.
func (r *records) commit(ctx context.Context, nodes ...string) error {
	values := map[string]any{}
	if r.cluster.Serial != 0 {
		values[clusterKey] = r.cluster
	}
	for _, name := range nodes {
		values[hostPrefix+name] = r.host(name)
	}
	var rows []core.AgentTLSRow
	for key, v := range values {
		value, err := json.Marshal(v)
		if err != nil {
			return err
		}
		if old := r.read[key]; !bytes.Equal(old.Value, value) {
			rows = append(rows, core.AgentTLSRow{Key: key, Value: value, Revision: old.Revision})
		}
	}
	if len(rows) == 0 {
		return nil
	}
	written, err := r.store.WriteAgentTLS(ctx, rows...)
	if err == nil && !written {
		return errConflict
	}
	return err
}

// maxRoots limits the issuers, which every agent receives.
const maxRoots = 64

var errTooManyRoots = fault.New(fault.Exhausted, "the cluster trusts too many server issuers").
	WithHint("revoke the servers that no longer exist with `holdfast consul tls host revoke`")

// approve makes c the credentials of a node, and revokes the previous credentials.
func (r *records) approve(node string, c credentials, by string, now time.Time) error {
	h := r.host(node)
	if !h.equal(c) {
		r.withdraw(node, now)
		h.Token, h.ApprovedAt = "", now.UnixMilli()
		delete(r.cluster.Revoked, c.Key) // an agent keeps its key when it becomes a server
	}
	if c.Issuer != nil && !r.cluster.trusts(c.Issuer) {
		if len(r.cluster.Roots) >= maxRoots {
			return errTooManyRoots
		}
		r.cluster.Roots = append(r.cluster.Roots, c.Issuer)
		r.cluster.touch(now, true)
	}
	h.credentials, h.By, h.Revoked, h.Returned, h.Pending, h.Seen = c, by, false, false, nil, now.Unix()
	return nil
}

// revoke withdraws the credentials of a node, and leaves the approval of its next key to an operator.
func (r *records) revoke(node string, now time.Time) {
	token := r.host(node).Token
	r.withdraw(node, now)
	_, level := r.store.AgentTLSVersion()
	*r.host(node) = host{Revoked: true, Withdraw: level >= state.WithdrawLevel, RevokedAt: now.UnixMilli(), Token: token}
}

// withdraw revokes the credentials of a node. For a server, that includes all certificates that the
// server has issued.
func (r *records) withdraw(node string, now time.Time) {
	h, c := r.host(node), &r.cluster
	if h.Key == "" {
		return
	}
	if c.Revoked == nil {
		c.Revoked = map[string]int64{}
	}
	c.Revoked[h.Key] = now.Add(certificateLife + 24*time.Hour).Unix()
	c.Roots = slices.DeleteFunc(c.Roots, func(root []byte) bool { return bytes.Equal(root, h.Issuer) })
	c.touch(now, h.Issuer != nil)
	*h = host{Pending: h.Pending, Seen: h.Seen, RevokedAt: h.RevokedAt}
}
