package lifecycle

import (
	"fmt"
	"slices"
	"strings"
)

// list lets the cluster adopt a member list. From then on, the operator updates the list after each
// step, so that all later steps act on listed members.
func (w *world) list() {
	if !w.listed {
		w.must("on desk init --hosts 127.0.0.1 --out listed")
		w.listed = true
	}
	w.updateList()
}

// writeList gives the members a configuration that lists exactly them.
func (w *world) writeList() {
	var names []string
	for _, h := range w.members {
		names = append(names, h.name)
	}
	w.must("write_list %s", strings.Join(names, " "))
}

// updateList is like writeList, but also restarts the members that run without a list, and waits
// until all members have read it.
func (w *world) updateList() {
	w.writeList()
	for _, h := range w.members {
		if w.status(h).Generation == "" {
			w.stop(h)
			w.serve(h, "")
		}
	}
	const pending = "cluster-config|member-unlisted|member-waiting"
	for _, h := range w.members {
		awaitJSON(&w.shell, statusLine(h), fmt.Sprintf(`all(.needs[]; .reason | test("%s") | not)`, pending), func(s clusterStatus) bool {
			return !slices.ContainsFunc(s.Needs, func(n statusNeed) bool { return slices.Contains(strings.Split(pending, "|"), n.Reason) })
		})
	}
}

// listJoin adds a member by listing it.
func (w *world) listJoin() {
	w.list()
	w.startListed(w.newHost(false))
}

// selfReplace loses the disk of a member, and only starts its host again.
func (w *world) selfReplace() {
	w.list()
	w.startListed(w.loseDisk())
}

func (w *world) startListed(h *host) {
	w.members = append(w.members, h)
	w.writeList()
	w.serve(h, "")
	w.awaitMembers()
}
