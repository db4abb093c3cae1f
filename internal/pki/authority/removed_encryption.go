package authority

import (
	"bytes"
	"context"
	"slices"

	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// DeleteRemovedConfigurations deletes the encryption configurations that removed members had
// declared. The state machine ignores these rows, but they contain keys. The leader calls it
// periodically.
func (s *SharedSecrets) DeleteRemovedConfigurations(ctx context.Context) error {
	var rows []*mvcc.KV
	span := caspace.Prefix(state.EncryptionRows)
	err := s.space.Scan(ctx, span, true, func(kv *mvcc.KV) error {
		rows = append(rows, &mvcc.KV{Key: bytes.Clone(kv.Key), ModRevision: kv.ModRevision})
		return nil
	})
	if err != nil || len(rows) == 0 {
		return err
	}
	// Read the members after the rows, because a member joins before it declares a configuration.
	members, err := s.o.Core.Membership.Members(ctx, s.o.System, false)
	if err != nil {
		return err
	}
	rows = slices.DeleteFunc(rows, func(kv *mvcc.KV) bool {
		return slices.ContainsFunc(members, func(m state.Member) bool { return bytes.Equal(state.EncryptionKey(m.ID), kv.Key) })
	})
	if len(rows) == 0 {
		return nil
	}
	if status, err := s.o.Core.Status(ctx, s.o.System); err != nil || status.FeatureLevel < state.AccessLevel {
		return err
	}
	return s.remove(ctx, rows)
}
