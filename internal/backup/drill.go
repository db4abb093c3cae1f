package backup

import (
	"context"
	"fmt"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

var errDrillSchedule = fault.New(fault.Conflict, "this cluster is a drill, so it takes no scheduled backups").
	WithHint("to use the restored data in production, restore the backup again without --drill")

// MarkDrill returns the requests that mark a restored state as a drill of the given cluster. They
// delete the backup keys, so that no file of the drill passes for a backup of that cluster.
func MarkDrill(of uint64) []state.Request {
	out := []state.Request{&state.Put{Space: mvcc.SpaceCA, Key: []byte(caspace.DrillRow), Value: fmt.Appendf(nil, "%016x", of)}}
	for _, row := range []string{caspace.RecoveryRow, caspace.BackupRootKeyRow, caspace.BackupNextRootKeyRow, caspace.PlainSignerRow, caspace.SealedSignerRow, caspace.SignerSuccessionRow, caspace.DeploymentRow} {
		out = append(out, &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan([]byte(row))})
	}
	return out
}

// DrillOf returns the ID of the cluster of which this cluster is a drill, or "". It reads this
// member's local state.
func (s *Service) DrillOf(ctx context.Context) (string, error) {
	kv, err := s.space.Get(ctx, []byte(caspace.DrillRow), true)
	if err != nil || kv == nil {
		return "", err
	}
	return string(kv.Value), nil
}
