package member

import (
	"cmp"
	"context"
	"crypto/x509"
	"log/slog"
	"slices"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/tracing"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/repair"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// Self is the principal for operations that the member initiates itself.
var Self = policy.NewSystem("holdfast")

// Runtime is what every part of a member has from the start. A part receives each component that it
// uses separately, from package node.
type Runtime struct {
	Config *config.Config
	Env    Env
	Log    *slog.Logger
	Life   *Lifetime
	View
}

// View is a member's local view of its cluster. The IDs are known once the Raft log is open, the
// members once the state is, and the leader once the replica is.
type View interface {
	ClusterID() uint64
	MemberID() uint64
	Members(context.Context) ([]state.Member, error)
	MemberNames(context.Context) ([]string, error)
	IsLeader() bool
}

// Member holds the components of a running member. Only package node uses it, and sets each field
// once, before the member serves requests or starts its background tasks.
type Member struct {
	*Disk
	Log      *slog.Logger
	Life     *Lifetime
	Registry *authn.Registry
	Repairer *repair.Repairer // repairs a corrupt state

	TLS       Identities
	Tracer    *tracing.Tracer // nil if tracing is disabled
	Stateless bool            // the state could not be opened at startup
	Record    *audit.Record
	Core      *core.Core
	Authority *authority.Authority // nil if a Consul agent runs the member
	Backups   *backup.Service
	Replica   *replica.Replica

	ForeignPeers ForeignPeers

	// OnAccepted, if not nil, is called for the certificate of each client that connects.
	OnAccepted func(policy.Certificate, *x509.Certificate)
}

// New returns a member whose components are not open yet.
func New(ctx context.Context, c *config.Config, env Env, r *authn.Registry) *Member {
	m := &Member{Log: env.Log, Life: newLifetime(ctx, env.Log), Registry: r, Repairer: repair.NewRepairer()}
	m.Disk = &Disk{Config: c, Env: env, Fail: m.Life.Fail, OnCorrupt: m.Repairer.Report}
	return m
}

// Runtime returns the Runtime of the member's parts.
func (m *Member) Runtime() Runtime { return Runtime{m.Config, m.Env, m.Log, m.Life, m} }

// IsLeader reports whether the member is the leader.
func (m *Member) IsLeader() bool { return m.Replica.Status().Self }

// Members returns the members of the cluster, from the local state.
func (m *Member) Members(ctx context.Context) ([]state.Member, error) {
	return m.Core.Membership.Members(ctx, Self, false)
}

// MemberNames returns the names of all members of the cluster, from the local state.
func (m *Member) MemberNames(ctx context.Context) (names []string, err error) {
	members, err := m.Members(ctx)
	for _, x := range members {
		names = append(names, x.Name)
	}
	return names, err
}

// UniqueNames returns a unique name for each member: its name if possible, and otherwise its ID.
func UniqueNames(members []state.Member) (names []string) {
	for _, x := range members {
		name := cmp.Or(x.Name, admintypes.HexID(x.ID))
		if slices.ContainsFunc(members, func(o state.Member) bool { return o.ID != x.ID && o.Name == name }) {
			name = admintypes.HexID(x.ID)
		}
		names = append(names, name)
	}
	return names
}

// ReserveOf returns the free disk space below which a member with this configuration raises
// NOSPACE. A negative value disables the check.
func ReserveOf(c *config.Config) int64 {
	return core.Limits{ReserveBytes: int64(c.Limits.ReserveBytes)}.Reserve()
}
