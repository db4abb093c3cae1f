package authority

import (
	"context"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const maxApplyText = 1000

// lastWatchKey is like caspace.LastApplyRow for `holdfast apply --watch`. A watcher applies its own
// file at every start, which says nothing about other files.
var lastWatchKey = caspace.LastApplyRow + "/watch"

// FailedApply is a run of `holdfast apply` after which the cluster did not match the file.
type FailedApply struct {
	admintypes.ApplyOutcome
	Since time.Time `json:"since"`
}

// RecordApply stores the outcome of a run. It writes nothing if the previous run had the same outcome.
func (a *Authority) RecordApply(ctx context.Context, who policy.Principal, o admintypes.ApplyOutcome) error {
	if err := a.o.Core.Require(who, policy.AccessManage, "apply outcome"); err != nil {
		return err
	}
	for _, text := range []*string{&o.File, &o.Problem} {
		if len(*text) > maxApplyText {
			*text = strings.ToValidUTF8((*text)[:maxApplyText], "") + "…"
		}
	}
	key := caspace.LastApplyRow
	if o.Watch {
		key = lastWatchKey
	}
	var ended []*mvcc.KV
	unchanged := false
	err := a.space.Scan(ctx, caspace.Prefix(key), false, caspace.JSON(func(kv *mvcc.KV, last FailedApply) error {
		row := *kv
		ended, unchanged = append(ended, &row), unchanged || last.ApplyOutcome == o
		return nil
	}))
	switch {
	case err != nil || unchanged:
		return err
	case o.Problem == "": // a watcher records its failure again if it persists
		return a.remove(ctx, ended)
	}
	_, err = a.commitJSON(ctx, a.o.System, []byte(key), FailedApply{o, a.now()})
	return err
}

// FailedApplies returns the last runs that have failed. It reads this member's local state.
func (a *Authority) FailedApplies(ctx context.Context) (failed []FailedApply, err error) {
	err = a.space.Scan(ctx, caspace.Prefix(caspace.LastApplyRow), true, caspace.JSON(func(_ *mvcc.KV, last FailedApply) error {
		failed = append(failed, last)
		return nil
	}))
	return failed, err
}
