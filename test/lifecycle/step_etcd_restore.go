package lifecycle

func (w *world) etcdSnapshot() { w.snapshot = w.saveSnapshot("ctl", "snapshot save") }

// placement puts what etcdutl restores where a stopped host will start from. It calls restore with
// a directory that does not exist.
type placement func(h *host, restore func(dir string))

// inNewDir restores into a new directory, and changes --data-dir in the unit.
func (w *world) inNewDir(h *host, restore func(string)) {
	h.data = w.newFile(h.name + "/data")
	restore(h.data)
}

// inSameDir moves the data directory away, and restores in its place.
func (w *world) inSameDir(h *host, restore func(string)) {
	w.must("mv %s %s", h.data, w.newFile(h.name+"/away"))
	restore(h.data)
}

// asMemberDir restores elsewhere, and moves member/ into the data directory.
func (w *world) asMemberDir(h *host, restore func(string)) {
	dir := w.newFile(h.name + "/restored")
	restore(dir)
	w.destroy("rm -rf %s/member", h.data)
	w.must("mv %s/member %s/member", dir, h.data)
}

func (w *world) restoreNewDir() { w.restoreEtcd(w.inNewDir) }

func (w *world) restoreSameDir() { w.restoreEtcd(w.inSameDir) }

func (w *world) restoreMemberDir() {
	if !w.admin().etcd {
		for _, h := range w.members {
			w.keep(h, "the previous data", h.data+"/log")
		}
	}
	w.restoreEtcd(w.asMemberDir)
}

// restoreWith runs etcdutl on a host for a cluster of members.
func (w *world) restoreWith(place placement, h *host, file, flags string, members ...*host) {
	place(h, func(dir string) {
		w.must("utl %s snapshot restore %s --data-dir %s --name %[1]s --initial-advertise-peer-urls $(peer %[1]s) %[4]s %[5]s",
			h, file, dir, initialCluster(members...), flags)
	})
}

// restoreEtcd restores the newest snapshot on all members, as etcd's page on disaster recovery
// describes, and starts today's binary. The units keep their flags, which etcd would ignore.
func (w *world) restoreEtcd(place placement) {
	all, s := w.shuffled(w.members), w.snapshot
	// A seed always types the same flags, so that a restore can produce the IDs of the previous cluster.
	flags := []string{"", "--initial-cluster-token restored", "--bump-revision 1000000 --mark-compacted"}[w.seed%5%3]
	restore := func(h *host) { w.restoreWith(place, h, s.file, flags, all...) }
	switch {
	case w.suffers(someHosts):
		w.restoreOnOne(all[0], restore)
	case w.suffers(differentSnapshots):
		w.restoreDifferent(all, restore, func(file string) { w.restoreWith(place, all[0], file, flags, all...) })
	case w.suffers(restoredAlone):
		w.restoreAlone(all, func(h *host) { w.restoreWith(place, h, s.file, flags, h) })
	}
	w.halt(all...)
	w.pauseWrites()
	for _, h := range all {
		restore(h)
	}
	w.beginImport(all)
	w.launch(all...)
	w.endImport()
	w.adopt(s.history, s.span, w.members...)
}

// restoreOnOne restores on one host while the others keep their quorum. They must continue, and the
// host must not serve another cluster.
func (w *world) restoreOnOne(h *host, restore func(*host)) {
	all := w.members
	w.members = without(all, h)
	w.resumeWrites()
	w.stop(h)
	restore(h)
	w.equip(todayBinaryName, h)
	w.boot(h)
	w.acceptNothing("the restored snapshot is not what the other members have", h)
	w.checkData()
	w.members = all
}

// restoreDifferent restores a newer snapshot on the first host than on the others.
func (w *world) restoreDifferent(all []*host, restore func(*host), restoreFirst func(file string)) {
	newer := w.saveSnapshot("ctl", "snapshot save")
	w.stop(all...)
	w.pauseWrites()
	restoreFirst(newer.file)
	for _, h := range all[1:] {
		restore(h)
	}
	w.equip(todayBinaryName, all...)
	w.boot(w.shuffled(all)...)
	w.awaitRefusal("the members have different snapshots", "snapshot", all...)
	w.acceptNothing("the other members have another snapshot", all[0]) // they may be a majority
}

// restoreAlone restores a cluster of one on each host, although the units name all hosts.
func (w *world) restoreAlone(all []*host, restore func(*host)) {
	w.stop(all...)
	w.pauseWrites()
	for _, h := range all {
		restore(h)
		h.initial = initialCluster(w.members...)
	}
	w.equip(todayBinaryName, all...)
	w.boot(all...)
	for _, h := range all {
		w.awaitRefusal("--initial-cluster contradicts the directory", "initial-cluster", h)
	}
}

