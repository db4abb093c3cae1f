package main

import (
	"fmt"
	"slices"
	"strings"

	sizes "holdfast.dev/holdfast/internal/testutil/sample"
)

// guaranteedRows selects the workloads that the guarantee about overload covers.
const guaranteedRows = "busy-idle,busy-backlog,busy-lists,busy-logins,consul-busy-*"

// guaranteeRounds returns the number of rounds in `make verify`, or in `make search`.
func guaranteeRounds() int { return sizes.Pick(1, overloadRounds) }

// guarantee returns the figures for the overload scenario of the reliability page, in the form that
// `make verify` reports. It judges only the limits that need no rival.
func (r *results) guarantee() string {
	var w strings.Builder
	var all rounds
	var misses []string
	judged := 0
	for _, load := range slices.Concat(overloadWorkloads(false)...) {
		ours := r.samples(load.name, holdfast)
		if len(ours) == 0 || load.command == revoke {
			continue
		}
		for _, row := range load.rows {
			if row.target.absolute && r.verdict(load, row) != met {
				misses = append(misses, fmt.Sprintf("%s in `%s`", row.label, load.name))
			}
		}
		all, judged = append(all, ours...), judged+1
	}
	if judged == 0 {
		return ""
	}
	fmt.Fprint(&w, "\nfigure overload: ")
	if len(misses) > 0 {
		fmt.Fprintf(&w, "**Missed.** These limits were exceeded: %s. ", strings.Join(misses, "; "))
	}
	worst := func(m metric) float64 { return slices.Max(all.values(m)) }
	fmt.Fprintf(&w, "The worst of %d rounds had %.0f elections, %.0f lost leases or sessions, a p99 of %.0f ms, %.0f MiB, and %.2f s until the members were healthy.\n",
		len(all), worst(elections), worst(lostLeases), worst(p99), worst(memory), worst(recovery))
	fmt.Fprintf(&w, "overload workloads judged: %d\n", judged)
	return w.String()
}
