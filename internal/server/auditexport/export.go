// Package auditexport sends a member's audit record to other places as it grows: syslog, a file, an HTTP collector.
//
// Job: read the record from where each target has come to, send signed lines in order, and remember what has arrived. Not its job: the record
// and what rotation keeps of it (audit does), the syntax of targets (config does).
//
// Invariants: events go in order, and none is left out; after a failure or a crash the last batch may come again. A target that does not
// answer never makes the member wait: nothing here is called on the way of a request.
//
// Goroutines: one for each target, in Run.
package auditexport

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/authn"
)

const (
	batchEvents = 1000
	batchBytes  = 1 << 20
	// gather is the pause after a batch that was not full, so that many small events do not cost a sync each.
	gather     = 200 * time.Millisecond
	sendLimit  = 30 * time.Second // for one batch
	firstPause = time.Second      // after a failure; each further one doubles it
	longPause  = time.Minute
)

// Options configure an Exporter; all are required.
type Options struct {
	Record  *audit.Record // its Subscribers have the names of the targets
	Targets []config.AuditTarget
	Host    string // this host's name, for syslog
	Env     authn.Env
}

// Exporter sends the record to all targets.
type Exporter struct {
	targets []*target
}

// New returns an Exporter. Run starts it.
func New(o Options) *Exporter {
	e := &Exporter{}
	for _, t := range o.Targets {
		label := shown(t.Name)
		if slices.ContainsFunc(e.targets, func(other *target) bool { return other.label == label }) { // only the query differs
			label = fmt.Sprintf("%s#%d", label, len(e.targets)+1)
		}
		e.targets = append(e.targets, &target{o: o, name: t.Name, label: label, sink: newSink(t, o), log: o.Env.Log.With("to", label), from: o.Env.Now()})
	}
	return e
}

// shown returns the name of a target for logs, status and metrics. Collectors take a secret in the
// query or in the path of a URL, so only plain words of the path remain. A hash keeps targets apart.
func shown(name string) string {
	u, err := url.Parse(name)
	if err != nil || !strings.HasPrefix(u.Scheme, "http") {
		name, _, _ = strings.Cut(name, "?")
		return name
	}
	parts := strings.Split(u.EscapedPath(), "/")
	secret := slices.IndexFunc(parts, func(part string) bool { return !plainWord.MatchString(part) })
	if secret < 0 {
		return u.Scheme + "://" + u.Host + u.EscapedPath()
	}
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("%s://%s%s/…%x", u.Scheme, u.Host, strings.Join(parts[:secret], "/"), sum[:2])
}

// plainWord matches the parts of a path that cannot be a token, such as "ingest" and "v1".
var plainWord = regexp.MustCompile(`^(_?[a-z]{0,12}|v[0-9]{1,2})$`)

// Run sends until ctx ends.
func (e *Exporter) Run(ctx context.Context) {
	var running sync.WaitGroup
	for _, t := range e.targets {
		running.Go(func() { t.run(ctx) })
	}
	running.Wait()
}

// Status says how far one target is.
type Status struct {
	Target   string     `json:"target"`
	Sent     uint64     `json:"sent"`               // number of the last event that has arrived
	Pending  uint64     `json:"pending"`            // events that have not arrived yet
	Since    *time.Time `json:"since,omitempty"`    // since when events wait
	Error    string     `json:"error,omitempty"`    // of the last attempt
	Failures uint64     `json:"failures"`           // attempts that failed, since the member was started
	Missed   uint64     `json:"missed,omitempty"`   // events that were removed from the record before they could be sent
	MissedAt *time.Time `json:"missedAt,omitempty"` // when that was last noticed
}

// Status returns the status of all targets.
func (e *Exporter) Status() []Status {
	out := make([]Status, 0, len(e.targets))
	for _, t := range e.targets {
		out = append(out, t.status())
	}
	return out
}

// sink sends lines to one target. Its methods are called by one goroutine.
type sink interface {
	// send returns nil if all lines have arrived, as far as the target can tell.
	send(ctx context.Context, lines [][]byte) error
	// close ends a connection. The next send opens another one.
	close()
}

// target is one place to which the record is sent.
type target struct {
	o     Options
	name  string
	label string // the name without secrets
	sink  sink
	log   *slog.Logger
	from  time.Time // when it began: what is older has not waited longer

	mu       sync.Mutex
	waiting  time.Time // since when the oldest event waits that has not arrived; zero: none waits
	err      error
	failures uint64
}

