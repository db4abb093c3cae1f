package lifecycle

import (
	"fmt"
	"regexp"
	"slices"

	"holdfast.dev/holdfast/internal/api/problem"
)

// keepDays is the retention of the schedule. It differs from the default, so that a reset shows.
const keepDays = 90

// manualBackup is a file that `holdfast backup create` wrote.
type manualBackup struct {
	source  string // the file and its code, as arguments
	step    int
	history *history
	at      bound
}

// backup writes a full backup beside the files of the schedule, and restores it on trial, also as a
// drill.
func (w *world) backup() {
	before := w.acknowledged()
	file := w.newFile("backups/manual") + ".backup"
	w.administer("backup create $W/%s", file)
	source := fmt.Sprintf("%s --code-file %s", file, w.codeInForce())
	w.must("on desk backup verify -o json %s >said", source)
	verified := w.saidRevision()
	w.unrecorded(func() {
		w.tryRestore(source, func(bound) {
			w.expect(w.trial, w.history, atLeast(before))
			w.expect(w.trial, w.history, exactly(verified))
		})
		if !w.trial.released {
			w.tryRestore(source+" --drill", func(bound) {
				w.expect(w.trial, w.history, exactly(verified))
				w.eventually("on trial status --check")
				w.refused("the drill has its own CA", "on trial status --endpoints $(url %s) --cacert $(context %[1]s ca-file)", w.admin())
			})
		}
	})
	w.backups.manual = &manualBackup{source, w.step, w.history, verified}
}

var scheduleArguments = fmt.Sprintf("backup schedule $W/backups --log-every 1s --keep %dd", keepDays)

// schedule sets the schedule, or repeats the command without the settings, which have to stay.
func (w *world) schedule() {
	if w.backups.scheduled && !w.released() {
		w.administer("backup schedule $W/backups")
		return
	}
	w.administer("%s", scheduleArguments)
	w.backups.scheduled = true
}

// restore loses all hosts, and restores the newest state. The new cluster deletes a user before its
// first backup, and another restore of the previous cluster must not bring that user back.
func (w *world) restore() {
	previous := w.history
	source := fmt.Sprintf("backups --cluster %s --code-file %s", previous.ref, w.codeInForce())
	if w.released() {
		w.recoverFrom(source, true, previous, atLeast(w.backups.covered))
		return
	}
	const users = "on %s ctl --endpoints $(url %[1]s) user %s"
	user := fmt.Sprint("leaver-", w.step)
	w.must(users, w.admin(), "add --no-password "+user)
	keys := w.copyHostKeys()
	w.awaitCovered(w.now())
	r := w.restoreOnNewHost(source, false, previous, atLeast(w.backups.covered))
	w.endPreviousHosts(keys)
	w.must(users, w.admin(), "delete "+user)
	w.resumeBackups(r)
	w.awaitCovered(w.now())
	w.tryRestore(fmt.Sprintf("backups --cluster %s %s", previous.ref, w.codeFlags()), func(bound) {
		w.eventually("on trial status")
		w.must(users, w.trial, "list")
		w.refused("the successor has deleted the user", users, w.trial, "get "+user)
	})
}

// copyHostKeys returns directories with the admin keys of those members' hosts that have one.
func (w *world) copyHostKeys() (dirs []string) {
	for _, h := range w.members {
		if dir := w.newFile("previous-" + h.name); w.may("copy_admin %s %s", h, dir).ok() {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

var previousSerial = regexp.MustCompile(`(\w+) \((?:member|standby) `)

// endPreviousHosts renews the keys of the previous hosts, and follows the status until it no longer
// names such a host. Then neither the keys nor their renewals may have access.
func (w *world) endPreviousHosts(keys []string) {
	h := w.admin()
	for _, dir := range keys {
		if renewed := dir + "-renewed"; w.may("renew_at %s %s %s", h, dir, renewed).ok() {
			keys = append(keys, renewed)
		}
	}
	for revoked := map[string]bool{}; ; {
		advice := w.status(h).Advice
		i := slices.IndexFunc(advice, func(n statusNeed) bool { return n.Reason == problem.PreviousHostAccess.Reason })
		if i < 0 {
			break
		}
		serial := previousSerial.FindStringSubmatch(advice[i].What)[1]
		if revoked[serial] {
			failf("the status still names the revoked certificate %s", serial)
		}
		revoked[serial] = true
		ref := w.bind("serial", serial, statusLine(h)+` | grep -oE '\w+ \((member|standby) ' | head -1 | cut -d' ' -f1`)
		w.must("on %s cert revoke admin %s", h, ref)
	}
	for _, dir := range keys {
		const reason = "the status names no previous host"
		w.refused(reason, "on desk credential list --endpoints $(url %s) $(credentials %s)", h, dir)
		w.refused(reason, "renew_at %s %s %[2]s-late", h, dir)
	}
}

// restoreAt loses all hosts, and restores the end of an earlier step by its revision or its time.
func (w *world) restoreAt() {
	moments := w.backups.moments
	to := moments[w.random.IntN(len(moments))*w.random.IntN(2)] // often the oldest, to go back far
	source := w.allCodes() + " --at "
	if w.random.IntN(2) == 0 {
		w.recoverFrom(source+to.written.ref, false, w.history, exactly(to.written))
	} else {
		parent := w.history
		w.recoverFrom(source+to.time.ref, false, parent, atLeast(to.written))
		if key := parent.sentAfter(to.time.Time, w.read(w.admin())); key != "" {
			w.record("must holds %s %d 0 $((%s + 2))", w.admin(), parent.number, to.written.ref)
			failf("%s was written after the restored time", key)
		}
	}
	w.ledger.rollBack(to.step - 1)
	w.losePrograms(to.step)
}

// restoreFile loses all hosts, and restores the newest manual backup.
func (w *world) restoreFile() {
	m := w.backups.manual
	w.recoverFrom(m.source, w.released(), m.history, exactly(m.at))
	w.ledger.cutOff(m.step)
}

// recoverFrom loses all hosts, restores a prefix of parent on a new host, and schedules its backups.
func (w *world) recoverFrom(source string, released bool, parent *history, s span) {
	w.resumeBackups(w.restoreOnNewHost(source, released, parent, s))
}

func (w *world) restoreOnNewHost(source string, released bool, parent *history, s span) result {
	w.loseAllHosts()
	h := w.newHost(released)
	r := w.perform(command{host: h, arguments: fmt.Sprintf("restore %s $(identity %s)", source, h)})
	w.serve(h, "")
	w.adopt(parent, s, h)
	return r
}

// resumeBackups follows the report of a restore, and schedules the new cluster's backups.
func (w *world) resumeBackups(report result) {
	w.reconnectAgents(report)
	w.followHints(w.admin(), report.text())
	w.must("on %s %s", w.admin(), scheduleArguments)
	w.backups.scheduled = true
}

// importSnapshot moves the keys into a new cluster through a snapshot in etcd's format.
func (w *world) importSnapshot() {
	before, file := w.acknowledged(), w.newFile("snapshot")
	w.must("on %s ctl --endpoints $(url %[1]s) snapshot save %s", w.admin(), file)
	w.loseAllHosts()
	h := w.newHost(w.released())
	r := w.perform(command{host: h, arguments: fmt.Sprintf("import etcd %s --as server $(identity %s)", file, h)})
	w.serve(h, "")
	w.adopt(w.history, atLeast(before), h)
	w.followHints(h, r.text())
	w.ledger, w.backups, w.datacenter = ledger{}, backups{}, ""
	w.dropAgents()
	w.furnish()
}
