package lifecycle

import "fmt"

// This file has the steps of the listed mode that recover from lost disks.

// declareForce adds to the site the recovery that the status of survivor suggests.
func (w *world) declareForce(survivor *host) {
	w.awaitReport(survivor, "cluster.force.survivor to %s", survivor.entry)
	w.site.force = fmt.Sprintf("force: {survivor: %s, generation: %s}", survivor.entry, w.generation(survivor))
}

// generation returns a reference to the generation that a member reports.
func (w *world) generation(h *host) string {
	return w.bind("generation", w.ownStatus(h).Generation, fmt.Sprintf("api %s status | jq -r .generation", h))
}

// forceSurvivor loses all disks but the last, whose member must wait until the file names it. The
// setting stays in the file, and must not apply to a later step.
func (w *world) forceSurvivor() {
	kept := w.settleWrites()
	survivor := w.members[len(w.members)-1]
	generation := w.generation(survivor)

	w.wipeHosts(without(w.members, survivor)...)
	w.launchSite()
	w.awaitReport(w.admin(), "cluster.force.generation to %s", generation)
	w.declareForce(survivor)
	w.continueFrom(w.history, kept)
	w.quorumLosses++

	w.wipeHosts(survivor) // The setting now names an empty host.
	w.startSite()
}

// forceUnneeded declares a recovery while the other of two members is merely down. That setting must
// not apply when the member later loses its disk.
func (w *world) forceUnneeded() {
	kept := w.settleWrites()
	survivor, other := w.members[0], w.members[1]
	w.crash(other)
	w.declareForce(survivor)
	w.configure()
	w.awaitReport(survivor, "cluster.force is waiting")
	w.startSite()

	w.wipeHosts(other)
	w.launchSite()
	w.awaitReport(survivor, "has had a quorum since it was set")

	w.site.force = ""
	w.configure()
	w.declareForce(survivor)
	w.continueFrom(w.history, kept)
	w.quorumLosses++
}

// forceNewCluster forces one member with the flag. The others return with their previous data.
func (w *world) forceNewCluster() {
	kept := w.settleWrites()
	w.crash(w.members...)
	w.start(w.admin(), listedArguments(w.admin())+" --force-new-cluster")
	w.read(w.admin())
	w.continueFrom(w.history, kept)
}

// backUpSite returns the arguments that name a new backup file and its recovery code.
func (w *world) backUpSite() string {
	if w.site.code == "" {
		w.site.code = w.newFile("code")
		w.must("on %s backup recovery create >%s", w.admin(), w.site.code)
	}
	file := w.newFile("backup")
	w.must("on %s backup create $W/%s", w.admin(), file)
	return fmt.Sprintf("%s --code-file %s", file, w.site.code)
}

// restoreOn restores a backup with the file that the host's server reads.
func (w *world) restoreOn(h *host, source string) {
	w.must("on %s restore %s $(list_flag %[1]s) --name %[3]s --data-dir $W/%[1]s/data", h, source, h.entry)
}

// restoreListed loses all disks, and restores on a host that is not the first. The other hosts must not
// join a drill.
func (w *world) restoreListed() {
	kept := w.settleWrites()
	first, second := w.members[0], w.members[1]
	w.must("on %s %s --print-config >printed", first, listedArguments(first))
	w.must("grep -F %s= printed", second.entry)
	w.refused("the join secret must not be printed", "contains_secret %s printed", w.site.secret)
	source := w.backUpSite()

	w.wipeHosts(w.members...)
	w.restoreOn(second, source+" --drill")
	w.launchSite()
	w.awaitReport(first, "as a drill")

	w.wipeHosts(w.members...)
	w.restoreOn(second, source)
	w.continueFrom(w.history, kept)
}

// importListed loses all disks, and imports a snapshot in etcd's format on a host that is not the first.
func (w *world) importListed() {
	kept := w.settleWrites()
	file := w.newFile("snapshot")
	w.must("on %s ctl --endpoints $(url %[1]s) snapshot save %s", w.admin(), file)

	w.wipeHosts(w.members...)
	h := w.members[1]
	w.must("on %s import etcd %s --as server --name %s --data-dir $W/%[1]s/data", h, file, h.entry)
	w.site.code = ""
	w.site.staged = false
	w.continueFrom(w.history, kept)
}

// revokeSecret rotates the join secret. The previous secret must admit no host, also after a restore.
func (w *world) revokeSecret() {
	kept := w.settleWrites()
	last := w.members[len(w.members)-1]
	next := w.newFile("secret")
	w.must("on %s rotate join-secret --out $W/%s", w.admin(), next)
	source := w.backUpSite()

	const refusal = "the join secret has been revoked"
	w.wipeHosts(last)
	w.launchSite()
	w.awaitReport(last, refusal)

	w.wipeHosts(w.members...)
	w.restoreOn(w.admin(), source)
	w.launchSite()
	w.awaitReport(last, refusal)

	w.checkSecretUnlogged()
	w.must("mv %s %s", next, w.site.secret)
	w.continueFrom(w.history, kept)
}

// revokeHost restores the cluster, and stages a new root, which ends the admin certificate that a
// previous host has kept. That host must still join, and is an admin again afterward.
func (w *world) revokeHost() {
	kept := w.settleWrites()
	late := w.members[len(w.members)-1]
	w.eventually("on %s status", late)
	source := w.backUpSite()

	w.wipeHosts(without(w.members, late)...)
	w.crash(late)
	w.must("rm -r %s/data", late)
	w.restoreOn(w.admin(), source)
	w.startHosts(w.admin())

	list := fmt.Sprintf("on %s credential list --endpoints $(url %s)", late, w.admin())
	w.eventually("%s", list)
	w.eventually("on %s rotate ca", w.admin())
	w.site.staged = true
	if w.may("%s", list).ok() {
		w.record("[ $? != 0 ] || fault 'the previous host is an admin'")
		failf("the previous host %s is an admin after a new root was staged", late)
	}

	w.continueFrom(w.history, kept)
	w.eventually("%s", list)
}
