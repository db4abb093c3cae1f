package lifecycle

import (
	_ "embed"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

//go:embed etcd.sh
var etcdPrelude string

// etcdMode is `holdfast etcd`, operated with etcd's own tools.
var etcdMode = &mode{
	name: "etcd", steps: etcdSteps, prelude: habitsPrelude + etcdPrelude,
	mishaps: append(slices.Clone(habitMishaps),
		listed(mishap{name: differentSnapshots}, 2),
		listed(mishap{name: restoredAlone}, 2),
		listed(mishap{name: "member-dir-tolerated", before: (*world).memberDirTolerated}, 1),
	),
	starts: []situation{
		{members: 1}, {members: 3}, {members: 1, etcd: true}, {members: 3, etcd: true},
		{members: 1, released: true}, {members: 3, released: true},
	},
	roundSeeds: 60, lateSeeds: []uint64{55}, planLength: 10, spared: endsLegacy,
	begin: (*world).beginEtcd, check: (*world).checkEtcd, halfway: (*world).checkKept,
}

const (
	commandMishaps = "repeated interrupted on-every-host "
	startMishaps   = "killed-during-start "
	restoreMishaps = startMishaps + "done-twice some-hosts late-host different-snapshots restored-alone"
)

var etcdSteps = []*step{
	{name: "snapshot", run: (*world).etcdSnapshot, opens: 0.5, effect: func(s *situation) { s.backup = true }},
	{name: "restore-new-dir", run: (*world).restoreNewDir, possible: restorable, effect: imported, mishaps: restoreMishaps},
	{name: "restore-same-dir", run: (*world).restoreSameDir, possible: restorable, effect: imported, mishaps: restoreMishaps},
	{name: "restore-member-dir", run: (*world).restoreMemberDir, possible: restorable, effect: imported, mishaps: restoreMishaps},
	{name: "swap", run: (*world).swap, possible: onEtcd, effect: imported, mishaps: startMishaps + "some-hosts late-host"},
	{
		name: "swap-lagging", run: (*world).swapLagging, effect: imported, mishaps: startMishaps + lateHost,
		possible: func(s situation) bool { return s.etcd && s.members > 2 },
	},
	{name: "swap-busy", run: (*world).swapBusy, possible: onEtcd, effect: imported, mishaps: startMishaps},
	{name: "back-to-etcd", run: (*world).backToEtcd, possible: modern, effect: func(s *situation) { s.etcd, s.imported = true, false }},
	{
		name: "add", run: (*world).addMember, mishaps: commandMishaps + startMishaps,
		possible: func(s situation) bool { return s.members < 4 },
		effect:   func(s *situation) { s.members++ },
	},
	{
		name: "remove", run: (*world).removeMember, mishaps: commandMishaps + lostReturns,
		possible: func(s situation) bool { return s.members > 1 },
		effect:   func(s *situation) { s.members-- },
	},
	{
		name: "remove-and-add", run: (*world).removeAndAdd, mishaps: commandMishaps + startMishaps + "done-twice",
		possible: func(s situation) bool { return modern(s) && s.members > 1 },
	},
	{name: "delete-member-dir", run: (*world).deleteMemberDir, possible: modern, mishaps: startMishaps},
	{name: "stale-member-dir", run: (*world).staleMemberDir, possible: modern, mishaps: "done-twice"},
	{
		name: "copy-put-back", run: (*world).kubeadmCopy, mishaps: startMishaps,
		// Of two members, neither can be replaced.
		possible: func(s situation) bool { return modern(s) && s.members != 2 },
	},
	{
		name: "force", run: (*world).forceEtcd, possible: modern, effect: func(s *situation) { s.members = 1 },
		mishaps: startMishaps + "done-twice some-hosts lost-returns",
	},
	{name: "restart-all", run: (*world).restartAll, mishaps: startMishaps + lateHost},
	{
		name: "upgrade", run: (*world).upgradeEtcd, possible: onReleased, effect: func(s *situation) { s.released = false },
		mishaps: startMishaps + "member-dir-tolerated",
	},
	{
		name: "clean-up", run: (*world).cleanUp, mishaps: "done-twice",
		possible: func(s situation) bool { return s.imported },
		effect:   func(s *situation) { s.imported = false },
	},
	{name: "fleet", run: (*world).fleet, possible: modern, late: 1},
}

func onEtcd(s situation) bool { return s.etcd }

func restorable(s situation) bool { return s.backup && !s.released }

func imported(s *situation) { s.etcd, s.imported = false, true }

func (w *world) newEtcdHost(binary string) *host {
	name, client := w.newFile("h"), testkit.FreePort(w.t)
	h := &host{name: name, dir: filepath.Join(w.dir, name), url: fmt.Sprintf("http://127.0.0.1:%d", client), data: name + "/data"}
	w.must("etcd_host %s %d %d", h, client, testkit.FreePort(w.t))
	w.equip(binary, h)
	w.hosts = append(w.hosts, h)
	return h
}

// initialCluster returns the flag that names hosts.
func initialCluster(hosts ...*host) string {
	return fmt.Sprintf("--initial-cluster $(cluster %s)", strings.Trim(fmt.Sprint(hosts), "[]"))
}

func (w *world) beginEtcd(s situation) {
	hosts := make([]*host, s.members)
	for i := range hosts {
		hosts[i] = w.newEtcdHost(binaryOf(s))
	}
	for _, h := range hosts {
		h.initial = initialCluster(hosts...)
	}
	w.boot(hosts...)
	w.adopt(new(history), span{}, hosts...)
	w.checkEtcd()
}

// etcdMembers is the answer to a request for the list of members.
type etcdMembers struct {
	Members []struct {
		Name      string
		IsLearner bool
	}
}

// checkEtcd tests the invariants of the etcd mode.
func (w *world) checkEtcd() {
	w.checkData()
	var want []string
	for _, h := range w.members {
		want = append(want, h.name)
	}
	slices.Sort(want)
	filter := fmt.Sprintf(`[.members[] | if .isLearner then "?" else .name end] | sort == ["%s"]`, strings.Join(want, `", "`))
	for _, h := range w.members {
		awaitJSON(&w.shell, "members "+h.name, filter, func(list etcdMembers) bool {
			var have []string
			for _, m := range list.Members {
				if m.IsLearner {
					return false
				}
				have = append(have, m.Name)
			}
			slices.Sort(have)
			return slices.Equal(have, want)
		})
	}
	w.unrecorded(w.awaitAgreement)
	w.checkCleared()
}
