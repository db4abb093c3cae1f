package lifecycle

import (
	_ "embed"
	"fmt"
	"net/http"
	"strings"
	"sync"

	"holdfast.dev/holdfast/internal/api/problem"
)

//go:embed listed.sh
var listedPrelude string

// disksLost lets a round of faults also lose a minority of the disks.
const disksLost = "disks-lost"

// listedMode is `holdfast server` on hosts that have a member list from their first start, and that
// bootstrap, join and recover without an admin's command.
var listedMode = &mode{
	name: "listed", steps: listedSteps, prelude: listedPrelude,
	mishaps:    []*mishap{listed(mishap{name: disksLost}, 1)},
	starts:     []situation{{members: 1}, {members: 2}, {members: 3}, {members: 5}},
	roundSeeds: 64, planLength: 8,
	spared: func(situation, *step) bool { return false },
	begin:  (*world).beginListed, check: (*world).checkListed,
}

var listedSteps = []*step{
	{name: "bootstrap-late-host", run: (*world).bootstrapWithLateHost, effect: bootstrapped},
	{name: "bootstrap-founder-lost", run: (*world).bootstrapWithLostFounder, effect: bootstrapped},
	{
		name: "bootstrap-under-faults", run: (*world).bootstrapUnderFaults, mishaps: disksLost,
		effect: func(s *situation) { *s = situation{members: max(s.members, 3), relayed: true} },
	},
	{name: "faults", run: (*world).faults, mishaps: disksLost, possible: func(s situation) bool { return s.relayed }},
	{name: "adopt-list", run: (*world).adoptList, effect: bootstrapped},

	{name: "twin", run: (*world).twin, possible: sized(1, 1)},
	{name: "grow", run: (*world).grow, possible: sized(1, 3), effect: func(s *situation) { s.members += 2 }},
	{name: "scale-down", run: (*world).scaleDown, possible: sized(3, 5), effect: func(s *situation) { s.members-- }},
	{name: "readmit", run: (*world).readmit, possible: sized(3, 5)},
	{name: "lose-disk", run: (*world).loseListedDisk, possible: sized(3, 5)},

	{name: "force-survivor", run: (*world).forceSurvivor, possible: sized(3, 5)},
	{name: "force-unneeded", run: (*world).forceUnneeded, possible: sized(2, 2)},
	{name: "force-new-cluster", run: (*world).forceNewCluster, possible: sized(2, 5)},
	{name: "restore", run: (*world).restoreListed, possible: sized(2, 5)},
	{name: "import", run: (*world).importListed, possible: sized(2, 5), effect: func(s *situation) { s.staged = false }},
	{name: "revoke-secret", run: (*world).revokeSecret, possible: sized(3, 5)},
	{
		name: "revoke-host", run: (*world).revokeHost, effect: func(s *situation) { s.staged = true },
		possible: func(s situation) bool { return sized(3, 5)(s) && !s.staged },
	},
}

func bootstrapped(s *situation) { *s = situation{members: 3} }

// sized returns the precondition of a procedure for a range of sizes. Behind relays, only faults occur.
func sized(least, most int) func(situation) bool {
	return func(s situation) bool { return !s.relayed && least <= s.members && s.members <= most }
}

// site is what the members of the listed mode share.
type site struct {
	secret  string // the file of the join secret
	code    string // the file of the recovery code; empty until the first backup
	force   string // the key "force" of the cluster section, with its value
	entries int    // of the list so far
	staged  bool   // as in situation

	relays   *relays  // nil: the members connect directly
	clusters sync.Map // has the ID of each cluster that has acknowledged a write under faults
	deck     []fault  // the kinds of fault that come next
}

func (w *world) beginListed(s situation) {
	w.desk = w.namedHost("desk", false)
	w.newSite(s.members)
	w.beginHistory()
}

// newSite abandons the cluster, and lays out empty hosts with a new join secret.
func (w *world) newSite(size int) {
	w.pauseWrites()
	w.crash(w.members...)

	dir := w.newFile("site")
	w.must("on desk init --hosts 127.0.0.1 --out %s", dir)
	w.site = &site{secret: dir + "/join-secret"}
	w.members = nil
	for range size {
		w.addListedHost()
	}
}

