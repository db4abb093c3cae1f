package node

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// StoppedMember holds the information that `holdfast follow` needs about a member's data directory.
type StoppedMember struct {
	clusterView
	Cluster    uint64
	WasStandby bool // `holdfast follow` created the member
}

// clusterView is the member's last known view of its cluster, stored in an encrypted file. The
// stored state cannot provide this view, because the state is incomplete until the log is replayed.
type clusterView struct {
	Members   []string `json:"members,omitempty"`   // client URLs, if there is more than one member
	Successor string   `json:"successor,omitempty"` // the cluster that has taken over
}

const clusterViewName = "standing"

// keepClusterView keeps the stored clusterView up to date until the member stops.
func (c succession) keepClusterView(life *lifetime) {
	if !life.awaitReady() {
		return
	}
	var stored clusterView
	if _, err := c.disk.data.LoadJSON(clusterViewName, &stored); err != nil {
		life.log.Warn("failed to read the cluster information stored for `holdfast follow`", "error", err)
	}
	keep := func(ctx context.Context) {
		members, err := c.core.Membership.Members(ctx, system, false)
		status, serr := c.core.Status(ctx, system)
		if err != nil || serr != nil {
			return
		}
		var now clusterView
		for _, m := range members {
			if len(members) > 1 {
				now.Members = append(now.Members, m.ClientURLs...)
			}
		}
		if status.ReadOnly != nil {
			now.Successor = status.ReadOnly.Successor
		}
		if now.Successor == stored.Successor && slices.Equal(now.Members, stored.Members) {
			return
		}
		if err := c.disk.data.StoreJSON(clusterViewName, now); err != nil {
			life.log.Warn("failed to store the cluster information for `holdfast follow`", "error", err)
		}
		stored = now
	}
	life.every(slowPeriod, keep)
	if life.isStopping() {
		keep(context.WithoutCancel(life.ctx))
	}
}

// InspectMember reads the data directory of a stopped member.
func InspectMember(c *config.Config, env Env) (m *StoppedMember, err error) {
	data, err := datadir.OpenExisting(c, env.DataDir())
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, data.Close()) }()
	d := newFilledMember(c, env, data).disk
	if _, err := data.LoadJSON(memberInfoName, &d.info); err != nil {
		return nil, err
	}
	m = &StoppedMember{Cluster: d.info.Cluster}
	if _, err := data.LoadJSON(clusterViewName, &m.clusterView); err != nil {
		return nil, err
	}
	m.WasStandby, err = d.wasStandby()
	return m, err
}

// wasStandby reports whether `holdfast follow` created the member. Earlier releases recorded the
// member's origin only in the first audit event. If that event has been deleted, wasStandby returns
// true so that the member still starts as in earlier releases.
func (d *disk) wasStandby() (bool, error) {
	if exists, err := d.data.LoadJSON(lineageName, new(lineage)); err != nil || exists || !d.data.HasAuditRecord() {
		return exists, err
	}
	var first audit.Event
	_, err := audit.Read(d.env.FS, d.data.Ring(), d.data.AuditDir(), func(e audit.Event) error {
		first = e
		return io.EOF
	})
	if !errors.Is(err, io.EOF) {
		return false, err
	}
	return first.Action == actionTakeOver || first.Seq > 1, nil
}

// MarkJoining records in an empty data directory that the member about to join is being created by
// `holdfast follow`. The host's standby has followed the cluster from.
func MarkJoining(c *config.Config, env Env, from RemoteCluster) error {
	data, err := datadir.Open(c, env.DataDir())
	if err != nil {
		return err
	}
	return errors.Join(data.Reserve(), data.StoreJSON(lineageName, newLineage(0, from)), data.Close())
}

// left returns the ID of this host's previous cluster, whose client context is obsolete.
func (d *disk) left() uint64 {
	var l lineage
	if _, err := d.data.LoadJSON(lineageName, &l); err != nil {
		d.env.Log.Warn("failed to read the ID of this host's previous cluster", "error", err)
	}
	return cmp.Or(d.info.Left, l.Left)
}

// CheckWritable waits until the member is serving and then commits a test write. Alarms and
// read-only mode reject the test write like any client write. The condition of the test write is
// always false, so the write changes neither a key nor the revision.
func (n *Node) CheckWritable(ctx context.Context) error {
	l := n.config.Listen
	discovers := len(l.Consul) > 0 || l.DNS != "" || l.Gossip != ""
	poll := time.NewTicker(clockPeriod / 10)
	defer poll.Stop()
	for ready := n.Ready(); ready != nil || discovers && n.discoveryServer.Load() == nil; {
		select {
		case <-ready:
			ready = nil
		case <-poll.C:
		case <-n.Ending():
			return Advise(context.Cause(n.life.ctx))
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	key := []byte("holdfast")
	_, err := n.core.Txn(ctx, system, &state.Txn{
		Space:   mvcc.SpaceEtcd,
		Compare: []state.Compare{{Span: storage.KeySpan(key), Target: state.CompareVersion, Result: state.CompareLess}},
		Success: []state.Op{{Put: &state.Put{Space: mvcc.SpaceEtcd, Key: key}}},
	}, false)
	return err
}