// beginImport installs today's binary on stopped hosts that have etcd's files.
func (w *world) beginImport(hosts []*host) {
	w.equip(todayBinaryName, hosts...)
	if len(hosts) == 1 { // a unit that names further members is refused
		hosts[0].initial = initialCluster(hosts...)
	}
	for _, h := range hosts {
		w.keep(h, "etcd's database", h.data+"/member/snap/db")
	}
}

// endImport waits until all members serve. From then on etcd must not find its files.
func (w *world) endImport() {
	if h := w.settles(w.members...); h != nil {
		w.record("must serves %s", h)
		failf("%s does not start on etcd's files:\n%s", h, h.log())
	}
	for _, h := range w.members {
		w.refused("a real etcd could start on stale data", "test -e %s/member/snap/db", h.data)
	}
	w.imported = true
}

// backToEtcd returns to the real etcd through a snapshot, without losing a write.
func (w *world) backToEtcd() {
	w.pauseWrites()
	written, file := w.acknowledged(), w.newFile("snapshot")
	w.must("ctl %s snapshot save %s", w.admin(), file)
	w.stop(w.members...)
	for _, h := range w.members {
		w.restoreWith(w.inNewDir, h, file, "", w.members...)
	}
	w.equip(etcdBinaryName, w.members...)
	w.boot(w.members...)
	w.adopt(w.history, atLeast(written), w.members...)
	w.imported = false
}

// swap stops the clients and etcd, and starts Holdfast with the same flags.
func (w *world) swap() {
	if w.suffers(someHosts) {
		w.swapOne()
	}
	w.pauseWrites()
	all := w.shuffled(w.members)
	w.stop(all...)
	w.beginImport(all)
	w.launch(w.shuffled(all)...)
	w.endImport()
	w.resumeWrites()
}

// swapOne tries a rolling swap. Holdfast has to name the import, and etcd has to start again.
func (w *world) swapOne() {
	all := w.members
	h := w.spare()
	w.stop(h)
	unchanged := w.freeze(h.data + "/member")
	w.equip(todayBinaryName, h)
	w.boot(h)
	w.awaitRefusal("the other members are etcd's", "Stop etcd on all members", h)
	unchanged()
	w.equip(etcdBinaryName, h)
	w.boot(h)
	w.members = all
	w.checkEtcd()
}

// swapLagging is like swap, but one member has missed writes, and starts first.
func (w *world) swapLagging() {
	all := w.members
	lagging := w.spare()
	w.stop(lagging)
	w.awaitWrites(3)
	w.pauseWrites()
	others := w.shuffled(w.members)
	w.stop(others...)
	w.members = all
	w.beginImport(all)
	w.launch(lagging)
	w.acceptNothing("the other members have not started", lagging)
	w.launch(others...)
	w.endImport()
	w.resumeWrites()
}

// swapBusy stops or kills etcd while the client writes. Holdfast may refuse what is only in the
// write-ahead log; then etcd runs once more without clients.
func (w *world) swapBusy() {
	all, kept := w.shuffled(w.members), len(w.kept)
	w.halt(all...)
	w.pauseWrites()
	w.beginImport(all)
	var unchanged []func()
	for _, h := range all {
		unchanged = append(unchanged, w.freeze(h.data+"/member"))
	}
	w.launch(all...)
	refusing := w.settles(all...)
	if refusing == nil {
		w.endImport()
		w.resumeWrites()
		return
	}
	w.record("exited %s || { echo 'The start was not refused this time.'; exit; }", refusing)
	w.checkRefusal(refusing, "write-ahead log|WAL")
	w.stop(all...)
	for _, check := range unchanged {
		check()
	}
	w.kept = w.kept[:kept] // etcd changes its databases
	w.equip(etcdBinaryName, all...)
	w.boot(all...)
	for _, h := range all {
		w.read(h)
	}
	w.quietly(w.swap)
}

// memberDirTolerated puts a restored member/ into a directory of preview 2, which ignores it. No
// later start may import it.
func (w *world) memberDirTolerated() {
	if releasedCommit() == lastRelease {
		return // This release imports the directory, as the step restore-member-dir expects.
	}

	file := w.saveSnapshot("ctl", "snapshot save").file
	all := w.members
	w.stop(all...)
	for _, h := range all {
		w.restoreWith(w.asMemberDir, h, file, "", all...)
		w.keep(h, "the tolerated member/", h.data+"/member/snap/db")
	}
	w.boot(all...)
}

func (w *world) upgradeEtcd() { w.upgradeMembers(func() {}) }
