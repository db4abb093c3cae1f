package node

import (
	"cmp"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/authn"
)

// Limits for refused handshakes in the audit record. Any client can cause refusals, and the record deletes its oldest files when it is full:
// without limits an attacker could make it lose older events.
const (
	refusalBurst  = 20
	refusalRefill = 10 * time.Second // one more event is allowed after this time
	refusalText   = 256              // maximum bytes of each text that comes from the client
)

// refusals writes refused handshakes to the audit record. Handshakes with and without a certificate have separate budgets, so that many refusals
// without one do not hide a certificate. The next event says how many refusals were left out.
type refusals struct {
	note func(audit.Event)
	now  func() time.Time

	mu      sync.Mutex
	budgets [2]refusalBudget // without a certificate, with one
	// public has the budgets of the public port: one for each proven credential, and one for all others under "".
	public map[string]*refusalBudget
}

type refusalBudget struct {
	spent  int
	since  time.Time // when spent was last refilled
	missed int
}

// take reports whether one more event may be written, and how many were left out since the last one.
func (b *refusalBudget) take(now time.Time) (missed int, ok bool) {
	if b.spent == 0 || now.Before(b.since) {
		b.since = now
	}
	back := min(int(now.Sub(b.since)/refusalRefill), b.spent)
	b.spent -= back
	b.since = b.since.Add(time.Duration(back) * refusalRefill)
	if b.spent >= refusalBurst {
		b.missed++
		return 0, false
	}
	b.spent++
	missed, b.missed = b.missed, 0
	return missed, true
}

// add records one refusal. It is called where connections are accepted, so it does not wait for the disk.
func (r *refusals) add(f authn.Refusal) {
	now := r.now()
	kind := 0
	if f.Serial != "" {
		kind = 1
	}
	r.mu.Lock()
	missed, ok := r.budgets[kind].take(now)
	r.mu.Unlock()
	if !ok {
		return
	}
	reason := f.Reason
	if f.Err != nil {
		reason = cmp.Or(reason, f.Err.Error())
	}
	e := audit.Event{
		Time: now, Action: "handshake", Who: cmp.Or(clip(f.Subject), "nobody"), Outcome: cmp.Or(clip(reason), "refused"),
		Subject: fmt.Sprintf("%s side, from %s", f.Side, f.Remote),
	}
	if f.ServerName != "" {
		e.Subject += fmt.Sprintf(", for %q", clip(f.ServerName))
	}
	if kind == 1 {
		e.Certificate = clip(f.Issuer) + "/" + clip(f.Serial)
	}
	e.Subject += more(missed)
	r.note(e)
}

// maxPublicBudgets bounds refusals.public. Further credentials share one budget.
const maxPublicBudgets = 10_000

// addPublic records the refusal of a request at the public port with note.
func (r *refusals) addPublic(f authority.PublicRefusal, note func(audit.Event)) {
	now, key := r.now(), ""
	r.mu.Lock()
	if r.public == nil {
		r.public = map[string]*refusalBudget{}
	}
	if len(r.public) >= maxPublicBudgets {
		maps.DeleteFunc(r.public, func(_ string, b *refusalBudget) bool {
			return b.missed == 0 && now.Sub(b.since) > refusalBurst*refusalRefill
		})
	}
	if f.Proven && (r.public[f.Credential] != nil || len(r.public) < maxPublicBudgets) {
		key = f.Credential
	}
	if r.public[key] == nil {
		r.public[key] = new(refusalBudget)
	}
	missed, ok := r.public[key].take(now)
	r.mu.Unlock()
	if ok {
		note(audit.Event{Time: now, Action: f.Action, Who: clip(f.Credential), Certificate: f.Certificate, Outcome: clip(f.Reason), Subject: "public port, from " + f.Remote + more(missed)})
	}
}

// flush writes an event with the number of refusals that were left out since the last one.
func (r *refusals) flush() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.budgets {
		if b := &r.budgets[i]; b.missed > 0 {
			r.note(audit.Event{Time: r.now(), Action: "handshake", Who: "nobody", Outcome: "refused", Subject: "the end" + more(b.missed)})
			b.missed = 0
		}
	}
	for credential, b := range r.public {
		if b.missed > 0 {
			r.note(audit.Event{Time: r.now(), Action: "public port", Who: cmp.Or(clip(credential), "nobody"), Outcome: "refused", Subject: "the end" + more(b.missed)})
			b.missed = 0
		}
	}
}

func more(missed int) string {
	if missed == 0 {
		return ""
	}
	return fmt.Sprintf(" (%d more were refused before)", missed)
}

// clip shortens a text that comes from the client.
func clip(s string) string { return strings.ToValidUTF8(s[:min(len(s), refusalText)], "") }
