package access

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/console/web"
	"holdfast.dev/holdfast/internal/security/audit"
)

// auditRefresh is how often the newest page asks the members for new events.
const auditRefresh = 2 * time.Second

// localTime is the format of a datetime-local input.
const localTime = "2006-01-02T15:04"

// auditView is the state of the audit log page, which its URL holds.
type auditView struct {
	audit.Filter
	Form   url.Values
	before cursor // empty on the newest page
}

func parseAuditView(r *web.Request) (v auditView, err error) {
	v.Form = r.Form
	v.Filter = audit.Filter{Actor: r.Form.Get("actor"), Action: r.Form.Get("action"), Outcome: r.Form.Get("outcome"), Text: r.Form.Get("q")}
	if !audit.ValidOutcome(v.Outcome) {
		return v, web.Invalid("the address names an unknown outcome", "the outcome must be asked, done or refused")
	}
	for name, into := range map[string]*time.Time{"since": &v.Since, "until": &v.Until} {
		if text := r.Form.Get(name); text != "" {
			if *into, err = time.ParseInLocation(localTime, text, r.Location); err != nil {
				return v, web.Invalid("the time range is malformed", "enter times such as 2026-01-31 14:00")
			}
		}
	}
	v.Since, _ = occurrences(v.Since)
	_, v.Until = occurrences(v.Until)
	v.before, err = parseCursor(r.Form.Get("before"))
	return v, err
}

// occurrences returns the first and the last instant with the local time of t. They differ only in
// the hour that is repeated when daylight saving time ends.
func occurrences(t time.Time) (first, last time.Time) {
	inZoneAfter := func(d time.Duration) time.Time {
		_, own := t.Zone()
		_, offset := t.Add(d).Zone()
		if other := t.Add(time.Duration(own-offset) * time.Second); other.Format(localTime) == t.Format(localTime) {
			return other
		}
		return t
	}
	return inZoneAfter(-24 * time.Hour), inZoneAfter(24 * time.Hour)
}

// URL returns path with the filter of v and further pairs of a name and a value.
func (v auditView) URL(path string, pairs ...string) string {
	for _, name := range []string{"q", "actor", "action", "outcome", "since", "until"} {
		pairs = append(pairs, name, v.Form.Get(name))
	}
	return web.URL(path, pairs...)
}

// Filtered reports whether v hides any events.
func (v auditView) Filtered() bool { return v.Filter != audit.Filter{} }

// Older reports whether v is a page after the newest.
func (v auditView) Older() bool { return len(v.before) > 0 }

// Live reports whether new events can appear on the page.
func (v auditView) Live() bool { return !v.Older() && (v.Until.IsZero() || v.Until.After(time.Now())) }

// Flags returns the flags of `holdfast audit show` for the filter.
func (v auditView) Flags() []string {
	stamp := func(t time.Time) string {
		if t.IsZero() {
			return ""
		}
		return t.Format(time.RFC3339)
	}
	return flags("--actor", v.Actor, "--action", v.Action, "--outcome", v.Outcome, "--search", v.Text, "--since", stamp(v.Since), "--until", stamp(v.Until))
}

// showAuditLog serves the page around the events, which listEvents serves.
func showAuditLog(r *web.Request) (web.View, error) {
	v, err := parseAuditView(r)
	if err != nil {
		return web.View{}, err
	}
	source := v.URL("audit/events", "before", v.before.String())
	return web.View{Template: "audit", Title: "Audit log", Data: map[string]any{
		"View": v, "Source": source, "Zone": cmp.Or(r.Location.String(), "your time zone"),
		"Outcomes": []string{audit.Refused, audit.Asked, audit.Done},
		// A changed filter resumes the list, so it must also replace the button that paused the list.
		"PauseID": fmt.Sprintf("audit-pause-%x", crc32.ChecksumIEEE([]byte(source))),
	}}, nil
}

