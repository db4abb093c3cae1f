package lifecycle

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// data is the content of a store: the revision of each key. Each key is written once.
type data map[string]int64

// newest returns the highest revision, or 0 if there is no key.
func (d data) newest() int64 {
	return slices.Max(append(slices.Collect(maps.Values(d)), 0))
}

// write is a put that the client sent.
type write struct {
	key      string
	sent     time.Time
	acked    time.Time // zero: there was no answer, so the write may or may not have happened
	revision int64     // 0 until an answer or a read shows it
}

// history is one line of writes. A restore, a failover or a copy that is put back begins a new
// history with a prefix of an existing one.
type history struct {
	number  int
	cluster string // its ID; several histories can have the same
	ref     string // the shell variable with that ID

	mu     sync.Mutex
	writes []*write
}

// bound is a revision with the shell expression that has its value in a reproduction.
type bound struct {
	revision int64
	ref      string
}

// span limits how far a store reaches into a history. The zero value allows any prefix.
type span struct{ least, most bound }

func exactly(b bound) span { return span{b, b} }

func atLeast(b bound) span { return span{least: b} }

// send notes a write before it is sent, and returns the function that notes its answer.
func (h *history) send(key string, now time.Time) (acknowledge func(revision int64, now time.Time)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	w := &write{key: key, sent: now}
	h.writes = append(h.writes, w)
	return func(revision int64, now time.Time) {
		h.mu.Lock()
		defer h.mu.Unlock()
		w.revision, w.acked = revision, now
	}
}

// ackedBefore returns the number and the highest revision of the writes acknowledged before t.
func (h *history) ackedBefore(t time.Time) (count int, revision int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, w := range h.writes {
		if !w.acked.IsZero() && w.acked.Before(t) {
			count, revision = count+1, max(revision, w.revision)
		}
	}
	return count, revision
}

// sentAfter returns a key of d that was sent after t, or "".
func (h *history) sentAfter(t time.Time, d data) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, w := range h.writes {
		if d[w.key] != 0 && w.sent.After(t) {
			return w.key
		}
	}
	return ""
}

// explain returns an error unless d is a prefix of the history that ends within s. An unanswered
// write that d contains has happened, and is required from then on.
func (h *history) explain(d data, s span) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	newest := d.newest()
	if s.most.revision != 0 && newest > s.most.revision {
		return fmt.Errorf("it reaches revision %d, beyond %d", newest, s.most.revision)
	}
	reach := max(newest, s.least.revision)
	foreign := maps.Clone(d)
	for _, w := range h.writes {
		revision, present := d[w.key]
		delete(foreign, w.key)
		switch {
		case w.revision == 0:
		case present && revision != w.revision:
			return fmt.Errorf("%s has revision %d instead of %d", w.key, revision, w.revision)
		case !present && w.revision <= reach:
			return fmt.Errorf("%s of revision %d is missing, although all up to %d is due", w.key, w.revision, reach)
		}
	}
	if len(foreign) > 0 {
		return fmt.Errorf("%s was never written in this history", slices.Min(slices.Collect(maps.Keys(foreign))))
	}
	for _, w := range h.writes {
		if w.revision == 0 {
			w.revision = d[w.key]
		}
	}
	return nil
}

// branch returns a history that begins with the writes in d.
func (h *history) branch(d data) *history {
	h.mu.Lock()
	defer h.mu.Unlock()
	next := new(history)
	for _, w := range h.writes {
		if d[w.key] != 0 {
			next.writes = append(next.writes, &write{w.key, w.sent, w.acked, d[w.key]})
		}
	}
	return next
}

// renumbered returns the keys of d with the revisions that they have in this history. A restore
// into a running Consul cluster gives keys new indexes.
func (h *history) renumbered(d data) data {
	h.mu.Lock()
	defer h.mu.Unlock()
	former := maps.Clone(d)
	for _, w := range h.writes {
		if d[w.key] != 0 && w.revision != 0 {
			former[w.key] = w.revision
		}
	}
	return former
}

// certificate is a certificate that the operator issued, in the directory of its name.
type certificate struct {
	name, authority string
	grant           string // shell variable with the ID of the grant that it came from, if any
	changed         int    // the step that issued, renewed or revoked it last
	revoked         bool
	renewed         bool // the directory "previous" below it has the certificate before the last renewal
}

// ciphertext is a file with a value that was encrypted with a KMS key.
type ciphertext struct {
	file, key string
	step      int
}

// ledger is the state beside the keys that an operator relies on.
type ledger struct {
	certificates []*certificate
	credentials  []*credential
	ciphertexts  []ciphertext
	programs     []*program
	declarations []declaration
}

// rollBack applies a point-in-time recovery to the end of a step: later certificates are unknown to
// the cluster, but revocations and KMS keys only move forward.
func (l *ledger) rollBack(step int) {
	l.certificates = slices.DeleteFunc(l.certificates, func(c *certificate) bool {
		return c.changed > step && !c.revoked
	})
	// A mishap ends with a check, so the restored time can be before or after the next step's command.
	l.programs = slices.DeleteFunc(l.programs, func(p *program) bool { return p.added == step+1 && !p.removed })
}

// cutOff applies the restore of a single file from a step, which contains nothing later.
func (l *ledger) cutOff(step int) {
	l.certificates = slices.DeleteFunc(l.certificates, func(c *certificate) bool { return c.changed >= step })
	l.credentials = slices.DeleteFunc(l.credentials, func(c *credential) bool { return c.changed >= step })
	l.ciphertexts = slices.DeleteFunc(l.ciphertexts, func(c ciphertext) bool { return c.step >= step })
	l.programs = slices.DeleteFunc(l.programs, func(p *program) bool { return max(p.added, p.ended) >= step })
	l.declarations = slices.DeleteFunc(l.declarations, func(d declaration) bool { return d.step >= step })
}
