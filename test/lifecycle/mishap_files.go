package lifecycle

import (
	"fmt"
	"strings"
	"time"
)

// newIncremental waits for three more incremental backups, and returns the middle one. It contains
// only the writer's keys.
func (w *world) newIncremental() (file string, before, after bound) {
	before = w.backups.covered
	for range 3 {
		w.awaitWrites(1)
		after = w.acknowledged()
		w.awaitCovered(w.now())
	}
	line := fmt.Sprintf("incrementals %s | sed -n 2p", w.history.ref)
	return w.bind("file", strings.TrimSpace(w.ask("%s", line).stdout), line), before, after
}

// checkDamaged tests a chain with a bad file between two revisions: the commands refuse or deliver
// everything, and the earlier revision can still be restored.
func (w *world) checkDamaged(before, after bound) {
	source := w.allCodes()
	for _, line := range []string{"on desk backup verify -o json " + source, "on trial restore " + source + " $(identity trial)"} {
		w.must("wipe trial")
		r := w.may("%s >said", line)
		w.record("[ $? != 0 ] || must test $(said_revision) -ge %s", after.ref)
		if r.ok() {
			if reached := w.claimedRevision(); reached < after.revision {
				failf("`%s` succeeds with revision %d, although the files reach %d", line, reached, after.revision)
			}
		}
	}
	w.tryRestore(source+" --at "+before.ref, func(bound) { w.expect(w.trial, w.history, exactly(before)) })
}

// fileMissing deletes an incremental backup, and waits until the schedule has noticed.
func (w *world) fileMissing() {
	file, before, after := w.newIncremental()
	w.must("rm %s", file)
	removed := w.now()
	w.unrecorded(func() {
		w.checkDamaged(before, after)
		w.restoreIfAccepted(fmt.Sprintf("on %s backup status --check", w.admin()), after)
		source := w.allCodes() + " --stop-at-gap"
		w.tryRestore(source, func(restored bound) {
			w.expect(w.trial, w.history, atLeast(before))
			w.expect(w.trial, w.history, exactly(restored))
		})
	})
	filter := fmt.Sprintf(`.progress.checked > "%s"`, removed.ref)
	awaitJSON(&w.shell, w.backupStatusLine(), filter, func(s backupStatus) bool { return s.Progress.Checked.After(removed.Time) })
}

// fileCorrupt overwrites bytes of an incremental backup, and later puts the good file back.
func (w *world) fileCorrupt() {
	file, before, after := w.newIncremental()
	w.must("cp -p %s intact", file)
	w.must("corrupt %s", file)
	w.unrecorded(func() {
		w.checkDamaged(before, after)
		w.restoreIfAccepted("on desk backup verify "+w.allCodes(), after)
	})
	w.must("cp -p intact %s", file)
}

// restoreIfAccepted restores the newest state if a command claims that this is possible.
func (w *world) restoreIfAccepted(claim string, least bound) {
	if w.ask("%s", claim).ok() {
		w.record("%s || { echo 'The claim was not made this time.'; exit; }", claim)
		w.tryRestore(w.allCodes(), func(bound) { w.expect(w.trial, w.history, atLeast(least)) })
	}
}

// copyPutBack replaces the data directory of the only member by an older copy, as
// docs/cluster/troubleshooting.md allows. The member then writes other entries under the same indexes.
func (w *world) copyPutBack() {
	h := w.admin()
	kept := w.acknowledged()
	w.stop(h)
	w.must("cp -a %s/data %[1]s/copy", h)
	w.serve(h, "")
	w.awaitWrites(3)
	since := w.now()
	for _, standby := range w.standbys {
		w.awaitStandby(standby, since)
	}
	if w.backups.scheduled {
		w.awaitCovered(since)
	}
	w.stop(w.standbys...)
	w.crash(h)
	w.pauseWrites()
	lost, end := w.history, w.acknowledged()
	w.must("rm -r %s/data", h)
	w.must("mv %s/copy %[1]s/data", h)

	// The member overtakes the lost history before it sees the destination or a standby again. The
	// link changes atomically: if the destination were ever missing, the member would begin an empty
	// one, and take the files that appear afterward for those of a clone.
	w.must("touch blocked")
	w.must("ln -sfn blocked backups")
	w.serve(h, "")
	w.adopt(lost, atLeast(kept), h)
	w.await(fmt.Sprintf("eval '(($(newest %d) >= %s + 10))'", w.history.number, end.ref), func() error {
		if _, revision := w.history.ackedBefore(time.Now()); revision < end.revision+10 {
			return fmt.Errorf("the member accepts no writes: %v", w.writer.lastFailure())
		}
		return nil
	})
	w.must("ln -sfn disk/backups backups")
	w.acceptLostWrites(h)
	for _, standby := range w.standbys {
		w.start(standby, standby.arguments)
		w.diverges(standby)
		w.reseed(standby, "the standby has writes that the cluster lost")
	}
}
