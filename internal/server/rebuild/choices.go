package rebuild

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/member"
)

// This file decides which request in cluster.restore has an effect, and describes the choices. A
// request may stay in the file for years, so it must select nothing once its restore is complete.

// superseded reports whether another cluster is in use instead of c.
func superseded(l backupplan.Lineage, c *backupplan.Relative) bool {
	return c.ReplacedBy() != nil || c.Deployments != nil && l.Latest(c.Deployments[0]) != c
}

// requested returns the history that cluster.restore names, or nil. If the request may have been
// carried out before, it also returns the latest history that came from it. latest is the last
// cluster of the deployment, or nil if it has none.
func requested(r config.ClusterRestore, l backupplan.Lineage, latest *backupplan.Relative) (h, result *backupplan.History) {
	at, _ := r.Time() // the configuration is valid
	var source, last *backupplan.Relative
	for _, c := range l {
		for _, candidate := range c.Files.Histories {
			// The files of earlier releases have the same history ID in all clusters.
			better := source == nil || candidate.Base(backupplan.Target{Time: at}) != nil && c.AbandonedBy == nil &&
				(!superseded(l, c) || superseded(l, source) && source.Precedes(c))
			if candidate.ID.String() == r.History && better {
				source, h = c, candidate
			}
		}
	}
	if h == nil {
		return nil, nil
	}
	inUse := source == latest || latest == nil && !superseded(l, source)
	if inUse && h == source.Files.Newest() && at.IsZero() {
		return h, nil // the newest state is never left over
	}
	for _, c := range l {
		if mayComeFrom(c, source, h, r) {
			last = c
		}
	}
	if last == nil {
		return h, nil
	}
	return h, cmp.Or(latest, last.Successor, last).Files.Newest()
}

// mayComeFrom reports whether c may have been created while the file had the request r, which names
// the history h of source.
func mayComeFrom(c, source *backupplan.Relative, h *backupplan.History, r config.ClusterRestore) bool {
	if c.Header.Host != "" { // earlier releases do not record the time
		records := func(f *backupplan.File) bool {
			return f.Header != nil && f.Header.Restored == r.History && cmp.Or(f.Header.RestoredAt, r.Moment()) == r.Moment()
		}
		return slices.ContainsFunc(c.Files.Histories, func(own *backupplan.History) bool { return slices.ContainsFunc(own.Files, records) })
	}
	// The header is unreadable, or was written by a release that records no request.
	return c != source && c.Files.Newest().ID >= h.ID && (c.Header.Founder != c.ID || slices.Contains(source.Related, c))
}

// repeatHint returns the choice of repeating a request from which the history result came.
func repeatHint(result *backupplan.History) string {
	return fmt.Sprintf("\n  - the request in cluster.restore may be left over, and has no effect; to repeat it without the writes of history %s, add or replace this line:"+
		"\n      replaces: '%[1]s'", result.ID)
}

// choices returns the hint for members that have found the backups of a cluster. Scripts read the
// IDs from the first line that names cluster.restore.history.
func choices(c config.Cluster, l backupplan.Lineage, found *backupplan.Relative, result *backupplan.History) string {
	h, heads := found.Files.Newest(), l.Heads(found)
	text := fmt.Sprintf("history %s of cluster %016x ends at %s%s", h.ID, found.ID, backupplan.Moment(h.Until()), h.Summary().By())
	value := fmt.Sprintf("'%s'", h.ID)
	competing := len(heads) > 1 || found.Files.Competing() != nil
	if competing {
		text = "several clusters with this data ran at the same time, and the newest history may not be production's:"
		var ids []string
		for _, head := range heads {
			text += "\n    " + head.String()
			ids = append(ids, head.ID.String())
		}
		value = "its ID (" + strings.Join(ids, " or ") + ")"
	}
	text += warning(found, competing) + "\n  Make one of these changes on every member (docs/cluster/restore-listed.md#restore-the-newest-state):" +
		"\n  - to start without the data, set cluster.start-empty to '" + h.ID.String() + "'" +
		"\n  - to restore a history whose cluster no longer runs, set cluster.restore.history to " + value + " and cluster.restore.code-file to a file with the backup recovery code"
	switch {
	case result != nil:
		text += repeatHint(result)
	case c.Restore.History != "" || c.StartEmpty != "":
		text += "\n  The current value names no matching history, and has no effect"
	}
	return text + otherDeployments(l, found)
}

// warning returns a line about a cluster that may still serve the data of found, or "".
func warning(found *backupplan.Relative, competing bool) string {
	const consequence = "a restore creates a second writable cluster; fail back instead (docs/cluster/failover.md#fail-back)"
	switch header := found.Header; {
	case header.Replaced:
		return "\n  WARNING: that cluster has failed over to a standby, which may still be in use. If it is, " + consequence
	case competing:
		return "\n  WARNING: if one is still in use on these hosts, " + consequence
	case header.Restored != "" && header.Host == member.DescribeHost(): // this host was rebuilt before
	case header.Founder != 0 && header.Founder != found.ID || found.Predecessor != nil:
		return "\n  WARNING: that cluster is a successor, and may still be in use on other hosts. If it is, " + consequence
	}
	return ""
}

// otherDeployments returns a line for each history that is unrelated to found.
func otherDeployments(l backupplan.Lineage, found *backupplan.Relative) (text string) {
	for _, c := range l {
		if c != found && !slices.Contains(found.Related, c) && !superseded(l, c) {
			for _, h := range l.Heads(c) {
				text += "\n  - another deployment can be restored in the same way, with its own recovery code: " + h.String()
			}
		}
	}
	return text
}
