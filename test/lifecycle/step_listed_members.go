package lifecycle

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// This file has the steps of the listed mode that bootstrap a site or change its members.

// bootstrapWithLateHost requires that two of three hosts wait for the third.
func (w *world) bootstrapWithLateHost() {
	w.newSite(3)
	w.configure()
	w.startHosts(w.members[:2]...)
	w.awaitReport(w.admin(), "waiting for %s (no response from", w.members[2].entry)
	w.beginHistory()
}

// bootstrapWithLostFounder loses the disk of the first host as soon as a second member votes.
func (w *world) bootstrapWithLostFounder() {
	w.newSite(3)
	w.launchSite()

	const promotion = "promoted to a voting member"
	w.awaitQuickly(fmt.Sprintf("grep -q '%s' %s/log %s/log %s/log", promotion, w.members[0], w.members[1], w.members[2]), func() error {
		for _, h := range w.members {
			text, _ := os.ReadFile(filepath.Join(h.dir, "log")) // The process may not have created it yet.
			if bytes.Contains(text, []byte(promotion)) {
				return nil
			}
		}
		return errors.New("no second member votes")
	})
	w.wipeHosts(w.admin())
	w.beginHistory()
}

// adoptList builds a cluster with join tokens, and then lists each host under the name of another
// member. All hosts have the same name in their units, as copies of one image do.
func (w *world) adoptList() {
	w.newSite(3)
	for i, h := range w.members {
		if i > 0 {
			token := w.newFile("token")
			w.must("on %s token create >%s", w.admin(), token)
			h.extraFlags = fmt.Sprintf(`--join "$(<%s)"`, token)
		}
		w.startHosts(h)
		w.read(h)
	}
	w.awaitAgreement()
	w.adopt(new(history), span{}, w.members...)
	w.awaitWrites(1)
	before := w.memberIDs()

	for i, h := range w.members {
		h.entry = fmt.Sprint("m", (i+1)%len(w.members))
		h.extraFlags += " --name vm"
	}
	w.configure()
	for _, h := range w.members {
		w.stop(h)
		w.startHosts(h)
		w.read(h)
	}
	w.startSite()
	if after := w.memberIDs(); !slices.Equal(before, after) {
		failf("the list has changed the members from %s to %s", before, after)
	}

	w.wipeHosts(w.members[1]) // It still has its used token.
	w.startSite()
	for _, h := range w.members {
		h.extraFlags = ""
	}
}

func (w *world) memberIDs() (ids []string) {
	for _, m := range w.ownStatus(w.admin()).Members {
		ids = append(ids, m.ID)
	}
	return ids
}

// twin starts an empty host with the name and the file of the only member. It has to wait.
func (w *world) twin() {
	twin := w.newHost(false)
	twin.entry = w.admin().entry
	w.must("cp %s/list.yaml %s", w.admin(), twin)
	w.startHosts(twin)
	w.eventually("logged %s 'two hosts run as %s'", twin, twin.entry)
	w.crash(twin)
}

// grow lists two more hosts at once, and restarts no member.
func (w *world) grow() {
	w.addListedHost()
	w.addListedHost()
	w.startSite()
}

// unlistLast drops the last member from the model. It returns the host, and a reference to its ID.
func (w *world) unlistLast() (h *host, id string) {
	h = w.members[len(w.members)-1]
	id = w.bind("member", w.ownStatus(h).Member, statusLine(h)+" | jq -r .member")
	w.members = without(w.members, h)
	return h, id
}

func (w *world) removeListed(id string) {
	w.eventually("on %s ctl --endpoints $(url %[1]s) member remove %s", w.admin(), id)
}

// scaleDown stops a host before its member is removed.
func (w *world) scaleDown() {
	h, id := w.unlistLast()
	w.crash(h)
	w.removeListed(id)
	w.startSite()
}

// readmit follows the status while a running host is unlisted, removed and listed again.
func (w *world) readmit() {
	h, id := w.unlistLast()
	w.configure()
	w.awaitReport(w.admin(), "holdfast member remove %s", id)

	// The process may have set data aside in an earlier step.
	earlier := w.observe("count", "times_set_aside "+h.name)
	w.removeListed(id)
	w.eventually("eval '(($(times_set_aside %s) > %s))'", h, earlier)

	w.members = append(w.members, h)
	w.configure()
	w.awaitReport(w.admin(), "holdfast member readmit")
	w.must("on %s member readmit %s", w.admin(), h.entry)
	w.startSite()
}

// loseListedDisk only starts the host of a lost disk again.
func (w *world) loseListedDisk() {
	w.wipeHosts(w.members[w.random.IntN(len(w.members))])
	w.startSite()
}
