package lifecycle

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/security/seal"
)

// backups is what the model knows about backups.
type backups struct {
	code      string // file of the recovery code that was in force at the last check
	scheduled bool
	full      time.Time // of the newest full backup at the last check
	covered   bound     // the schedule has reported that it covers this revision
	moments   []moment  // of the current history that the schedule covers
	manual    *manualBackup
}

// moment is the end of a step.
type moment struct {
	step    int
	written bound
	time    instant
}

// backupStatus is the output of `holdfast backup status`.
type backupStatus struct {
	Recovery struct{ Code, Signer string }
	Schedule struct{ Log, Keep int }
	Progress struct {
		State, Covered, Checked time.Time
	}
}

// backupList is the output of `holdfast backup list`.
type backupList struct {
	Clusters []struct {
		ID        string
		Histories []struct {
			ID     string
			Ranges []struct {
				Until       time.Time
				Code        string
				FullBackups []struct{ Revision int64 }
			}
		}
	}
}

func (w *world) backupStatusLine() string {
	return fmt.Sprintf("on %s backup status -o json", w.admin())
}

func (w *world) backupStatus() backupStatus {
	return readJSON[backupStatus](&w.shell, "%s", w.backupStatusLine())
}

// codes returns the files of the recovery codes that commands have printed, by the code's ID.
func (w *world) codes() map[string]string {
	files, _ := filepath.Glob(filepath.Join(w.dir, "codes", "*")) // the pattern is valid
	codes := map[string]string{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			failf("%v", err)
		}
		// A command that failed leaves a file without a code.
		if key, err := seal.RecoveryKEK(seal.NewSecret(bytes.TrimSpace(text))); err == nil {
			codes[key.ID()] = "codes/" + filepath.Base(file)
		}
	}
	return codes
}

// codeFlags passes all recovery codes. The released version takes only the last flag, so the codes
// are in the order of their creation.
func (w *world) codeFlags() string {
	files := slices.SortedFunc(maps.Values(w.codes()), func(a, b string) int {
		return strings.Compare(fmt.Sprintf("%20s", a), fmt.Sprintf("%20s", b))
	})
	return "--code-file " + strings.Join(files, " --code-file ")
}

// allCodes returns the arguments that name the cluster's scheduled backups, with all codes.
func (w *world) allCodes() string {
	return fmt.Sprintf("backups --cluster %s %s", w.history.ref, w.codeFlags())
}

// codeInForce returns the file of the cluster's recovery code, and fails if no command printed it.
func (w *world) codeInForce() string {
	id := w.backupStatus().Recovery.Code
	file, ok := w.codes()[id]
	if !ok {
		w.record("must on %s backup create unknown.backup", w.admin())
		w.record("must on desk backup verify unknown.backup %s", w.codeFlags())
		failf("backups are encrypted for the code %q, which the operator has never seen", id)
	}
	return file
}

// awaitCovered waits until the schedule reports that everything up to a time can be restored.
func (w *world) awaitCovered(since instant) backupStatus {
	return awaitJSON(&w.shell, w.backupStatusLine(), fmt.Sprintf(`.progress.covered > "%s"`, since.ref), func(s backupStatus) bool {
		return s.Progress.Covered.After(since.Time)
	})
}

// checkSchedule tests the claims of `backup status`, `backup verify` and `backup list` by restoring.
func (w *world) checkSchedule(written bound, now instant) {
	status := w.awaitCovered(now)
	// A new full backup can be later than the step. Then only a later moment can be restored exactly.
	for !status.Progress.State.Equal(w.backups.full) {
		w.backups.full = status.Progress.State
		w.awaitWrites(2)
		written, now = w.acknowledged(), w.now()
		status = w.awaitCovered(now)
	}
	w.unrecorded(func() {
		if status.Schedule.Log != 1 || status.Schedule.Keep != keepDays*24*60*60 {
			w.record(`must is '.schedule.log == 1 and .schedule.keep == %d * 86400' %s`, keepDays, w.backupStatusLine())
			failf("the schedule has lost its settings: %+v", status.Schedule)
		}
		if !w.released() {
			w.eventually("on %s backup status --check", w.admin())
		}
		// The code in force has to be enough for the newest state.
		source := fmt.Sprintf("backups --cluster %s --code-file %s", w.history.ref, w.codeInForce())
		verify := "on desk backup verify -o json " + source
		w.must("%s >said", verify)
		verified := written
		if !w.released() { // its incremental backups do not record a revision
			w.awaitRevision(verify)
			verified = w.saidRevision()
		}
		w.tryRestore(source, func(restored bound) {
			for _, s := range []span{atLeast(written), atLeast(verified), exactly(restored)} {
				w.expect(w.trial, w.history, s)
			}
			w.checkLedger(w.trial)
		})
		if verified.revision < written.revision {
			w.record("must test %s -ge %s", verified.ref, written.ref)
			failf("`backup status` covers revision %d, but `backup verify` finds only %d", written.revision, verified.revision)
		}
		w.checkList()
	})
	w.backups.covered = written
	w.backups.moments = append(w.backups.moments, moment{w.step, written, now})
}

