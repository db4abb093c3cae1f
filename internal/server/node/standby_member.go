package node

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// clusterView is the member's last known view of its cluster, stored in an encrypted file. The
// stored state cannot provide this view, because the state is incomplete until the log is replayed.
type clusterView struct {
	Members    []string `json:"members,omitempty"`    // client URLs, if there is more than one member
	Successor  string   `json:"successor,omitempty"`  // the cluster that has taken over
	Former     uint64   `json:"former,omitempty"`     // the cluster that it took over from
	Failover   string   `json:"failover,omitempty"`   // see RemoteCluster.Failover; empty once Settled
	Settled    bool     `json:"settled,omitempty"`    // it is no longer trying to make Former read-only
	HadStandby bool     `json:"hadStandby,omitempty"` // without a standby, there can be no successor
	ByServer   bool     `json:"byServer,omitempty"`   // Env.ServerCommand of the last start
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
		row, _, rerr := c.load(ctx, true)
		standbys, berr := c.core.Range(ctx, system, core.RangeRequest{Space: mvcc.SpaceCA, Serializable: true, Query: mvcc.Query{Span: backup.StandbySpan(), NoCount: true}})
		if errors.Join(err, serr, rerr, berr) != nil {
			return
		}
		now := clusterView{HadStandby: stored.HadStandby || len(standbys.KVs) > 0, ByServer: c.disk.env.ServerCommand}
		if n := len(row.Ancestors); n > 0 {
			now.Former = row.Ancestors[n-1]
			i := slices.IndexFunc(row.Formers, func(f RemoteCluster) bool { return f.Cluster == now.Former })
			if now.Settled = i < 0; i >= 0 {
				now.Failover = row.Formers[i].Failover
			}
		}
		for _, m := range members {
			if len(members) > 1 {
				now.Members = append(now.Members, m.ClientURLs...)
			}
		}
		if status.ReadOnly != nil {
			now.Successor = status.ReadOnly.Successor
		}
		if reflect.DeepEqual(now, stored) {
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

// MarkJoining records in an empty data directory that the member about to join is being created by
// `holdfast follow`. The host's standby has followed the cluster from, with or without --replace.
func MarkJoining(c *config.Config, env Env, from RemoteCluster, replace bool) error {
	data, err := datadir.Open(c, env.DataDir())
	if err != nil {
		return err
	}
	return errors.Join(data.Reserve(), data.StoreJSON(lineageName, newLineage(0, from, &replace)), data.Close())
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
