package joining

import (
	"errors"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/server/bootstrap"
)

// splitBrainRecord makes bootstrap.ErrSecondCluster permanent. A supervisor keeps restarting a refused
// member, which would otherwise start as soon as the other cluster is briefly down.
type splitBrainRecord struct {
	Data string `json:"data"` // identifies the refused snapshot or cluster
	Hint string `json:"hint"`
}

// rememberSplitBrain returns err, and records it if it refuses data as a second cluster.
func (e *EtcdDir) rememberSplitBrain(data string, err error) error {
	if !errors.Is(err, bootstrap.ErrSecondCluster) {
		return err
	}
	return errors.Join(err, e.Data.StoreJSON(layout.SplitBrain, splitBrainRecord{Data: data, Hint: fault.From(err).Hint}))
}

// checkRecordedSplitBrain repeats an earlier refusal of the same data, unless the start is forced.
func (e *EtcdDir) checkRecordedSplitBrain(data string) error {
	var r splitBrainRecord
	if _, err := e.Data.LoadJSON(layout.SplitBrain, &r); err != nil || r.Data != data {
		return err
	}
	if e.Config.Bootstrap.ForceNewCluster {
		return e.Data.Remove(layout.SplitBrain)
	}
	return bootstrap.ErrSecondCluster.WithHint("an earlier start found that %s\n  - to use this member's data instead, stop the other cluster permanently and start once with --force-new-cluster", r.Hint)
}
