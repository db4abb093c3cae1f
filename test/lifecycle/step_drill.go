package lifecycle

import (
	"fmt"
	"slices"
	"strings"
)

// drill rehearses a planned failover and abandons it.
func (w *world) drill() { w.rehearse("") }

// drillLost rehearses a failover while the cluster is down. If the released version has promoted the
// standby, the hosts are upgraded before the failover is abandoned.
func (w *world) drillLost() { w.rehearse("--lost") }

func (w *world) rehearse(flags string) {
	h, members, production, lost := w.standbys[0], w.members, w.history, flags != ""
	usual, token := h.arguments, w.newFile("token")
	promote := fmt.Sprintf("on %s standby promote --data-dir $W/%[1]s/data --code-file %s %s", h, w.backups.code, flags)
	w.must("on %s ca grant web --to %s --profile client >%[2]s", w.admin(), token)
	if !h.released {
		w.must("rm -f %s/admin/key.pem", h) // as the standby recommends
		w.must("%s --dry-run", promote)
		w.awaitWrites(1)
	}
	w.pauseWrites()
	w.awaitStandby(h, w.now())
	if lost {
		w.crash(members...)
	}
	w.must("%s", promote)
	w.adopt(production, atLeast(w.acknowledged()), h)
	w.awaitWrites(1)
	if w.discovery.agents != nil {
		w.checkDiscovery()
	}
	if !h.released {
		w.checkGrant(h, token, !lost)
	}
	if w.backups.scheduled {
		w.awaitCovered(w.now())
	}
	w.pauseWrites()
	w.stop(h)
	drill := w.history
	w.members, w.history, w.standbys = members, production, w.standbys[1:]
	if lost {
		for _, m := range members {
			w.start(m, fmt.Sprintf("server $(flags %s)", m))
		}
		w.resumeWrites()
		w.awaitWrites(1)
	}
	if h.released {
		planned := w.mishap
		w.mishap = new(mishap)
		w.upgrade()
		w.install(h)
		w.mishap = planned
	}
	w.abandon(h, usual)
	if w.backups.scheduled {
		w.awaitCovered(w.now())
		if r := w.must("on desk backup verify %s", w.allCodes()); strings.Contains(r.text(), drill.cluster) {
			failf("`backup verify` refers to the abandoned cluster; %s", r)
		}
	}
}

// abandon makes a stopped, promoted member a standby again, with its usual command line.
func (w *world) abandon(h *host, usual string) {
	if !strings.Contains(usual, "--replace") {
		w.start(h, usual+" --replace")
		w.awaitExit(h)
		w.must("logged %s 'holdfast standby abandon'", h)
	}
	w.perform(command{host: h, others: w.members, arguments: "standby abandon --yes --data-dir $W/$HOST/data $(kek $HOST) --endpoints " + w.endpoints()})
	w.start(h, usual)
	w.standbys = slices.Concat([]*host{h}, w.standbys)
	w.resumeWrites()
	w.awaitWrites(1)
}

// checkGrant requires that a request token works after a failover, or else is listed as invalidated.
func (w *world) checkGrant(h *host, token string, kept bool) {
	request := fmt.Sprintf("on desk cert issue web --token-file %s --profile client --name %[1]s --out %[1]s.out", token)
	marked := fmt.Sprintf("on %s ca grants | grep ' %s .*invalidated'", h, token)
	if !kept {
		request, marked = marked, request
	}
	w.must("%s", request)
	w.refused("a token is either usable or invalidated", "%s", marked)
}

// roundTrip fails over and back, and makes the standby's host a standby again, as
// docs/cluster/failover.md describes. The standby's key file is deleted first.
func (w *world) roundTrip() {
	h := w.standbys[0]
	usual := strings.ReplaceAll(h.arguments, " --replace", "")
	w.must("rm -f %s/admin/key.pem", h)
	w.takeOver()
	w.check()
	w.failBack()
	w.stop(h)
	if h.arguments != usual { // a --replace that is left over has no effect
		w.start(h, usual)
		w.awaitExit(h)
	}
	w.start(h, usual+" --replace")
	w.former, w.standbys = formerCluster{}, append(w.standbys, h)
}
