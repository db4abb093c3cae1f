package health

import (
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
)

const (
	auditLateAfter   = time.Minute    // events pending for longer are reported as a problem
	auditMissedShown = 24 * time.Hour // how long the status reports events that were deleted unsent
)

// auditReport describes problems with a member's audit log export. auditReport contains no strings;
// see decodeReport for the reason.
type auditReport struct {
	Late    int64  `json:"late,omitempty"`    // age of the oldest pending event, in seconds
	Pending uint64 `json:"pending,omitempty"` // largest backlog of any target
	Full    int64  `json:"full,omitempty"`    // percentage of the audit log's size limit in use
	Missed  uint64 `json:"missed,omitempty"`  // events that were deleted before they were sent
}

// reportAudit returns this member's audit export problems, or nil if there are none.
func (m *Monitor) reportAudit() *auditReport {
	var r auditReport
	now := m.Env.Now()
	for _, t := range m.Exports.Status() {
		if t.Since != nil && now.Sub(*t.Since) >= auditLateAfter {
			r.Late = max(r.Late, int64(now.Sub(*t.Since)/time.Second))
			r.Pending = max(r.Pending, t.Pending)
		}
		if t.MissedAt != nil && now.Sub(*t.MissedAt) < auditMissedShown {
			r.Missed = max(r.Missed, t.Missed)
		}
	}
	if r == (auditReport{}) {
		return nil
	}
	if size, most := m.Record.Usage(); r.Late > 0 {
		r.Full = min(100*size/most, 100)
	}
	return &r
}

// auditNeeds converts a member's audit report into problems for the status.
func auditNeeds(name string, r *auditReport) (needs []admintypes.StatusNeed) {
	if r == nil {
		return nil
	}
	if r.Late > 0 {
		needs = append(needs, admintypes.Need(problem.AuditLate,
			fmt.Sprintf("%s cannot export its audit log: %d events are pending, the oldest for %s. The audit log is at %d%% of its size limit, beyond which the oldest events are deleted unsent",
				name, r.Pending, time.Duration(r.Late)*time.Second, r.Full),
			"check the --audit-to targets; `holdfast status` on that member shows which target fails and why"))
	}
	if r.Missed > 0 {
		needs = append(needs, admintypes.Need(problem.AuditMissed,
			fmt.Sprintf("%d audit events on %s were deleted before they could be sent", r.Missed, name),
			"the events are lost unless a backup of the member's data directory contains them; this problem is reported for one day"))
	}
	return needs
}

func collectExports(w MetricWriter, all []admintypes.AuditExport, now time.Time) {
	for _, t := range all {
		lag := 0.0
		if t.Since != nil {
			lag = max(now.Sub(*t.Since).Seconds(), 0)
		}
		w.Gauge("holdfast_audit_export_pending_events", "The number of audit events that have not been delivered to an --audit-to target.", float64(t.Pending), "target", t.Target)
		w.Gauge("holdfast_audit_export_lag_seconds", "The age of the oldest audit event that has not been delivered to a target.", lag, "target", t.Target)
		w.counter("holdfast_audit_export_failures_total", "The total number of failed attempts to send audit events to a target.", t.Failures, "target", t.Target)
		w.counter("holdfast_audit_export_missed_events_total", "The total number of audit events that were deleted before they could be sent to a target.", t.Missed, "target", t.Target)
	}
}
