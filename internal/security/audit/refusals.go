package audit

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
)

// Any client can cause a refusal, so refusals are limited in three steps:
//
//  1. After sourceBurst refusals, a source's refusals are only counted, and are written as summaries
//     at growing intervals.
//  2. The sources of each CallerClass share a budget of bytes. It refills at a rate that is
//     proportional to the space that remains, so a long flood is sampled ever more thinly instead of
//     filling the space. Refusals that exceed the budget are summarized together.
//  3. Nothing is written beyond Options.RefusalBytes. That space is additional to
//     Options.KeepBytes; see retention.go.
const (
	sourceBurst  = 20
	sourceExpiry = 15 * time.Minute // a source that is idle for this long starts again
	maxSources   = 1024             // per CallerClass

	firstSummary = 10 * time.Second
	lastSummary  = time.Hour
	sweepEvery   = 5 * time.Second

	budgetBurst   = 256 << 10           // bytes
	budgetHorizon = 30 * 24 * time.Hour // the current rate would use the remaining space in this time

	// eventOverhead is the most that the sequence number and a frame add to an event.
	eventOverhead = 20 + frameOverhead + 8
)

// CallerClass states how far a refused caller is known. A flood does not use up the budget of callers
// with another CallerClass.
type CallerClass uint8

const (
	Unverified CallerClass = iota // any client could have caused the refusal
	Presented                     // the client presented a certificate that was rejected
	Verified                      // the caller holds a valid credential
	numCallerClasses
)

// Source identifies the cause of a refusal for rate limiting. Events with the same Action and Source
// share a limit, so Key must not contain anything that the caller can choose freely.
type Source struct {
	CallerClass CallerClass
	Key         string
}

// isRefusal reports whether e records a request that was refused or has failed.
func (e *Event) isRefusal() bool {
	return e.Outcome != "" && e.Outcome != "asked" && e.Outcome != "done" && !strings.HasPrefix(e.Action, "audit events ")
}

// RefusalStats describes the refusals since the log was opened.
type RefusalStats struct {
	Total      uint64
	Summarized uint64 // refusals that were not written as individual events
	Bytes      int64  // space that refusals occupy in the log
	Limit      int64  // Options.RefusalBytes
}

// Refusals returns the current statistics.
func (r *Record) Refusals() RefusalStats {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.refusals.RefusalStats
}

// refusalLimiter decides which refusals are written. It is protected by Record.mu.
type refusalLimiter struct {
	RefusalStats
	reserved int64 // space for events that have been admitted but not written
	groups   [numCallerClasses]refusalGroup
}

// refusalGroup holds the sources of one CallerClass.
type refusalGroup struct {
	sources map[[2]string]*tally // by action and key
	rest    tally                // refusals that did not fit into the budget or into sources
	spent   float64              // bytes of budgetBurst in use
	spentAt time.Time
}

// tally counts the refusals that the next summary stands for.
type tally struct {
	seen        int // individual events, up to sourceBurst
	summaries   int
	count       uint64
	first, last time.Time
	sample      Event // the most recent refusal
}

func (t *tally) add(n uint64, first, last time.Time) {
	if t.count == 0 || first.Before(t.first) {
		t.first = first
	}
	if t.count == 0 || last.After(t.last) {
		t.last = last
	}
	t.count += n
}

func (t *tally) due(now time.Time) bool {
	return now.Sub(t.first) >= wait.Backoff{First: firstSummary, Limit: lastSummary}.Delay(t.summaries)
}

func (t *tally) idle(now time.Time) bool { return t.count == 0 && now.Sub(t.last) >= sourceExpiry }

// summary returns e as the summary of t.
func (t *tally) summary(e Event, now time.Time) Event {
	const layout = time.RFC3339
	e.Time = now.UTC().Round(0)
	e.Subject = strings.TrimSpace(fmt.Sprintf("%s (summary of %d refusals from %s to %s)", e.Subject, t.count, t.first.UTC().Format(layout), t.last.UTC().Format(layout)))
	return e
}

