package lifecycle

import (
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/store/state"
)

// quota fills a new prefix up to its quota. It then requires every member to enforce all quotas, which
// may have passed through restarts, restores and failovers.
func (w *world) quota() {
	w.reachLevel(state.QuotaLevel)
	prefix := w.newFile("/limited") + "/"
	w.administer("quota set %s 1KiB", prefix)
	w.eventually("on %s ctl put %sfirst %0800d", w.admin(), prefix, 0)
	for _, h := range w.members {
		list := awaitJSON(&w.shell, fmt.Sprintf("on %s quota list --endpoints $(url %[1]s) -o json", h), "all(.quotas[]; .measuring | not)", func(l admintypes.QuotaList) bool {
			return !slices.ContainsFunc(l.Quotas, func(q admintypes.Quota) bool { return q.Measuring })
		})
		if !slices.ContainsFunc(list.Quotas, func(q admintypes.Quota) bool { return q.Prefix == prefix }) {
			failf("%s lists the quotas %v, want %s among them", h, list.Quotas, prefix)
		}
		for _, q := range list.Quotas {
			if q.Used > 0 { // a recovery may have lost the first key
				w.refused("the prefix is full", "on %s ctl --endpoints $(url %[1]s) put %ssecond %0800d", h, q.Prefix, 0)
			}
		}
	}
}
