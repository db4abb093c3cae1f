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

// Rate limits for rejected handshakes in the audit log. Any client can cause a rejection, and a
// full audit log deletes its oldest files, so without limits an attacker could push out older
// events.
const (
	refusalBurst  = 20
	refusalRefill = 10 * time.Second // interval at which the budget gains one event
	refusalText   = 256              // maximum length in bytes of each client-supplied string
)

// refusals writes rejected handshakes to the audit log. Handshakes with and without a certificate
// have separate budgets, so that a flood of anonymous attempts cannot hide a rejected certificate.
// Each event includes the number of rejections suppressed since the previous event.
type refusals struct {
	note func(audit.Event)
	now  func() time.Time

	mu      sync.Mutex
	budgets [2]refusalBudget // without and with a certificate
	// public holds the budgets of the public port: one for each authenticated credential, and a
	// shared budget under "" for all other requests.
	public map[string]*refusalBudget
}

type refusalBudget struct {
	spent  int
	since  time.Time // when spent was last refilled
	missed int
}

// take reports whether another event may be written, and returns the number of events suppressed
// since the last write.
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

// add records one rejection. The method is called while accepting connections and therefore does
// not block on disk I/O.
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
	e.Subject += suppressedSuffix(missed)
	r.note(e)
}

// maxPublicBudgets bounds refusals.public. Further credentials share one budget.
const maxPublicBudgets = 10_000

// addPublic calls note to record a rejected request on the public port.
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
		note(audit.Event{Time: now, Action: f.Action, Who: clip(f.Credential), Certificate: f.Certificate, Outcome: clip(f.Reason), Subject: "public port, from " + f.Remote + suppressedSuffix(missed)})
	}
}

// flush writes an event for each budget with the number of rejections suppressed since its last
// event.
func (r *refusals) flush() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.budgets {
		if b := &r.budgets[i]; b.missed > 0 {
			r.note(audit.Event{Time: r.now(), Action: "handshake", Who: "nobody", Outcome: "refused", Subject: "the end" + suppressedSuffix(b.missed)})
			b.missed = 0
		}
	}
	for credential, b := range r.public {
		if b.missed > 0 {
			r.note(audit.Event{Time: r.now(), Action: "public port", Who: cmp.Or(clip(credential), "nobody"), Outcome: "refused", Subject: "the end" + suppressedSuffix(b.missed)})
			b.missed = 0
		}
	}
}

func suppressedSuffix(missed int) string {
	if missed == 0 {
		return ""
	}
	return fmt.Sprintf(" (%d more were refused before)", missed)
}

// clip truncates a client-supplied string.
func clip(s string) string { return strings.ToValidUTF8(s[:min(len(s), refusalText)], "") }
