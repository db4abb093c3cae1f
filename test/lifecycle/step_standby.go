package lifecycle

import (
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/store/state"
)

// formerCluster is the cluster that the current one took over from. It keeps running, read-only.
type formerCluster struct {
	members []*host
	root    rotation // of the cluster's CA at the failover
}

// follow starts a standby on a new host.
func (w *world) follow() {
	h := w.newHost(w.released())
	w.perform(command{host: w.admin(), arguments: fmt.Sprintf("cert issue admin --name %s --out %[1]s/admin", h)})
	w.startStandby(h)
	w.standbys = append(w.standbys, h)
}

func (w *world) startStandby(h *host) {
	w.start(h, fmt.Sprintf("standby run --endpoints %s $(credentials %s/admin) $(flags %[2]s)", w.endpoints(), h))
}

// endpoints returns the client URLs of the cluster.
func (w *world) endpoints() string {
	list := fmt.Sprintf("$(url %s)", w.admin())
	for _, h := range w.members[1:] {
		list += fmt.Sprintf(",$(url %s)", h)
	}
	return list
}

// takeOver fails over to the first standby while the cluster answers.
func (w *world) takeOver() { w.switchOver(w.standbys[:1]) }

// switchOver lets the first of some standbys take over. No acknowledged write may be lost.
func (w *world) switchOver(successors []*host) {
	r := w.promote(successors[0], "")
	w.read(successors[0])
	w.unrecorded(w.checkOneWriter)
	w.pauseWrites()
	w.unrecorded(w.checkBackupOfReplacedCluster)
	w.succeed(successors, atLeast(w.acknowledged()))
	w.followHints(w.admin(), r.text())
	w.settleFailover()
}

// checkBackupOfReplacedCluster requires that a restore does not take the time of such a backup for
// the time up to which it knows all revocations.
func (w *world) checkBackupOfReplacedCluster() {
	if w.released() {
		return
	}
	file := w.newFile("replaced") + ".backup"
	w.eventually("on %s backup create --endpoints $(url %[1]s) $W/%s", w.admin(), file)
	w.must("wipe trial")
	w.must("on trial restore %s %s $(identity trial) >said", file, w.codeFlags())
	w.must("grep -q 'revocations after the last failover' said")
}

// takeOverLost crashes the cluster, fails over, and lets the crashed cluster come back.
func (w *world) takeOverLost() {
	h, lost, copied := w.standbys[0], w.members, w.acknowledged()
	w.awaitStandby(h, w.now())
	w.crash(lost...)
	r := w.promote(h, "--lost")
	w.succeed([]*host{h}, atLeast(copied))
	w.refused("the lost cluster can still accept writes", "on %s status --check", h)
	// The operator has overridden the refusal, so both clusters accept writes until they meet.
	for _, m := range lost {
		w.start(m, fmt.Sprintf("server $(flags %s)", m))
	}
	for _, m := range lost {
		awaitJSON(&w.shell, statusLine(m), ".readOnly != null", func(s struct{ ReadOnly any }) bool { return s.ReadOnly != nil })
	}
	if !h.released {
		w.awaitProblem(h, problem.WritesLost.Reason, true)
		w.refused("revocations may be among the lost writes", "on %s status --check", h)
		w.removeLostAdmin(lost[0], h)
		w.must("on %s standby forget former", h)
	}
	w.followHints(h, r.text())
	w.settleFailover()
}

// removeLostAdmin requires that the cluster on h can revoke an admin certificate that only the cluster on
// other has issued.
func (w *world) removeLostAdmin(other, h *host) {
	if w.status(h).FeatureLevel < int(state.CutoffLevel) {
		return
	}
	name := w.newFile("lost-admin")
	w.eventually("on %s cert issue admin --name %s --out %[2]s", other, name)
	if w.step%2 == 0 {
		w.must("on %s access remove %s --unrecorded", h, name)
	} else {
		w.must("on %s cert issue admin --name %s --out %[2]s-recorded", h, name)
		w.must("on %s cert revoke admin --cert %s-recorded/cert.pem", h, name)
	}
	w.refused("the admin was revoked", "on %s status $(credentials %s)", h, name)
}

