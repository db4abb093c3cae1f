package failover

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Both clusters record an abandoned failover, because either may be down at the time. The abandoned
// member stops fencing, and the previous cluster refuses to be fenced by the abandoned cluster.

const (
	// maxAbandoned limits the IDs that a cluster remembers and lists in each backup file.
	maxAbandoned = 32
)

var errAbandoned = fault.New(fault.Conflict, "the failover to this cluster was abandoned")

// Abandon marks the stopped member. If it is ever started again, its cluster fences no other
// cluster, takes no scheduled backups and becomes read-only in favor of the cluster to.
func (m *StoredMember) Abandon(to *RemoteCluster) error {
	return m.store(layout.Abandoned, successorName(strings.Join(to.Endpoints[:min(1, len(to.Endpoints))], ""), to.Cluster))
}

// Yield moves the mark of an abandoned member into the replicated state. It is idempotent, and runs
// before the member serves clients.
func (c Succession) Yield(ctx context.Context) error {
	var to string
	if _, err := c.Data.LoadJSON(layout.Abandoned, &to); err != nil || to == "" {
		return err
	}
	_, err := c.Core.MakeReadOnly(ctx, member.Self, 0, to)
	unconfirmed := errors.Is(err, ErrReopening) && c.Core.FailedOver() // the mark remains for the next start
	if err != nil && !errors.Is(err, ErrSucceeded) && !unconfirmed {
		return err
	}
	for _, key := range backup.ScheduleRows() {
		if _, err := c.Core.Delete(ctx, member.Self, &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan(key)}); err != nil {
			return err
		}
	}
	if err := c.update(ctx, func(r *successionRow) { r.Formers = nil }); err != nil || unconfirmed {
		return err
	}
	return c.Data.StoreJSON(layout.Abandoned, "")
}

// recordAbandoned records that the failover to the named cluster was abandoned. The name lists
// addresses only if that cluster has other members, which are made read-only if they return.
func (c Succession) recordAbandoned(ctx context.Context, name, failover string) error {
	f := ParseSuccessor(name)
	if f.Cluster == 0 || f.Cluster == c.ClusterID() {
		return fault.New(fault.Invalid, "the request does not name another cluster")
	}
	f.Dismissed, f.Since = true, c.Env.Now().UTC().Truncate(time.Second)
	return c.update(ctx, func(r *successionRow) {
		if r.Abandoned = remember(r.Abandoned, f.Cluster); failover != "" {
			r.Undone = remember(r.Undone, failover)
		}
		r.acceptLoss(f.Cluster)
		if r.drop(f.Cluster); len(f.Endpoints) > 0 {
			r.Formers = append(r.Formers, *f)
		}
	})
}

// remember adds id to a list of at most maxAbandoned IDs.
func remember[T comparable](list []T, id T) []T {
	if slices.Contains(list, id) {
		return list
	}
	return append(list[max(0, len(list)-maxAbandoned+1):], id)
}

// makeReadOnly applies a change unless it belongs to an abandoned failover. Another unplanned
// failover with the same cluster ID is accepted, because it already serves clients.
func (c Succession) makeReadOnly(ctx context.Context, who policy.Principal, change admintypes.ReadOnlyChange) (index uint64, err error) {
	row, _, err := c.load(ctx, false)
	if err != nil {
		return 0, err
	}
	successor := ParseSuccessor(change.Successor).Cluster
	if err = row.refuse(successor); err != nil && change.Failover != "" && !slices.Contains(row.Undone, change.Failover) {
		err = c.update(ctx, func(r *successionRow) { r.accept(successor) })
	}
	if err != nil {
		return 0, err
	}
	index, err = c.Core.MakeReadOnly(ctx, who, change.Cluster, change.Successor)
	if err != nil || !slices.Contains(row.givenUp(), admintypes.HexID(successor)) {
		return index, err
	}
	return index, c.update(ctx, func(r *successionRow) { // unless an admin has given up the successor again
		if at := r.dismissedAt(successor); r.refuse(successor) == nil && (at.IsZero() || at.Equal(row.dismissedAt(successor))) {
			r.accept(successor)
		}
	})
}

// accept removes every record that the failover to a cluster was given up.
func (r *successionRow) accept(successor uint64) {
	is := func(id uint64) bool { return id == successor }
	r.Abandoned, r.Dismissed = slices.DeleteFunc(r.Abandoned, is), slices.DeleteFunc(r.Dismissed, is)
	r.drop(successor)
}

func (r *successionRow) refuse(successor uint64) error {
	if slices.Contains(r.Abandoned, successor) {
		return errAbandoned.WithHint("stop the member or standby of cluster %s, move its data directory away, and start a new standby", admintypes.HexID(successor))
	}
	return nil
}

// CheckAccepted returns an error if the copy shows that the cluster would refuse this standby as its
// successor. That happens if the standby's disk was reverted after an abandoned failover.
func (s *Standby) CheckAccepted() error {
	s.machineMu.RLock()
	defer s.machineMu.RUnlock()
	if s.machine == nil {
		return ErrNoCopy
	}
	value, err := caspace.ValuesOf(s.machine)([]byte(caspace.SuccessionRow))
	if err != nil || value == nil {
		return err
	}
	var row successionRow
	if err := json.Unmarshal(value, &row); err != nil {
		return err
	}
	return row.refuse(s.ClusterID())
}

// givenUp returns the IDs of the successors that an admin has abandoned or dismissed.
func (r *successionRow) givenUp() (ids []string) {
	for _, id := range slices.Concat(r.Dismissed, r.Abandoned) {
		ids = remember(ids, admintypes.HexID(id))
	}
	for _, f := range r.Formers {
		if f.Dismissed { // possibly by an earlier release
			ids = remember(ids, admintypes.HexID(f.Cluster))
		}
	}
	return ids
}

// GivenUp implements backup.Options.Abandoned.
func (c Succession) GivenUp(ctx context.Context) ([]string, error) {
	row, _, err := c.load(ctx, true)
	if err != nil || !c.Core.FailedOver() {
		return row.givenUp(), err
	}
	own, err := c.Core.Status(ctx, member.Self)
	if err == nil && own.ReadOnly != nil {
		if id := ParseSuccessor(own.ReadOnly.Successor).Cluster; row.refuse(id) == nil {
			row.accept(id) // a dismissal takes effect only when the cluster becomes writable
		}
	}
	return row.givenUp(), err
}
