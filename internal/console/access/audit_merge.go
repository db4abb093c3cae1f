package access

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/console/web"
	"holdfast.dev/holdfast/internal/security/audit"
)

// cursor maps the IDs of audit logs to sequence numbers.
type cursor map[string]uint64

// String returns c in the form LOG.NUMBER_LOG.NUMBER, which needs no escapes in a URL.
func (c cursor) String() string {
	var parts []string
	for _, log := range slices.Sorted(maps.Keys(c)) {
		parts = append(parts, log+"."+strconv.FormatUint(c[log], 10))
	}
	return strings.Join(parts, "_")
}

func parseCursor(text string) (cursor, error) {
	c := cursor{}
	if text == "" {
		return c, nil
	}
	for part := range strings.SplitSeq(text, "_") {
		log, number, _ := strings.Cut(part, ".")
		seq, err := strconv.ParseUint(number, 10, 64)
		if err != nil {
			return nil, web.Invalid("the address does not name a page of the audit log", "choose Audit log in the navigation")
		}
		c[log] = seq
	}
	return c, nil
}

// searched is the part of a member's search result that has not been merged yet.
type searched struct {
	member adminclient.AuditMember
	audit.Found
}

// head returns the time of the newest event that the log may still contribute.
func (s *searched) head() (t time.Time, more bool) {
	if len(s.Events) > 0 {
		return s.Events[0].Time, true
	}
	return s.Reached, s.Next != 0
}

// eventPage is a page of the merged logs.
type eventPage struct {
	Events []event // newest first
	// Reached is set if the page is not full because a member has ended its search at this time.
	Reached time.Time
	next    cursor // nil on the last page
}

// merge consumes results, which were searched from the cursor before. The page ends where any member's
// search has ended, because that member may have more events between the older events of the others.
func merge(results []searched, before cursor) (p eventPage) {
	for {
		var newest *searched
		var at time.Time
		for i := range results {
			if t, more := results[i].head(); more && (newest == nil || t.After(at)) {
				newest, at = &results[i], t
			}
		}
		if newest == nil {
			return p
		}
		if len(p.Events) == pageSize {
			break
		}
		if len(newest.Events) == 0 {
			p.Reached = at
			break
		}
		p.Events, newest.Events = append(p.Events, eventOf(newest.member, newest.Events[0])), newest.Events[1:]
	}
	p.next = cursor{}
	maps.Copy(p.next, before) // a member that did not answer keeps its position
	for _, s := range results {
		if p.next[logID(s.member)] = max(s.Next, 1); len(s.Events) > 0 {
			p.next[logID(s.member)] = s.Events[0].Seq + 1
		}
	}
	return p
}