// promote runs `standby promote` on a standby.
func (w *world) promote(h *host, flags string) result {
	c := command{host: h, arguments: "standby promote --data-dir $W/$HOST/data " + flags}
	c.others = slices.DeleteFunc(append([]*host{}, w.standbys...), func(other *host) bool { return other == h })
	if w.random.IntN(2) == 0 {
		c.arguments += " --code-file " + w.backups.code
	}
	if w.mishap.listen != nil {
		done := false
		w.mishap.listen(w, h, func() {
			if done = w.may("%s", w.line(c, h)).ok(); done {
				w.read(h)
			} else if w.admin().Running() {
				w.awaitWrites(1)
			}
		})
		if done {
			return result{}
		}
		if !h.Running() {
			w.start(h, h.arguments)
			w.eventually("%s", standbyLine(h))
		}
	}
	return w.perform(c)
}

// succeed notes that the cluster on successors has taken over.
func (w *world) succeed(successors []*host, s span) {
	w.crash(w.former.members...)
	w.former = formerCluster{members: w.members}
	w.adopt(w.history, s, slices.Clone(successors)...)
	w.checkDiscovery()
	w.former.root = w.rotation("")
	w.standbys = slices.DeleteFunc(slices.Clone(w.standbys), func(h *host) bool { return slices.Contains(w.members, h) })
}

// settleFailover does what the former cluster and the remaining standbys advise.
func (w *world) settleFailover() {
	w.awaitMembers()
	for _, h := range w.former.members {
		if !h.released {
			w.followStatus(h)
		}
	}
	for _, h := range w.standbys {
		awaitJSON(&w.shell, standbyLine(h)+" -o json", ".successor != null", func(s standbyStatus) bool { return s.Successor != "" })
		w.reseed(h, "another standby has taken over")
	}
}

// diverges waits until a standby has compared its history with the cluster's, and reports whether
// it found a difference.
func (w *world) diverges(h *host) bool {
	since := w.now()
	filter := fmt.Sprintf(`.state == "diverged" or .covered > "%s"`, since.ref)
	return awaitJSON(&w.shell, standbyLine(h)+" -o json", filter, func(s standbyStatus) bool {
		return s.State == "diverged" || s.Covered.After(since.Time)
	}).State == "diverged"
}

// reseed follows the hints of a standby that cannot continue.
func (w *world) reseed(h *host, reason string) {
	w.refused(reason, "%s --check", standbyLine(h))
	w.followHints(h, w.ask("%s", standbyLine(h)).text())
}

// failBack returns to the hosts of the former cluster, as docs/cluster/failover.md describes.
func (w *world) failBack() {
	hosts := w.former.members
	w.stop(hosts...)
	now := w.rotation("")
	for _, h := range hosts {
		if h.released {
			w.install(h)
		}
		// Without --replace, `standby run` must not bring the former cluster back.
		w.start(h, fmt.Sprintf("standby run --endpoints %s $(flags %s)", w.endpoints(), h))
		w.awaitExit(h)

		var credentials string
		if now.Phase != "" || now.Generation != w.former.root.Generation { // the host's context may be void
			dir := w.newFile(h.name + "/admin")
			w.must("on %s cert issue admin --name %s --out %s", w.admin(), h, dir)
			credentials = fmt.Sprintf("$(credentials %s)", dir)
		}
		w.start(h, fmt.Sprintf("standby run --replace --endpoints %s %s $(flags %s)", w.endpoints(), credentials, h))
	}
	w.former, w.standbys = formerCluster{}, slices.Concat(hosts, w.standbys)
	since := w.now()
	for _, h := range hosts {
		w.awaitStandby(h, since)
	}
	w.awaitTrackers()
	w.standbys = slices.DeleteFunc(w.standbys, func(h *host) bool { return slices.Contains(hosts[1:], h) })
	w.switchOver(hosts)
}