// checkList requires that `backup list` has the current cluster, and restores the end of one of the
// other ranges that it lists, with the code that it names.
func (w *world) checkList() {
	const line = "on desk backup list backups -o json"
	var trials []func()
	listed := false
	for _, cluster := range readJSON[backupList](&w.shell, line).Clusters {
		listed = listed || cluster.ID == w.history.cluster
		for j, history := range cluster.Histories {
			for k, r := range history.Ranges {
				if cluster.ID == w.history.cluster && j == len(cluster.Histories)-1 && k == len(history.Ranges)-1 {
					continue // checkSchedule has restored it
				}
				trials = append(trials, func() {
					candidates := w.historiesOf(cluster.ID)
					path := fmt.Sprintf(`%s | jq -r ".clusters[] | select(.id == \"%s\") | .histories[%d]`, line, candidates[0].ref, j)
					source := fmt.Sprintf(`backups --cluster %s --history "%s" --at %s --code-file %s`, candidates[0].ref,
						w.bind("history", history.ID, path+`.id"`),
						w.bind("until", r.Until.Format(time.RFC3339Nano), fmt.Sprintf(`%s.ranges[%d].until"`, path, k)),
						w.codes()[r.Code])
					source += " --stop-at-gap" // the range has no gap, but later backups may need other codes
					w.must("on desk backup verify %s", source)
					w.tryRestore(source, func(restored bound) { w.expectAny(candidates, restored) })
				})
			}
		}
	}
	if !listed {
		w.record(`must is "any(.clusters[]; .id == \"%s\")" %s`, w.history.ref, line)
		failf("`backup list` lacks the cluster %s", w.history.cluster)
	}
	// How many ranges there are can depend on timing, so each check draws exactly one number.
	if n := w.random.IntN(1 << 20); len(trials) > 0 && n%2 == 0 {
		trials[n/2%len(trials)]()
	}
}

// historiesOf returns the histories of a cluster.
func (w *world) historiesOf(cluster string) (found []*history) {
	for _, h := range w.histories {
		if h.cluster == cluster {
			found = append(found, h)
		}
	}
	if found == nil {
		failf("`backup list` shows the cluster %s, which never existed", cluster)
	}
	return found
}

// expectAny fails unless the trial holds one of the histories as of a revision.
func (w *world) expectAny(histories []*history, at bound) {
	found := w.read(w.trial)
	var problems []string
	for _, h := range histories {
		err := h.explain(found, exactly(at))
		if err == nil {
			return
		}
		w.record("holds trial %d %s %[2]s ||", h.number, at.ref)
		problems = append(problems, err.Error())
	}
	w.record("fault 'the restored data matches no history'")
	failf("the restored data matches no history of the cluster: %s", strings.Join(problems, "; "))
}

// tryRestore restores on the trial host, and calls check with the revision that `restore` printed
// while the restored member serves.
func (w *world) tryRestore(source string, check func(restored bound)) {
	w.must("wipe trial")
	w.must("on trial restore %s $(identity trial) >said", source)
	restored := w.saidRevision()
	w.start(w.trial, "server $(flags trial)")
	check(restored)
	w.expectUnusedRevision()
	w.crash(w.trial)
}

// expectUnusedRevision checks that the trial host continues after the revisions of every earlier
// trial, whichever point in time it has restored.
func (w *world) expectUnusedRevision() {
	revision, err := w.trial.put("probe")
	if err != nil || revision <= w.trialRevision {
		failf("a write to the restored cluster returned revision %d and %v, but an earlier restore has used revision %d", revision, err, w.trialRevision)
	}
	w.trialRevision = revision
}

// awaitRevision repeats a `backup verify` that has succeeded until the file "said" names a revision.
// The newest incremental backup has none if it ends just before the leader's state.
func (w *world) awaitRevision(verify string) {
	w.eventually("eval 'said_revision || { %s >said && said_revision; }'", verify)
}

// claimedRevision returns the revision that the file "said" names. If `backup verify` has named only
// a time, it returns the revision that had been acknowledged by then.
func (w *world) claimedRevision() int64 {
	var said struct {
		Revision int64
		Time     time.Time
	}
	if w.ask("cat said").decode(&said) && said.Revision == 0 {
		_, revision := w.history.ackedBefore(said.Time)
		return revision
	}
	return w.saidRevision().revision
}

// saidRevision returns the revision that `restore` or `backup verify` wrote to the file "said".
func (w *world) saidRevision() bound {
	text := strings.TrimSpace(w.ask("said_revision").stdout)
	revision, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		failf("the output names no revision: %s", w.ask("cat said").stdout)
	}
	return bound{revision, w.bind("revision", text, "said_revision")}
}
