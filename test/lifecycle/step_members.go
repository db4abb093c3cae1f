package lifecycle

import (
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/store/state"
)

// awaitMembers waits until the cluster consists of exactly the model's members, all as voters.
func (w *world) awaitMembers() {
	var want []string
	for _, h := range w.members {
		want = append(want, h.name)
	}
	slices.Sort(want)
	filter := fmt.Sprintf(`[.members[] | if .learner or (.answers | not) then "?" else .name end] | sort == ["%s"]`, strings.Join(want, `", "`))
	awaitJSON(&w.shell, statusLine(w.admin()), filter, func(s clusterStatus) bool {
		var have []string
		for _, m := range s.Members {
			if m.Learner || !m.Answers {
				return false
			}
			have = append(have, m.Name)
		}
		slices.Sort(have)
		return slices.Equal(have, want)
	})
}

// admit starts a member on an empty host with a join token.
func (w *world) admit(h *host) {
	token := w.newFile("token")
	r := w.perform(command{host: w.admin(), arguments: "token create"})
	if !r.ok() {
		failf("no join token was created; %s", r)
	}
	w.save(token, r, fmt.Sprintf("on %s token create", w.admin()))
	w.serve(h, "--join-file "+token)
}

// join adds a member.
func (w *world) join() {
	h := w.newHost(w.released())
	w.admit(h)
	w.members = append(w.members, h)
	w.awaitMembers()
}

// spare picks any member, and moves the writer and the operator away from it.
func (w *world) spare() *host { return w.spareAt(w.random.IntN(len(w.members))) }

func (w *world) spareAt(i int) *host {
	h := w.members[i]
	w.members = slices.Delete(slices.Clone(w.members), i, i+1)
	w.resumeWrites()
	for _, standby := range w.standbys {
		if standby.released { // it knows only the members that its command line names
			w.stop(standby)
			w.startStandby(standby)
		}
	}
	return h
}

// remove removes a running member, whose process has to exit or, if it is listed, to stay out.
func (w *world) remove() {
	h := w.spare()
	id := w.bind("member", w.status(h).Member, statusLine(h)+" | jq -r .member")
	renewal := w.renewInRestoredCopy(h)
	// A cluster refuses to shrink until its members have been connected for some seconds.
	w.perform(command{
		host: w.admin(), arguments: "ctl --endpoints $(url $HOST) member remove " + id,
		done: func(r result) bool { return r.ok() || strings.Contains(r.stderr, "member not found") },
	})
	if w.listed {
		w.eventually("logged %s 'member readmit'", h)
		w.stop(h)
	}
	w.awaitExit(h)
	w.awaitMembers()
	if renewal != "" {
		status := fmt.Sprintf("on desk status --endpoints $(url %s) $(credentials %s", w.admin(), renewal)
		w.eventually("eval '! %s-original)'", status)
		w.refused("the member whose host had the certificate was removed", "%s)", status)
	}
}

// renewInRestoredCopy renews the admin certificate of h so that the cluster has no record of the renewal.
// It returns the directory of the renewal, or "" if the cluster could not end such a certificate.
func (w *world) renewInRestoredCopy(h *host) (dir string) {
	if w.released() || w.status(h).FeatureLevel < int(state.CutoffLevel) {
		return ""
	}
	dir = w.newFile("renewal")
	w.eventually("copy_admin %s %s-original", h, dir)
	w.eventually("on %s backup create $W/%s.backup", w.admin(), dir)
	w.tryRestore(dir+".backup "+w.codeFlags(), func(bound) { w.eventually("renew_at trial %s-original %[1]s", dir) })
	return dir
}

// replace loses the disk of a member, and lets its host join again under the same name.
func (w *world) replace() {
	h := w.loseDisk()
	w.admit(h)
	w.members = append(w.members, h)
	w.awaitMembers()
}

// loseDisk crashes and wipes any member.
func (w *world) loseDisk() *host {
	h := w.spare()
	w.crash(h)
	w.must("wipe %s", h)
	h.fileKEK = false
	w.awaitWrites(1)
	w.checkReported(h)
	return h
}

// crashLeader kills the leader under writes, at the feature level of early elections.
func (w *world) crashLeader() {
	w.reachLevel(state.EarlyElectionLevel)
	s := awaitJSON(&w.shell, statusLine(w.admin()), ".leader", func(s clusterStatus) bool { return s.Leader != "" })
	h := w.spareAt(slices.IndexFunc(w.members, func(h *host) bool { return w.status(h).Member == s.Leader }))
	w.awaitWrites(1)
	w.crash(h)
	w.awaitWrites(3)
	w.checkReported(h)
	w.members = append(w.members, h)
	w.serve(h, "")
	w.awaitMembers()
}

// force loses all members but one, which continues alone. With three or more members the survivor
// stops first, so that the backups and the standbys are ahead of it.
func (w *world) force() {
	all, kept := w.members, w.acknowledged()
	survivor := all[0]
	w.eventually("on %s token create", survivor)
	w.read(survivor) // it has applied all up to kept
	w.stop(survivor)
	lagging := len(all) > 2
	if lagging {
		w.members = all[1:]
		w.resumeWrites()
		w.awaitWrites(3)
		since := w.now()
		for _, h := range w.standbys {
			w.awaitStandby(h, since)
		}
		if w.backups.scheduled {
			w.awaitCovered(since)
		}
	}
	if len(all) > 1 {
		w.quorumLosses++
	}
	w.crash(all[1:]...)
	w.pauseWrites()
	if strings.Contains(survivor.arguments, "--force-new-cluster") { // the flag counts once
		w.start(survivor, fmt.Sprintf("server $(flags %s)", survivor))
		w.eventually("%s", statusLine(survivor))
		w.stop(survivor)
	}
	w.serve(survivor, "--force-new-cluster")
	w.adopt(w.history, atLeast(kept), survivor)
	w.awaitMembers()
	w.awaitWrites(1)
	if !survivor.released && len(all) > 1 {
		w.must("on %s status | grep 'recent forced recovery'", survivor)
		if r := w.must("on %s credential list --kind join-token", survivor); strings.Contains(r.stdout, "join-token/") {
			failf("a join token is valid after the forced recovery; %s", r)
		}
	}
	if lagging {
		w.acceptLostWrites(survivor)
	}
	for _, h := range w.standbys {
		if w.diverges(h) || lagging {
			w.reseed(h, "the standby has writes that the cluster lost")
		}
	}
}

// upgrade installs today's binary on the standbys and then on one member after the other.
func (w *world) upgrade() {
	before := w.status(w.admin()).FeatureLevel
	for _, h := range w.standbys {
		w.install(h)
		w.stop(h)
		w.start(h, h.arguments)
	}
	for _, h := range w.members {
		w.install(h)
		w.stop(h)
		w.serve(h, "")
		w.awaitWrites(1)
	}
	w.awaitMembers()
	if before == int(state.MaxLevel) { // the released binary has the same feature level
		return
	}
	w.eventually("eval 'on %s upgrade status | grep ^upgraded'", w.admin())
	w.administer("upgrade finish")
	awaitJSON(&w.shell, statusLine(w.admin()), fmt.Sprintf(".featureLevel > %d", before), func(s clusterStatus) bool {
		return s.FeatureLevel > before
	})
}
