package backupplan

import (
	"cmp"
	"slices"

	"holdfast.dev/holdfast/internal/api/backuptypes"
)

// Latest returns the cluster with the newest history of a deployment, or nil if no backup names
// the deployment. It compares no times, because a cluster of a deployment numbers each new history
// after all histories at the destination. A later cluster without a readable header may belong to
// the deployment, and therefore counts.
func (p *Plan) Latest(deployment string) *Cluster {
	own := func(c *Cluster) bool { return slices.Contains(c.Deployments(), deployment) }
	if !slices.ContainsFunc(p.Clusters, own) {
		return nil
	}
	var latest *Cluster
	rank := func(c *Cluster) backuptypes.History {
		if by := p.AbandonedBy(c); by != nil && own(by) {
			return 0
		}
		return slices.MaxFunc(c.Histories, func(a, b *History) int { return cmp.Compare(a.ID, b.ID) }).ID >> 32
	}
	for _, c := range p.Clusters {
		if (own(c) || c.NewestHeader().Cluster == 0) && (latest == nil || rank(c) >= rank(latest)) {
			latest = c
		}
	}
	// A cluster may start a history after its failover, and an earlier release names no deployment.
	if next := p.Successor(latest); next != nil && (latest.NewestHeader().Replaced || next.Deployments() == nil) {
		return next
	}
	return latest
}

// Deployments returns the deployments that c's backups name, or nil if they name none.
func (c *Cluster) Deployments() []string {
	if f := c.lastFile(func(f *File) bool { return f.Header != nil && len(f.Header.Deployments) > 0 }); f != nil {
		return f.Header.Deployments
	}
	return nil
}