// listEvents serves one page of events. The newest page continues with the parameter seen, which holds
// the number of the newest event of each log, and is read again only if a later event matches.
func listEvents(r *web.Request) (web.View, error) {
	v, err := parseAuditView(r)
	if err != nil {
		return web.View{}, err
	}
	seen, err := parseCursor(r.Form.Get("seen"))
	if err != nil {
		return web.View{}, err
	}
	logs, err := findLogs(r)
	if denied(err) && len(seen) > 0 {
		// The denial will replace the events, so its retries must ask for a whole page.
		return web.View{Template: "audit-unchanged", Next: v.URL("audit/events")}, nil
	}
	if err != nil {
		return web.View{}, err
	}
	view := web.View{Template: "audit-unchanged"}
	if len(seen) == 0 || logs.changed(r.Context(), v.Filter, seen) {
		if view.Data, err = readEvents(r.Context(), logs, v); err != nil {
			return web.View{}, err
		}
		view.Template = "audit-events"
	}
	if v.Live() {
		view.Refresh, view.Next = auditRefresh, v.URL("audit/events", "seen", logs.newest().String())
	}
	return view, nil
}

// readEvents returns the data of the template "audit-events".
func readEvents(ctx context.Context, logs *auditLogs, v auditView) (map[string]any, error) {
	results, err := logs.search(ctx, v.Filter, v.before)
	if err != nil {
		return nil, err
	}
	page := merge(results, v.before)
	data := map[string]any{"View": v, "Page": page, "Gaps": logs.gaps(ctx), "Scopes": logs.scopes()}
	var names []string
	for _, result := range results {
		names = append(names, result.member.Name)
	}
	slices.Sort(names)
	if data["Members"] = strings.Join(names, ", "); page.next != nil {
		data["Next"] = v.URL("audit", "before", page.next.String())
	}
	return data, nil
}

// event is an audit event and its origin.
type event struct {
	audit.Event
	Log, Member, MemberID string
}

func eventOf(m adminclient.AuditMember, e audit.Event) event {
	return event{e, logID(m), m.Name, m.Member}
}

// Actor returns the most specific name of the event's principal.
func (e event) Actor() string { return cmp.Or(e.User, e.Token, e.Principal()) }

// SameActor returns the actor for which a search finds all events of the event's principal.
func (e event) SameActor() string { return cmp.Or(e.User, e.Token, e.Holder()) }

// issuedNumber matches the issuer and the serial number that precede the name of a new certificate.
var issuedNumber = regexp.MustCompile(`^(\S+ certificate) [0-9a-f]+/[0-9a-f]+ of `)

// Object returns the beginning of the event's subject, for a table cell.
func (e event) Object() string {
	const shown = 360 // a denial ends with its key, and must fit
	subject := admintypes.ShortenIssuers(issuedNumber.ReplaceAllString(e.Subject, "$1 of "))
	if text := []rune(subject); len(text) > shown {
		return string(text[:shown]) + "…"
	}
	return subject
}

func showEvent(r *web.Request) (web.View, error) {
	seq, err := strconv.ParseUint(r.Form.Get("seq"), 10, 63)
	if err != nil || seq == 0 {
		return web.View{}, web.Invalid("the address does not name an audit event", "choose an event from the audit log")
	}
	logs, err := findLogs(r)
	if err != nil {
		return web.View{}, err
	}
	at := slices.IndexFunc(logs.members, func(m adminclient.AuditMember) bool { return logID(m) == r.Form.Get("log") })
	switch {
	case at < 0 && len(logs.missing) > 0:
		return web.View{}, logs.missing[0].err
	case at < 0:
		return web.View{}, web.NotFound("no member has this audit log", "the member may have been removed")
	}
	m := logs.members[at]
	found, err := logs.ask(r.Context(), m, audit.Query{After: seq - 1, Before: seq + 1, Limit: 1})
	switch {
	case err != nil:
		return web.View{}, err
	case len(found.Events) == 0:
		return web.View{}, web.NotFound("the audit log does not contain this event", "a member deletes its oldest events when the log is full")
	}
	e := eventOf(m, found.Events[0])
	return web.View{Template: "audit-event", Title: fmt.Sprintf("Event %s/%d", e.Member, e.Seq), Data: map[string]any{
		"Event": e, "Exact": e.Time.Format(time.RFC3339Nano), "After": e.Time.Add(time.Nanosecond).Format(time.RFC3339Nano),
		"Until": e.Time.Add(time.Minute).In(r.Location).Format(localTime),
	}}, nil
}
