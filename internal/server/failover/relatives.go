package failover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/membership"
)

// Fencing ends once a cluster is read-only, forgotten or forced. Any of these clusters can accept
// writes again, for example after its disks were reverted or its site was rebuilt. A cluster
// therefore keeps watching the addresses of its relatives, and reports a writable cluster that it
// finds there. It never fences such a cluster.

const (
	relativePause = 10 * time.Second
	maxRelatives  = 8
	maxEndpoints  = 16
)

// relative is the site of a cluster on the other side of a failover.
type relative struct {
	Cluster   uint64   `json:"cluster"` // the cluster that was there when the watch began
	Endpoints []string `json:"endpoints"`
	// Writable names the cluster that accepted writes there at the last check, as successorName does.
	Writable string `json:"writable,omitempty"`
}

// watch adds the site of f to the relatives.
func (r *successionRow) watch(f *RemoteCluster) {
	endpoints := f.Addresses()
	if f.Cluster == 0 || f.Cluster == r.Cluster || len(endpoints) == 0 {
		return
	}
	next := relative{Cluster: f.Cluster, Endpoints: endpoints}
	if i := slices.IndexFunc(r.Relatives, func(x relative) bool { return x.Cluster == f.Cluster }); i >= 0 {
		next.Endpoints = (&RemoteCluster{Endpoints: endpoints, Members: r.Relatives[i].Endpoints}).Addresses()
		next.Writable, r.Relatives = r.Relatives[i].Writable, slices.Delete(r.Relatives, i, i+1)
	}
	next.Endpoints = next.Endpoints[:min(len(next.Endpoints), maxEndpoints)]
	r.Relatives = append(r.Relatives[max(0, len(r.Relatives)+1-maxRelatives):], next)
}

// WatchRelative implements adminapi.Options.WatchRelative.
func (c Succession) WatchRelative(ctx context.Context, who policy.Principal, name string) error {
	if _, err := c.Core.ReadOnly(ctx, who, 0); err != nil { // checks the permission
		return err
	}
	f := ParseSuccessor(name)
	if _, err := config.ParseURLs(strings.Join(f.Endpoints, ",")); err != nil || f.Cluster == 0 || len(name) > maxEndpoints<<8 {
		return fault.New(fault.Invalid, "the request does not name another cluster")
	}
	if err := c.Core.RecordControl(who, "watch related cluster", fmt.Sprintf("%q", name)); err != nil {
		return err
	}
	return c.update(ctx, func(r *successionRow) { r.watch(f) })
}

// WatchRelatives loops until the member stops. On the leader, the loop looks for writable relatives.
func (c Succession) WatchRelatives() {
	for c.Life.AwaitReady() && wait.For(c.Life.Ctx, relativePause) {
		ctx, cancel := context.WithTimeout(c.Life.Ctx, time.Minute)
		if err := c.checkRelatives(ctx); err != nil {
			c.Log.Debug("failed to check the related clusters; retrying", "error", err) // the status reports the cause
		}
		cancel()
	}
}

func (c Succession) checkRelatives(ctx context.Context) error {
	row, _, err := c.load(ctx, true)
	if err != nil || len(row.Relatives) == 0 || !c.IsLeader() {
		return err
	}
	var ids []uint64
	for _, r := range row.Relatives {
		ids = append(ids, r.Cluster)
	}
	found, _ := membership.Survey(ids, func(id uint64) (string, error) {
		return c.findWritable(ctx, &row, row.Relatives[slices.Index(ids, id)]), nil
	})
	if !slices.ContainsFunc(row.Relatives, func(r relative) bool { return r.Writable != found[r.Cluster] }) {
		return nil
	}
	return c.update(ctx, func(row *successionRow) {
		for i, r := range row.Relatives {
			row.Relatives[i].Writable = found[r.Cluster]
		}
	})
}

// findWritable returns the name of a cluster at r that accepts writes while this cluster does, or "".
// It asks that cluster to watch this one, so that both report it.
func (c Succession) findWritable(ctx context.Context, row *successionRow, r relative) string {
	if c.Core.FailedOver() {
		return ""
	}
	own, at := admintypes.HexID(c.ClusterID()), c.withCredentials(RemoteCluster{Endpoints: r.Endpoints})
	s, address, _ := at.Locate(ctx, c.Env, func(s *admintypes.Status) bool {
		return s.Cluster != own && s.ReadOnly == nil && s.DrillOf == "" && s.Leader != ""
	})
	if s == nil {
		return ""
	}
	name := address + " (cluster " + s.Cluster + ")"
	if id := ParseSuccessor(name).Cluster; id == 0 || row.find(id) >= 0 { // fence reports it
		return ""
	}
	if state, err := c.Core.ReadOnly(ctx, member.Self, 0); err != nil || state != nil { // read second, since a failover changes this cluster first
		return ""
	}
	if !slices.Contains(factsOf(s).Writable, own) {
		_, err := api.WatchRelative.Call(ctx, at.At(address).Client(c.Env), admintypes.Relative{Name: ownName(c.Config, c.ClusterID())})
		if err != nil && !errors.Is(err, admintypes.ErrNoRoute) {
			c.Log.Warn("failed to inform a related cluster that this cluster accepts writes too", "cluster", s.Cluster, "error", err)
		}
	}
	return name
}

// assessRelatives adds the relatives that accept writes to s.
func (r *successionRow) assessRelatives(s *admintypes.Status) {
	var names []string
	for _, x := range r.Relatives {
		if x.Writable != "" && s.ReadOnly == nil && !slices.Contains(names, x.Writable) {
			names = append(names, x.Writable)
			s.Failover.Writable = append(s.Failover.Writable, admintypes.HexID(ParseSuccessor(x.Writable).Cluster))
		}
	}
	if names != nil {
		s.Report(problem.CopyRunning, "this cluster and the related cluster at "+strings.Join(names, " and ")+" both accept writes, which are not replicated between them",
			"choose one cluster, and point all clients at it. Stop the other cluster, or run `holdfast read-only on` against it")
	}
}