func (t *target) status() Status {
	m := t.o.Record.Mark(t.name)
	s := Status{Target: t.label, Sent: m.Seq, Missed: m.Missed}
	if last := t.o.Record.Last(); last > m.Seq {
		s.Pending = last - m.Seq
	}
	if !m.MissedAt.IsZero() {
		s.MissedAt = &m.MissedAt
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	s.Failures = t.failures
	if !t.waiting.IsZero() {
		since := t.waiting
		s.Since = &since
	}
	if t.err != nil {
		s.Error = t.err.Error()
	}
	return s
}

// run sends events until ctx ends, and begins again after each failure.
func (t *target) run(ctx context.Context) {
	defer t.sink.close()
	backoff := wait.Backoff{First: firstPause, Limit: longPause}
	for failures := 0; ; failures++ {
		before := t.o.Record.Mark(t.name).Seq
		err := t.deliver(ctx)
		t.sink.close()
		if ctx.Err() != nil {
			return
		}
		if t.o.Record.Mark(t.name).Seq != before {
			failures = 0
		}
		pause := backoff.Delay(failures)
		t.failed(err, pause)
		if !wait.For(ctx, pause) {
			return
		}
	}
}

// failed notes a failure. It logs the first one and, while they go on, each with a long pause behind it.
func (t *target) failed(err error, pause time.Duration) {
	t.mu.Lock()
	first := t.err == nil
	t.err = err
	if t.waiting.IsZero() { // the record cannot be read
		t.waiting = t.o.Env.Now()
	}
	t.failures++
	t.mu.Unlock()
	if first || pause >= longPause {
		t.log.Warn("the audit record cannot be sent; trying again", "error", err)
	}
}

// arrived notes that a batch has arrived.
func (t *target) arrived(all bool) {
	t.mu.Lock()
	again := t.err != nil
	t.err = nil
	if all {
		t.waiting = time.Time{}
	}
	t.mu.Unlock()
	if again {
		t.log.Info("the audit record is sent again")
	}
}

// deliver sends the record from the target's mark on. It returns only with an error.
func (t *target) deliver(ctx context.Context) error {
	mark := t.o.Record.Mark(t.name)
	x, err := t.o.Record.Reader(mark.Segment)
	if err != nil {
		return err
	}
	defer x.Close() // opened for reading
	for {
		grown := t.o.Record.Grown()
		lines, full, err := t.collect(x, &mark)
		if err != nil {
			return err
		}
		if len(lines) == 0 {
			select {
			case <-grown:
			case <-ctx.Done():
				return ctx.Err()
			}
			if t.o.Record.Closed() {
				return audit.ErrClosed
			}
			continue
		}
		if err := t.send(ctx, lines); err != nil {
			return err
		}
		if err := t.o.Record.SetMark(t.name, mark); err != nil {
			return err
		}
		t.arrived(!full)
		if !full && !wait.For(ctx, gather) {
			return ctx.Err()
		}
	}
}

func (t *target) send(ctx context.Context, lines [][]byte) error {
	ctx, cancel := context.WithTimeout(ctx, sendLimit)
	defer cancel()
	return t.sink.send(ctx, lines)
}

// collect reads the events for the next batch, and moves mark behind them. full says that there may be more.
func (t *target) collect(x *audit.Reader, mark *audit.Mark) (lines [][]byte, full bool, err error) {
	size := 0
	for len(lines) < batchEvents && size < batchBytes {
		list, err := x.Next()
		if errors.Is(err, io.EOF) {
			return lines, false, nil
		}
		if err != nil {
			return nil, false, err
		}
		for _, e := range list {
			if e.Seq <= mark.Seq {
				continue
			}
			if mark.Seq > 0 && e.Seq > mark.Seq+1 {
				if err := t.missed(x.Segment(), mark, e.Seq-mark.Seq-1); err != nil {
					return nil, false, err
				}
			}
			if len(lines) == 0 {
				t.begin(e.Time)
			}
			line, err := t.o.Record.Line(e, true)
			if err != nil {
				return nil, false, err
			}
			lines, size, mark.Seq = append(lines, line), size+len(line), e.Seq
		}
		mark.Segment = x.Segment()
	}
	return lines, true, nil
}

// begin notes since when the oldest event waits.
func (t *target) begin(since time.Time) {
	if since.Before(t.from) {
		since = t.from
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waiting = since
}

// missed notes that rotation has removed n events which were not sent. That is possible only before the first event that is read. The mark is
// stored at once, so that it is noted once. The event about it goes to the target too.
func (t *target) missed(segment uint64, mark *audit.Mark, n uint64) error {
	t.log.Error("events of the audit record were removed before they could be sent", "events", n, "after", mark.Seq)
	subject := fmt.Sprintf("%d to %d, to %s", mark.Seq+1, mark.Seq+n, t.label)
	*mark = audit.Mark{Segment: segment, Seq: mark.Seq + n, Missed: mark.Missed + n, MissedAt: t.o.Env.Now().UTC().Round(0)}
	if err := t.o.Record.SetMark(t.name, *mark); err != nil {
		return err
	}
	t.o.Record.Note(audit.Event{Action: "audit events not sent", Who: "holdfast", Subject: subject, Outcome: "they were removed from the record"})
	return nil
}
