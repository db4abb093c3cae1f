package core

import (
	"context"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// InternalRows holds rows together with the identity and feature level of their cluster.
type InternalRows struct {
	KVs     []mvcc.KV
	Cluster uint64
	Level   uint32
}

// InternalRows reads rows for a Consul agent, which may outlive its member. The caller must
// authorize the request.
func (m *Membership) InternalRows(ctx context.Context, space mvcc.SpaceID, span storage.Span, serializable bool) (rows InternalRows, err error) {
	if err := m.checkRead(ctx, serializable); err != nil {
		return rows, err
	}
	err = m.readStale(m.system, func(machine *state.Machine, _ policy.Principal) error {
		page, err := machine.Space(space).Read(machine.Engine(), mvcc.Query{Span: span, NoCount: true})
		rows = InternalRows{page.KVs, machine.ClusterID(), machine.FeatureLevel()}
		return err
	})
	return rows, err
}
