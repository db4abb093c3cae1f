package lifecycle

import (
	"fmt"
	"strings"
	"syscall"

	"holdfast.dev/holdfast/internal/api/problem"
)

// cloneOf stops a member, and returns a new host with a copy of its disk and the arguments that
// start the copy.
func (w *world) cloneOf(h *host) (*host, string) {
	clone := w.newHost(false)
	w.stop(h)
	w.must("copy_disk %s %s", h, clone)
	return clone, fmt.Sprintf("server $(flags %s) --name %s", clone, h)
}

// awaitCopyReported waits until a member's status reports a running copy, or no longer does.
func (w *world) awaitCopyReported(h *host, reported bool) {
	w.awaitProblem(h, problem.CopyRunning.Reason, reported)
}

// hostCloned starts a copy of a listed member at another address. If the member has peers, the copy
// starts first, as during a restart of the member.
func (w *world) hostCloned() {
	w.list()
	h := w.members[len(w.members)-1]
	w.pauseWrites()
	clone, arguments := w.cloneOf(h)
	if len(w.members) > 1 {
		w.start(clone, arguments)
		w.eventually("logged %s 'does not lead to its process'", clone)
		w.serve(h, "")
	} else {
		w.serve(h, "")
		w.start(clone, arguments)
	}
	w.resumeWrites()
	w.awaitExit(clone)
	w.must("logged %s 'already running as this member'", clone)
	if len(w.members) > 1 {
		w.eventually("eval 'on %s status | grep -q \"copy of the data directory of %s\"'", w.admin(), h)
	}
	w.awaitCopyReported(w.admin(), false)
}

// clusterCloned forces a cluster from a copy, which keeps the backup schedule. The members are paused
// while the copy starts, so that it cannot reach them, as in another network.
func (w *world) clusterCloned() {
	kept := w.settleWrites()
	h := w.members[len(w.members)-1]
	clone, arguments := w.cloneOf(h)
	w.must("rm -f %s/list.yaml", clone)
	w.serve(h, "")
	w.awaitCovered(w.now())
	w.signalMembers("STOP", syscall.SIGSTOP)
	w.start(clone, arguments+" --force-new-cluster")
	w.eventually("logged %s 'full backup completed|ready to serve'", clone)
	w.signalMembers("CONT", syscall.SIGCONT)
	w.resumeWrites()
	w.noteCopy(clone, kept)
	w.checkBeside(clone)
	w.refused("the histories compete", "on desk backup verify %s", w.allCodes())
	w.restoreOwnHistory()
	w.stop(clone)
	w.supersede()
	w.backups.moments = nil // these now need --history
}

// noteCopy adds the history of a forced copy to the model, because a later check may restore its
// backups. The copy skips revisions, so its data is no prefix of the cluster's history at its revision.
func (w *world) noteCopy(clone *host, kept bound) {
	copied := w.history.branch(w.expect(clone, w.history, atLeast(kept)))
	copied.number = len(w.histories) + 1
	copied.cluster, copied.ref = w.history.cluster, w.history.ref
	w.record("branch %s %d", clone, copied.number)
	w.histories = append(w.histories, copied)
}

func (w *world) signalMembers(name string, signal syscall.Signal) {
	for _, h := range w.members {
		w.record("signal %s %s", name, h)
		h.Signal(signal)
	}
}

// checkBeside requires that the cluster and another writable cluster report each other, and that the
// backups continue.
func (w *world) checkBeside(other *host) {
	w.awaitCopyReported(w.admin(), true)
	w.awaitCopyReported(other, true)
	w.refused("another cluster accepts writes", "on %s status --check", w.admin())
	w.awaitWrites(1)
}

// currentHistory returns a shell expression for the history of the cluster's backups.
func (w *world) currentHistory() string {
	w.awaitCovered(w.now())
	line := w.backupStatusLine() + ` | grep -oE '"base": ?"[^"]*' | cut -d- -f4`
	return w.bind("history", strings.TrimSpace(w.ask("%s", line).stdout), line)
}

func (w *world) restoreOwnHistory() {
	written := w.acknowledged()
	w.tryRestore(w.allCodes()+" --history "+w.currentHistory(), func(bound) { w.expect(w.trial, w.history, atLeast(written)) })
}

// supersede follows the hint that ends a competition.
func (w *world) supersede() {
	w.eventually("on %s backup schedule --supersede", w.admin())
	w.awaitCopyReported(w.admin(), false)
	w.eventually("on desk backup verify %s", w.allCodes())
}

// siteRebuilt restores the backups on an empty listed host, although the cluster is still running.
func (w *world) siteRebuilt() {
	h, written := w.newHost(false), w.acknowledged()
	history := w.currentHistory()
	w.must("on desk init --hosts 127.0.0.1 --backup-to $W/backups --out %s/files", h)
	w.must("write_site %s", h)
	w.start(h, fmt.Sprintf("server $(flags %s)", h))
	w.eventually("logged %s 'restore.history'", h)
	w.must("write_site %s %s %s", h, history, w.codeInForce())
	w.expect(h, w.history, atLeast(written))
	w.eventually("on %s backup schedule $W/backups", h) // they do not resume beside a cluster that writes
	w.checkBeside(h)
	line := statusLine(h) + " | jq -r .cluster"
	rebuilt := w.bind("cluster", w.status(h).Cluster, line)
	w.stop(h)
	w.must("on desk backup prune backups --cluster %s --yes --force", rebuilt)
	w.supersede()
}

// destinationMisbehaves makes the destination fail, or appear empty as if it were not mounted. The
// cluster must not take the files that return for those of a copy.
func (w *world) destinationMisbehaves() {
	w.must("mv disk/backups disk/away")
	if w.random.IntN(2) == 0 {
		w.must("touch disk/backups")
	} else {
		w.must("mkdir -p disk/backups")
	}
	w.awaitWrites(3)
	w.eventually("eval '! on %s backup status --check'", w.admin())
	w.eventually("eval 'rm -rf disk/backups && mv -T disk/away disk/backups'")
	w.awaitWrites(1)
	w.awaitCovered(w.now())
	w.must("on %s backup schedule $W/backups", w.admin()) // acknowledges the missing files
	w.backups.moments = nil
}
