package consulapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/consul/consulfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// Store reads and atomically replaces the whole Consul state. *core.Copies implements it.
type Store interface {
	CopyConsul(ctx context.Context, who policy.Principal, stale bool, read func(context.Context, *state.ConsulCopy) error) error
	MayRestoreConsul(ctx context.Context, who policy.Principal) error
	RestoreConsul(ctx context.Context, who policy.Principal, r *state.ConsulRestore, taken time.Time) (state.OmittedTokens, error)
}

// errRestoring rejects a concurrent restore, because each restore holds its whole snapshot in
// memory.
var errRestoring = fault.New(fault.Exhausted, "another snapshot is being restored")

// LocalSnapshots implements Snapshots on a server, both for its own HTTP API and for client agents.
type LocalSnapshots struct {
	store      func() (Store, error)
	datacenter string
	log        *slog.Logger
	restores   chan struct{} // one-slot semaphore held during a restore
}

// NewLocalSnapshots returns the Snapshots implementation for a server. store returns the server's
// state, or an error if the state is not available yet.
func NewLocalSnapshots(store func() (Store, error), datacenter string, log *slog.Logger) *LocalSnapshots {
	return &LocalSnapshots{store, datacenter, log, make(chan struct{}, 1)}
}

// SaveSnapshot implements Snapshots.
func (l *LocalSnapshots) SaveSnapshot(ctx context.Context, who policy.Principal, stale bool, begin func(index uint64) io.Writer) error {
	from, err := l.store()
	if err != nil {
		return err
	}
	return from.CopyConsul(ctx, who, stale, func(ctx context.Context, s *state.ConsulCopy) error {
		return consulfile.Write(begin(s.Modified), consulfile.Source{Index: s.Modified, Term: s.Term, Time: time.UnixMilli(s.Time), Access: s.Access, Each: func(f func(*catalog.Op) error) error {
			return s.Each(func(op *catalog.Op) error {
				if ctx.Err() != nil {
					return context.Cause(ctx)
				}
				return f(op)
			})
		}})
	})
}

// RestoreSnapshot implements Snapshots.
func (l *LocalSnapshots) RestoreSnapshot(ctx context.Context, who policy.Principal, file io.ReadCloser) (report string, err error) {
	into, err := l.store()
	if err != nil {
		return "", err
	}
	if err := into.MayRestoreConsul(ctx, who); err != nil {
		return "", err
	}
	select {
	case l.restores <- struct{}{}:
		defer func() { <-l.restores }()
	default:
		return "", errRestoring
	}
	s, err := consulfile.Read(file, limits.FirstMaxRequest)
	if err != nil {
		return "", err
	}
	if err := file.Close(); err != nil {
		return "", err
	}
	previous := moveNodes(s.Ops, l.datacenter)
	notes, err := l.restore(ctx, who, into, s)
	if err != nil {
		return "", err
	}
	var left []string
	for _, what := range slices.Sorted(maps.Keys(s.Skipped)) {
		left = append(left, fmt.Sprintf("%s (%d)", what, s.Skipped[what]))
	}
	skipped := strings.Join(left, ", ")
	l.log.Info("restored a Consul snapshot", "id", s.Meta.ID, "entries", len(s.Ops), "left-out", skipped)
	for _, note := range notes {
		l.log.Warn("the ACLs need attention after the restore of a Consul snapshot", "reason", note)
	}
	if previous != "" {
		l.log.Warn("the restored Consul snapshot is from another datacenter", "snapshot", previous, "datacenter", l.datacenter)
		notes = append(notes, fmt.Sprintf("the snapshot is from the datacenter %[1]q, but this cluster is %[2]q: DNS names with that datacenter no longer resolve, "+
			"requests for it fail, and ACLs that are limited to it do not apply; to keep the name, restore into a new cluster with that datacenter", previous, l.datacenter))
	}
	return strings.Join(append([]string{skipped}, notes...), "\n"), nil
}

// moveNodes puts the nodes in ops into datacenter. It returns the other datacenter that they were
// in, or "" if there is none.
func moveNodes(ops []catalog.Op, datacenter string) (previous string) {
	for _, op := range ops {
		if n := op.Node; n != nil && n.Datacenter != "" && !strings.EqualFold(n.Datacenter, datacenter) {
			previous, n.Datacenter = n.Datacenter, datacenter
		}
	}
	return previous
}

// restore replaces the Consul state with s, and returns what the caller must know about the ACLs.
func (l *LocalSnapshots) restore(ctx context.Context, who policy.Principal, into Store, s *consulfile.Snapshot) (notes []string, _ error) {
	acls, notes, err := s.ACLChange(l.datacenter)
	if err != nil {
		return nil, err
	}
	enforced := who.ACL() != policy.ACLOff
	omitted, err := into.RestoreConsul(ctx, who, &state.ConsulRestore{Ops: s.Ops, ACLs: acls}, s.Meta.Time())
	switch {
	case acls != nil && !enforced && errors.Is(err, core.ErrAccessNeedsUpgrade):
		s.Skipped["ACLs"] = len(s.ACLs)
		_, err = into.RestoreConsul(ctx, who, &state.ConsulRestore{Ops: s.Ops}, s.Meta.Time())
		return []string{"ACLs can be restored only after the upgrade of the cluster has finished"}, err
	case acls == nil && enforced:
		notes = append(notes, "the snapshot has no ACL objects, so the cluster's tokens, policies and roles were kept")
	case acls != nil && !enforced:
		notes = append(notes, "the snapshot's ACLs were stored, but they are not enforced, because ACLs are not enabled on the server")
	}
	if omitted.Deleted > 0 {
		notes = append(notes, fmt.Sprintf("tokens that were not restored, because they have been deleted in this cluster: %d", omitted.Deleted))
	}
	if omitted.Overflowed > 0 {
		notes = append(notes, fmt.Sprintf("tokens that were not restored, because this cluster lacks them and has deleted more tokens than it can record: %d", omitted.Overflowed))
	}
	if omitted.Forgotten > 0 {
		notes = append(notes, fmt.Sprintf("tokens that were not restored, because this cluster lacks them and the snapshot may be older than its records of deleted tokens: %d; a new cluster restores them", omitted.Forgotten))
	}
	if omitted.LockedOut {
		notes = append(notes, "no token can manage ACLs; on a server, run `holdfast consul acl bootstrap -reset -data-dir DIR`")
	}
	return notes, err
}