// admit counts a refusal, and reports whether to write it as an individual event.
func (l *refusalLimiter) admit(e *Event, now time.Time) bool {
	l.Total++
	class := min(e.Source.CallerClass, Verified)
	g, key := &l.groups[class], [2]string{e.Action, e.Source.Key}
	t := g.sources[key]
	if t == nil && len(g.sources) < maxSources {
		if t = new(tally); g.sources == nil {
			g.sources = map[[2]string]*tally{}
		}
		g.sources[key] = t
	}
	switch {
	case t == nil:
		g.rest.add(1, now, now)
	case t.seen < sourceBurst:
		t.seen, t.last = t.seen+1, now
		if l.spend(class, e, now) {
			return true
		}
		g.rest.add(1, now, now)
	default:
		t.sample = *e
		t.add(1, now, now)
	}
	l.Summarized++
	return false
}

// spend charges e to the budget of a CallerClass, and reports whether the budget sufficed. Callers
// without a valid credential can use half of the space. An eighth is reserved for the summaries
// that sweep writes outside the budgets.
func (l *refusalLimiter) spend(class CallerClass, e *Event, now time.Time) bool {
	limit := l.Limit / 2
	if class == Verified {
		limit = l.Limit / 8 * 7
	}
	g, left := &l.groups[class], max(limit-l.Bytes-l.reserved, 0)
	g.spent = max(g.spent-float64(left)*max(now.Sub(g.spentAt).Seconds(), 0)/budgetHorizon.Seconds(), 0)
	g.spentAt = now
	size := maxSize(e)
	if g.spent+float64(size) > budgetBurst || !l.reserve(e, size, limit) {
		return false
	}
	g.spent += float64(size)
	return true
}

// reserve reserves size bytes for e, unless refusals would then occupy more than limit.
func (l *refusalLimiter) reserve(e *Event, size, limit int64) bool {
	if l.Bytes+l.reserved+size > limit {
		return false
	}
	l.reserved, e.reserved = l.reserved+size, size
	return true
}

// maxSize returns an upper bound of the space that e occupies in a file.
func maxSize(e *Event) int64 {
	text, _ := json.Marshal(e) // on failure, the write fails as well
	return int64(len(text)) + eventOverhead
}

// active reports whether sweep may have work.
func (l *refusalLimiter) active() bool {
	for i := range l.groups {
		if g := &l.groups[i]; len(g.sources) > 0 || g.rest.count > 0 || g.rest.summaries > 0 {
			return true
		}
	}
	return false
}

// sweep returns the summaries that are due, or all summaries if final is set. It forgets idle
// sources.
func (l *refusalLimiter) sweep(now time.Time, final bool) (summaries []Event) {
	who := [numCallerClasses]string{"unverified clients", "clients with rejected certificates", "verified clients"}
	for class := range numCallerClasses {
		g := &l.groups[class]
		for key, t := range g.sources {
			switch {
			case t.idle(now):
				delete(g.sources, key)
			case t.count > 0 && (final || t.due(now)):
				if e := t.summary(t.sample, now); l.spend(class, &e, now) {
					summaries = append(summaries, e)
				} else {
					g.rest.add(t.count, t.first, t.last)
				}
				t.count, t.summaries, t.sample = 0, t.summaries+1, Event{}
			}
		}
		switch t := &g.rest; {
		case t.count == 0 && now.Sub(t.last) >= lastSummary:
			*t = tally{}
		case t.count > 0 && (final || t.due(now)):
			if e := t.summary(Event{Action: "refusals", Who: who[class], Outcome: "refused"}, now); l.reserve(&e, maxSize(&e), l.Limit) {
				summaries, t.count, t.summaries = append(summaries, e), 0, t.summaries+1
			}
		}
	}
	return summaries
}

// sweep queues the summaries that are due.
func (r *Record) sweep() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sweepLocked(false)
}

func (r *Record) sweepLocked(final bool) {
	if r.refusals.active() {
		r.buffer = append(r.buffer, r.refusals.sweep(r.o.Now(), final)...)
	}
}
