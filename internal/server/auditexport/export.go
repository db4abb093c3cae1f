// Package auditexport streams a member's audit log to syslog, a file or an HTTP collector.
//
// For each target, the package reads the audit log from the target's last position, sends the
// signed lines in order, and records what has been delivered. Package audit manages the log and its
// rotation, and package config parses the targets.
//
// Events are sent in order and without omissions. After a failure or a crash, the last batch may be
// sent again. An unresponsive target never blocks the member, because this package is not on the
// request path. Run starts one goroutine per target.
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
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/authn"
)

const (
	batchEvents = 1000
	batchBytes  = 1 << 20
	// batchDelay is the pause after a partial batch, so that a stream of small events does not cost
	// one sync each.
	batchDelay  = 200 * time.Millisecond
	sendTimeout = 30 * time.Second // timeout for one batch
	firstPause  = time.Second      // initial backoff, doubled after each further failure
	longPause   = time.Minute
)

// Options configures an Exporter. All fields are required.
type Options struct {
	Record  *audit.Record // its Subscribers must be the names of the targets
	Targets []config.AuditTarget
	Host    string // this host's name, for syslog
	Env     authn.Env
}

// Exporter sends the audit log to all targets.
type Exporter struct {
	targets  []*target
	disabled atomic.Bool
}

// New returns an Exporter. Call Run to start the export.
func New(o Options) *Exporter {
	e := &Exporter{}
	for _, t := range o.Targets {
		label := displayName(t.Name)
		if slices.ContainsFunc(e.targets, func(other *target) bool { return other.label == label }) { // only the query differs
			label = fmt.Sprintf("%s#%d", label, len(e.targets)+1)
		}
		e.targets = append(e.targets, &target{o: o, name: t.Name, label: label, sink: newSink(t, o), log: o.Env.Log.With("to", label), from: o.Env.Now()})
	}
	return e
}

// displayName returns a target's name for use in logs, status and metrics. Collector URLs can carry
// a secret in the query or the path, so only plain words in the path are kept, and a hash
// distinguishes the targets.
func displayName(name string) string {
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

// plainWord matches path segments that cannot be a token, such as "ingest" and "v1".
var plainWord = regexp.MustCompile(`^(_?[a-z]{0,12}|v[0-9]{1,2})$`)

// Run exports events until ctx is canceled.
func (e *Exporter) Run(ctx context.Context) {
	var running sync.WaitGroup
	for _, t := range e.targets {
		running.Go(func() { t.run(ctx) })
	}
	running.Wait()
}

// Disable is called instead of Run. It removes all targets from the status.
func (e *Exporter) Disable() { e.disabled.Store(true) }

// Status returns the status of all targets.
func (e *Exporter) Status() []admintypes.AuditExport {
	if e.disabled.Load() {
		return nil
	}
	out := make([]admintypes.AuditExport, 0, len(e.targets))
	for _, t := range e.targets {
		out = append(out, t.status())
	}
	return out
}

// sink sends lines to one target. sink is used by a single goroutine.
type sink interface {
	// send returns nil if all lines were delivered, as far as the protocol can confirm.
	send(ctx context.Context, lines [][]byte) error
	// close closes the connection. The next send opens a new connection.
	close()
}

// target is one destination of the audit log.
type target struct {
	o     Options
	name  string
	label string // the name without secrets
	sink  sink
	log   *slog.Logger
	from  time.Time // start time; older events are treated as waiting since then

	mu       sync.Mutex
	waiting  time.Time // when the oldest pending event started waiting; zero if none is pending
	err      error
	failures uint64
}

func (t *target) status() admintypes.AuditExport {
	m := t.o.Record.Mark(t.name)
	s := admintypes.AuditExport{Target: t.label, Sent: m.Seq, Missed: m.Missed}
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

// run sends events until ctx is canceled, retrying after each failure.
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

// failed records a failure. The method logs the first failure, and later failures only once the
// backoff has reached its maximum.
func (t *target) failed(err error, pause time.Duration) {
	t.mu.Lock()
	first := t.err == nil
	t.err = err
	if t.waiting.IsZero() { // the audit log itself could not be read
		t.waiting = t.o.Env.Now()
	}
	t.failures++
	t.mu.Unlock()
	if first || pause >= longPause {
		t.log.Warn("failed to export the audit log; retrying", "error", err)
	}
}

// delivered records that a batch was delivered.
func (t *target) delivered(all bool) {
	t.mu.Lock()
	again := t.err != nil
	t.err = nil
	if all {
		t.waiting = time.Time{}
	}
	t.mu.Unlock()
	if again {
		t.log.Info("resumed exporting the audit log")
	}
}

// deliver sends the audit log, starting at the target's mark. The method always returns a non-nil
// error.
func (t *target) deliver(ctx context.Context) error {
	mark := t.o.Record.Mark(t.name)
	x, err := t.o.Record.Reader(mark.Segment)
	if err != nil {
		return err
	}
	defer x.Close() // read-only, so the error does not matter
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
		t.delivered(!full)
		if !full && !wait.For(ctx, batchDelay) {
			return ctx.Err()
		}
	}
}

func (t *target) send(ctx context.Context, lines [][]byte) error {
	if _, ok := t.sink.(*fileSink); ok { // with a timeout, a slow reader would get the same batch forever
		return t.sink.send(ctx, lines)
	}
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	return t.sink.send(ctx, lines)
}

// collect reads the events for the next batch and advances mark past them. The full result is true
// if more events may be waiting.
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

// begin records when the oldest pending event started waiting.
func (t *target) begin(since time.Time) {
	if since.Before(t.from) {
		since = t.from
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waiting = since
}

// missed records that log rotation deleted n events before they were sent. The loss can be detected
// only when the first event is read. The mark is stored immediately so that the loss is reported
// only once. The resulting audit event is also sent to the target.
func (t *target) missed(segment uint64, mark *audit.Mark, n uint64) error {
	t.log.Error("audit events were deleted before they could be sent", "events", n, "after", mark.Seq)
	subject := fmt.Sprintf("%d to %d, to %s", mark.Seq+1, mark.Seq+n, t.label)
	*mark = audit.Mark{Segment: segment, Seq: mark.Seq + n, Missed: mark.Missed + n, MissedAt: t.o.Env.Now().UTC().Round(0)}
	if err := t.o.Record.SetMark(t.name, *mark); err != nil {
		return err
	}
	t.o.Record.Note(audit.Event{Action: "audit events not sent", Who: "holdfast", Subject: subject, Outcome: "they were removed from the record"})
	return nil
}
