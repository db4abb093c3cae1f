package lifecycle

import "fmt"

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
	w.administer("backup $W/%s", file)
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

// restore loses all hosts, and restores the newest state.
func (w *world) restore() {
	source := fmt.Sprintf("backups --cluster %s --code-file %s", w.history.ref, w.codeInForce())
	w.recoverFrom(source, w.released(), w.history, atLeast(w.backups.covered))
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
	w.loseAllHosts()
	h := w.newHost(released)
	r := w.perform(command{host: h, arguments: fmt.Sprintf("restore %s $(identity %s)", source, h)})
	w.serve(h, "")
	w.adopt(parent, s, h)
	w.reconnectAgents(r)
	w.followHints(h, r.text())
	w.must("on %s %s", h, scheduleArguments)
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
	w.ledger, w.backups = ledger{}, backups{}
	w.dropAgents()
	w.furnish()
}
