// Package health assesses a cluster for `holdfast status`, the metrics and the console.
//
// Members exchange reports about themselves. A Monitor derives problems from these reports, and then
// runs the checks of its Mode. A check that cannot read its data is a problem too. Checks read the
// local state, so that the status is available without a quorum.
package health
