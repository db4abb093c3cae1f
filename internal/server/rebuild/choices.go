package rebuild

import (
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/member"
)

// This file decides which histories cluster.restore.history may name, and describes them. A value
// may stay in the file for years, so it must select nothing once its restore is complete.

// superseded reports whether a later cluster has continued c, or the failover to c was given up.
func superseded(plan *backupplan.Plan, c *backupplan.Cluster) bool {
	ids := c.Deployments()
	return plan.Successor(c) != nil || plan.AbandonedBy(c) != nil || ids != nil && plan.Latest(ids[0]) != c
}

// chosen returns the history that cluster.restore.history selects, or nil. latest is the last
// cluster of the deployment, or nil if it has none.
func chosen(c config.Cluster, plan *backupplan.Plan, latest *backupplan.Cluster) *backupplan.History {
	for _, last := range plan.Clusters {
		if last != latest && superseded(plan, last) {
			continue
		}
		for _, h := range plan.Heads(last) {
			switch {
			case c.Restore.History != h.ID.String():
			case h == last.Newest() && (last == latest || latest == nil):
				return h
			case !mayBeLeftOver(plan, h) && (latest == nil || c.StartEmpty != latest.Newest().ID.String()):
				return h
			}
		}
	}
	return nil
}

// mayBeLeftOver reports whether a cluster at the destination may have been created while
// cluster.restore.history named h.
func mayBeLeftOver(plan *backupplan.Plan, h *backupplan.History) bool {
	source := plan.Cluster(h.Last().Cluster)
	return slices.ContainsFunc(plan.Clusters, func(c *backupplan.Cluster) bool {
		header := c.NewestHeader()
		if header.Host != "" {
			return header.Restored == h.ID.String()
		}
		// The header is unreadable, or was written by a release that does not record the value.
		return c != source && c.Newest().ID > h.ID && (header.Founder != c.ID || slices.Contains(plan.Related(source), c))
	})
}

// choices returns the hint for members that have found the backups of a cluster.
func choices(c config.Cluster, plan *backupplan.Plan, found *backupplan.Cluster) string {
	const withCode = "cluster.restore.code-file to a file with the backup recovery code"
	h, heads := found.Newest(), plan.Heads(found)
	text := fmt.Sprintf("history %s of cluster %016x ends at %s%s. To restore it, set cluster.restore.history to '%[1]s' and %[5]s",
		h.ID, found.ID, backupplan.Moment(h.Until()), h.Summary().By(), withCode)
	competing := len(heads) > 1 || found.Competing() != nil
	if competing {
		text = fmt.Sprintf("several clusters with this data ran at the same time, and the most recent history may not be production's. "+
			"To restore one, set cluster.restore.history to its ID and %s. The choices are %s", withCode, backuptypes.Describe(heads))
	}
	text += fmt.Sprintf(". To start without the data, set cluster.start-empty to '%s' instead. Make the same change on every member", h.ID)
	switch i := slices.IndexFunc(heads, func(h *backupplan.History) bool { return h.ID.String() == c.Restore.History }); {
	case i >= 0:
		text += fmt.Sprintf(". The current value may be left over from an earlier restore, and has no effect. "+
			"To restore that history again, stop one member and run `holdfast restore FROM --history %s` on its host", heads[i].ID)
	case c.Restore.History != "" || c.StartEmpty != "":
		text += ". The current value names another history, and has no effect"
	}
	return text + warning(plan, found, competing) + otherDeployments(plan, found)
}

// warning returns a sentence about a cluster that may still serve the data of found, or "".
func warning(plan *backupplan.Plan, found *backupplan.Cluster, competing bool) string {
	const consequence = "If it is, a restore here creates a second writable cluster; fail back to this site instead (docs/cluster/failover.md)"
	switch header := found.NewestHeader(); {
	case header.Replaced:
		return ". WARNING: that cluster has failed over to a standby, which may still be in use. " + consequence
	case competing:
		return ". WARNING: check on the named hosts whether one of these clusters is still in use. " + consequence
	case header.Restored != "" && header.Host == member.DescribeHost(): // this host was rebuilt before
	case header.Founder != 0 && header.Founder != found.ID || plan.Predecessor(found) != nil:
		return ". WARNING: that cluster is the successor of an earlier cluster after a failover or a restore, and may still be in use on other hosts. " + consequence
	}
	return ""
}

// otherDeployments returns a sentence about the backups that are unrelated to found, or "".
func otherDeployments(plan *backupplan.Plan, found *backupplan.Cluster) string {
	var others []*backupplan.History
	related := plan.Related(found)
	for _, c := range plan.Clusters {
		if c != found && !slices.Contains(related, c) && !superseded(plan, c) {
			others = append(others, plan.Heads(c)...)
		}
	}
	if others == nil {
		return ""
	}
	return ". The backups of other deployments can be restored in the same way, with their own recovery codes: " + backuptypes.Describe(others)
}