func (w *world) addListedHost() {
	h := w.newHost(false)
	h.entry = fmt.Sprint("m", w.site.entries)
	w.site.entries++
	w.members = append(w.members, h)
}

// beginHistory waits for the cluster of a new site, and lets the client write to it.
func (w *world) beginHistory() {
	w.continueFrom(new(history), bound{})
	w.awaitWrites(1)
}

// continueFrom waits for a cluster that must have the writes of parent up to kept, and adopts it.
func (w *world) continueFrom(parent *history, kept bound) {
	w.startSite()
	w.adopt(parent, atLeast(kept), w.members...)
}

// configure writes the files of all members.
func (w *world) configure() {
	relays := w.site.relays
	var list []string
	for _, h := range w.members {
		list = append(list, fmt.Sprintf("'%s=%s'", h.entry, relays.address(h, publicPort)))
	}

	for _, h := range w.members {
		text := fmt.Sprintf("cluster: {members: [%s], secret-file: $W/%s, %s}", strings.Join(list, ", "), w.site.secret, w.site.force)
		if relays != nil {
			text += fmt.Sprintf("\nadvertise: {peer: 'https://%s'}", relays.address(h, peerPort))
		}
		w.must(`configure %s "%s"`, h, text)
	}
}

func listedArguments(h *host) string {
	return fmt.Sprintf("server $(listed_flags %s) --name %s %s", h, h.entry, h.extraFlags)
}

func (w *world) startHosts(hosts ...*host) {
	for _, h := range hosts {
		w.start(h, listedArguments(h))
	}
}

// launchSite writes the files, and starts the members that are not running.
func (w *world) launchSite() {
	w.configure()
	for _, h := range w.members {
		if !h.Running() {
			w.startHosts(h)
		}
	}
}

// startSite is like launchSite, and waits until the members agree and report no problem.
func (w *world) startSite() {
	w.launchSite()
	for _, h := range w.members {
		w.read(h) // It fails at once if the member has exited.
	}
	w.awaitAgreement()

	for _, h := range w.members {
		w.awaitQuickly(fmt.Sprintf(`is 'all(.needs[]; .reason == "%s")' %s`, problem.RemovedHostAccess.Reason, statusLine(h)), func() error {
			for _, need := range w.ownStatus(h).Needs {
				if need.Reason != problem.RemovedHostAccess.Reason {
					return fmt.Errorf("%s reports %+v", h, need)
				}
			}
			return nil
		})
	}
}

// ownStatus returns the status of a member, which needs no quorum.
func (w *world) ownStatus(h *host) (s clusterStatus) {
	w.unrecorded(func() {
		w.awaitQuickly(statusLine(h), func() error { return h.call(http.MethodGet, "/holdfast/v1/status", nil, &s) })
	})
	return s
}

// awaitReport waits until `holdfast status --check` fails on a host with a text.
func (w *world) awaitReport(h *host, format string, args ...any) {
	w.eventually(`reports %s "%s"`, h, fmt.Sprintf(format, args...))
}

// wipeHosts crashes hosts, and deletes their disks.
func (w *world) wipeHosts(hosts ...*host) {
	for _, h := range hosts {
		w.crash(h)
		w.must("wipe %s", h)
	}
}

// settleWrites pauses the client, and returns the newest acknowledged write once all members have it.
func (w *world) settleWrites() bound {
	w.pauseWrites()
	for _, h := range w.members {
		w.read(h)
	}
	return w.acknowledged()
}

// checkListed tests the invariants: the members have all acknowledged writes and one generation, and
// none has logged the join secret.
func (w *world) checkListed() {
	w.checkData()

	generation := w.ownStatus(w.admin()).Generation
	for _, h := range w.members {
		if got := w.ownStatus(h).Generation; got != generation {
			failf("%s has the generation %s, but %s has %s", h, got, w.admin(), generation)
		}
	}
	w.checkSecretUnlogged()
}

func (w *world) checkSecretUnlogged() {
	for _, h := range w.members {
		w.refused("the join secret must not be logged", "contains_secret %s %s/log*", w.site.secret, h)
	}
}
