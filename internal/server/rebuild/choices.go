package rebuild

import (
	"fmt"
	"slices"
	"strings"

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

// choices returns the hint for members that have found the backups of a cluster. Scripts read the
// IDs from the first line that names cluster.restore.history.
func choices(c config.Cluster, plan *backupplan.Plan, found *backupplan.Cluster) string {
	h, heads := found.Newest(), plan.Heads(found)
	text := fmt.Sprintf("history %s of cluster %016x ends at %s%s", h.ID, found.ID, backupplan.Moment(h.Until()), h.Summary().By())
	value := fmt.Sprintf("'%s'", h.ID)
	competing := len(heads) > 1 || found.Competing() != nil
	if competing {
		text = "several clusters with this data ran at the same time, and the newest history may not be production's:"
		var ids []string
		for _, head := range heads {
			text += "\n    " + head.String()
			ids = append(ids, head.ID.String())
		}
		value = "its ID (" + strings.Join(ids, " or ") + ")"
	}
	text += warning(plan, found, competing) + "\n  Make one of these changes on every member (docs/cluster/restore-listed.md#restore-the-newest-state):" +
		"\n  - to start without the data, set cluster.start-empty to '" + h.ID.String() + "'" +
		"\n  - to restore a history whose cluster no longer runs, set cluster.restore.history to " + value + " and cluster.restore.code-file to a file with the backup recovery code"
	switch i := slices.IndexFunc(heads, func(h *backupplan.History) bool { return h.ID.String() == c.Restore.History }); {
	case i >= 0:
		text += fmt.Sprintf("\n  - the current value may be left over, and has no effect; to restore that history again, stop one member and run `holdfast restore FROM --history %s` there", heads[i].ID)
	case c.Restore.History != "" || c.StartEmpty != "":
		text += "\n  The current value names another history, and has no effect"
	}
	return text + otherDeployments(plan, found)
}

// warning returns a line about a cluster that may still serve the data of found, or "".
func warning(plan *backupplan.Plan, found *backupplan.Cluster, competing bool) string {
	const consequence = "a restore creates a second writable cluster; fail back instead (docs/cluster/failover.md#fail-back)"
	switch header := found.NewestHeader(); {
	case header.Replaced:
		return "\n  WARNING: that cluster has failed over to a standby, which may still be in use. If it is, " + consequence
	case competing:
		return "\n  WARNING: if one is still in use on these hosts, " + consequence
	case header.Restored != "" && header.Host == member.DescribeHost(): // this host was rebuilt before
	case header.Founder != 0 && header.Founder != found.ID || plan.Predecessor(found) != nil:
		return "\n  WARNING: that cluster is a successor, and may still be in use on other hosts. If it is, " + consequence
	}
	return ""
}

// otherDeployments returns a line for each history that is unrelated to found.
func otherDeployments(plan *backupplan.Plan, found *backupplan.Cluster) (text string) {
	related := plan.Related(found)
	for _, c := range plan.Clusters {
		if c != found && !slices.Contains(related, c) && !superseded(plan, c) {
			for _, h := range plan.Heads(c) {
				text += "\n  - another deployment can be restored in the same way, with its own recovery code: " + h.String()
			}
		}
	}
	return text
}
