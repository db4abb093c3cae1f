package node

import (
	"fmt"
	"os"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/auditexport"
)

// newExports returns what sends the audit record to the configured places.
func (n *Node) newExports() (*auditexport.Exporter, error) {
	targets, err := n.config.Audit.Targets()
	if err != nil {
		return nil, err
	}
	host, err := os.Hostname()
	if err != nil {
		host = n.config.Name
	}
	return auditexport.New(auditexport.Options{Record: n.record, Targets: targets, Host: host, Env: n.access.authnEnv()}), nil
}

// auditWeaknesses lists the places to which the audit record is sent in plain text.
func auditWeaknesses(c *config.Config) (out []string) {
	targets, _ := c.Audit.Targets() // the start has checked them
	for _, t := range targets {
		if t.Clear {
			out = append(out, fmt.Sprintf("audit: the record is sent in plain text to %s: everybody on the way reads and changes it", t.Host))
		}
	}
	return out
}

const (
	auditLateAfter   = time.Minute    // events that wait longer need somebody
	auditMissedShown = 24 * time.Hour // how long status tells of events that were removed before they were sent
)

// auditReport says what is wrong with the places to which a member sends its audit record. It has no texts: see decodeReport.
type auditReport struct {
	Late    int64  `json:"late,omitempty"`    // since how many seconds the oldest event waits
	Pending uint64 `json:"pending,omitempty"` // at the place with the most
	Full    int64  `json:"full,omitempty"`    // percent of the room for events that wait
	Missed  uint64 `json:"missed,omitempty"`  // events that were removed before they were sent
}

// reportAudit returns nil if everything arrives.
func (s *self) reportAudit() *auditReport {
	var r auditReport
	now := s.env.Now()
	for _, t := range s.exports.Status() {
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
	if size, most := s.record.Room(); r.Late > 0 {
		r.Full = min(100*size/most, 100)
	}
	return &r
}

// auditNeeds says what somebody has to do about a member's report.
func auditNeeds(name string, r *auditReport) (needs []StatusNeed) {
	if r == nil {
		return nil
	}
	if r.Late > 0 {
		needs = append(needs, StatusNeed{
			Reason: needAuditLate,
			What: fmt.Sprintf("%s cannot send its audit record: %d events wait, the oldest for %s; the record fills %d%% of its room, and beyond that the oldest events are removed unsent",
				name, r.Pending, time.Duration(r.Late)*time.Second, r.Full),
			Remedy: "see to the place that --audit-to names: that member's log and its own `holdfast status` say which, and why",
		})
	}
	if r.Missed > 0 {
		needs = append(needs, StatusNeed{
			Reason: needAuditMissed,
			What:   fmt.Sprintf("%d events of the audit record of %s were removed before they could be sent", r.Missed, name),
			Remedy: "they are lost, unless a backup of its data directory has them; this is told for a day",
		})
	}
	return needs
}

func collectExports(e metricWriter, all []auditexport.Status, now time.Time) {
	for _, t := range all {
		lag := 0.0
		if t.Since != nil {
			lag = max(now.Sub(*t.Since).Seconds(), 0)
		}
		e.gauge("holdfast_audit_export_pending_events", "Events of the audit record that have not arrived at a target of --audit-to.", float64(t.Pending), "target", t.Target)
		e.gauge("holdfast_audit_export_lag_seconds", "How long the oldest event of the audit record waits that has not arrived at a target.", lag, "target", t.Target)
		e.counter("holdfast_audit_export_failures_total", "Failed attempts to send the audit record to a target.", t.Failures, "target", t.Target)
		e.counter("holdfast_audit_export_missed_events_total", "Events of the audit record that were removed before they could be sent to a target.", t.Missed, "target", t.Target)
	}
}
