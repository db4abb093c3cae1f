package failover

import (
	"context"
	"errors"
	"reflect"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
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

// KeepClusterView keeps the stored clusterView up to date until the member stops.
func (c Succession) KeepClusterView() {
	if !c.Life.AwaitReady() {
		return
	}
	var stored clusterView
	if _, err := c.Data.LoadJSON(layout.ClusterView, &stored); err != nil {
		c.Log.Warn("failed to read the cluster information stored for `holdfast standby run`", "error", err)
	}
	keep := func(ctx context.Context) {
		members, err := c.Members(ctx)
		status, serr := c.Core.Status(ctx, member.Self)
		row, _, rerr := c.load(ctx, true)
		standbys, berr := c.rows().Range(ctx, mvcc.Query{Span: caspace.Prefix(caspace.StandbyRows), NoCount: true}, true)
		if errors.Join(err, serr, rerr, berr) != nil {
			return
		}
		now := clusterView{HadStandby: stored.HadStandby || len(standbys.KVs) > 0, ByServer: c.Env.ServerCommand}
		if n := len(row.Ancestors); n > 0 {
			now.Former = row.Ancestors[n-1]
			i := row.find(now.Former)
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
		if err := c.Data.StoreJSON(layout.ClusterView, now); err != nil {
			c.Log.Warn("failed to store the cluster information for `holdfast standby run`", "error", err)
		}
		stored = now
	}
	c.Life.Every(member.SlowPeriod, keep)
	if c.Life.IsStopping() {
		keep(context.WithoutCancel(c.Life.Ctx))
	}
}

// MarkJoining records in an empty data directory that the member about to join is being created by
// `holdfast standby run`. The host's standby has followed the cluster from, with or without --replace.
func MarkJoining(c *config.Config, env member.Env, from RemoteCluster, replace bool) error {
	data, err := datadir.Open(c, env.DataDir())
	if err != nil {
		return err
	}
	return errors.Join(data.Reserve(), data.StoreJSON(layout.Lineage, newLineage(0, from, &replace)), data.Close())
}

func newLineage(former uint64, from RemoteCluster, replace *bool) member.Lineage {
	l := member.Lineage{Former: former, Left: from.Left, Endpoints: from.Addresses(), KeyFile: from.KeyFile, CertFile: from.CertFile, Replace: replace}
	if c, err := from.credential(); err == nil { // a failover must succeed without the files
		l.Credential = c
	}
	return l
}
