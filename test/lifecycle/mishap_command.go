package lifecycle

import (
	"fmt"
	"time"
)

// repeated runs the command twice. The second run may be refused.
func (w *world) repeated(c command) result {
	first := w.undisturbed(c)
	w.may("%s", w.line(c, c.host))
	return first
}

// onEveryHost runs the command on all hosts in turn, as configuration management does.
func (w *world) onEveryHost(c command) result {
	first := w.undisturbed(c)
	if c.others == nil {
		c.others = w.members[1:]
	}
	for _, h := range c.others {
		w.may("%s", w.line(c, h))
	}
	return first
}

// interrupted sends Ctrl-C to the command, and repeats it unless it succeeded.
func (w *world) interrupted(c command) result {
	delay := 10 * time.Millisecond << w.random.IntN(5)
	delay += time.Duration(w.random.Int64N(int64(delay)))
	return w.retry(c, w.may("CTRL_C=%.3f %s", delay.Seconds(), w.line(c, c.host)))
}

// destinationFull runs the command while neither its output nor the backup destination has space,
// and repeats it afterwards unless it succeeded.
func (w *world) destinationFull(c command) result {
	if w.settings.private {
		w.may("cat /dev/zero >backups/filler")
		if w.backups.scheduled && w.admin().Running() && accepts(w.admin()) {
			w.eventually("eval '! on %s backup status --check'", w.admin())
			w.unrecorded(w.checkCoveredClaim)
		}
	}
	r := w.may("%s >/dev/full", w.line(c, c.host))
	w.must("rm -f backups/filler")
	return w.retry(c, r)
}

// retry repeats a command whose first run was disturbed, unless that run succeeded. The invariants
// that a half-done command could break are checked in between.
func (w *world) retry(c command, first result) result {
	if w.admin().Running() {
		w.unrecorded(func() { w.mode.halfway(w) })
	}
	if first.ok() {
		return first
	}
	if c.done != nil {
		return w.undisturbed(c)
	}
	return w.may("%s", w.line(c, c.host))
}

func (w *world) checkHalfway() {
	w.checkOneWriter()
	w.codeInForce()
}

// killedDuringStart kills some of the processes that were just started, and starts them again.
func (w *world) killedDuringStart(hosts []*host) {
	delay := 40 * time.Millisecond << w.random.IntN(6)
	w.must("sleep %.3f", (delay + time.Duration(w.random.Int64N(int64(delay)))).Seconds())
	for _, h := range w.some(hosts) {
		w.crash(h)
		w.start(h, h.arguments)
	}
}

// checkCoveredClaim restores on trial what `backup status` reports as covered right now.
func (w *world) checkCoveredClaim() {
	_, revision := w.history.ackedBefore(w.backupStatus().Progress.Covered)
	source := w.allCodes()
	w.tryRestore(source, func(bound) { w.expect(w.trial, w.history, atLeast(bound{revision, w.backups.covered.ref})) })
}

// portTaken runs another member on the ports of a host, as an installed package does.
func (w *world) portTaken(h *host, try func()) {
	squatter := w.newHost(false)
	squatter.url = h.url
	w.must("cp %s/url %s/url", h, squatter)
	w.start(squatter, fmt.Sprintf("server $(flags %s %s)", squatter, h))
	w.await(fmt.Sprintf("eval 'exited %s || serves %[1]s'", squatter), func() (err error) {
		if squatter.Running() {
			_, err = squatter.read()
		}
		return err
	})
	if squatter.Running() { // otherwise the host holds its ports already
		try()
		w.crash(squatter)
	}
}
