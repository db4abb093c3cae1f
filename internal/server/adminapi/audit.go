package adminapi

import (
	"bufio"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/authn"
)

func serveAudit(m *mux) {
	serve(m, api.ReadAudit, (*call).readAudit)
	serve(m, api.SearchAudit, inTurns(new(auditSearch).search))
	serve(m, api.AuditKey, func(c *call, _ api.None) (admintypes.AuditReport, error) {
		report := describeRecord(c.Record)
		report.Prefixes = c.Core.AuditPrefixes()
		return report, nil
	})
}

func describeRecord(r *audit.Record) admintypes.AuditReport {
	member, name := r.Origin()
	return admintypes.AuditReport{Member: member, Name: name, Key: hex.EncodeToString(r.Key()), Newest: r.Last()}
}

// auditSubject returns the subject of the audit event that records a read of the audit log.
func auditSubject(q admintypes.AuditQuery) string {
	switch {
	case q.Verify:
		return "verify"
	case q.Follow:
		return "follow"
	}
	return ""
}

func (c *call) readAudit(q admintypes.AuditQuery) (api.Raw, error) {
	if err := c.Core.Administer(c.who, c.action, c.action.String(), auditSubject(q)); err != nil {
		return nil, err
	}
	out := c.stream()
	s := auditStream{
		q: q, record: c.Record, permit: func() error { return c.Core.Permit(c.who, c.action) },
		out: bufio.NewWriterSize(out, 64<<10), flush: out.control.Flush, newest: c.Record.Last(),
		work: turns.Begin(authn.CallerFromContext(c.ctx)),
	}
	if q.Last > 0 {
		s.q.From = max(q.From, s.newest-min(q.Last, s.newest)+1)
	}
	if err := s.send(c.ctx); err != nil {
		f := fault.From(err)
		data, merr := json.Marshal(admintypes.Problem{Kind: uint8(f.Kind), Error: err.Error(), Hint: f.Hint})
		if merr == nil {
			s.out.Write(append(data, '\n'))
		}
	}
	s.out.Flush() // fails only if the client has disconnected
	return nil, nil
}

// auditStream streams the audit log to one client.
type auditStream struct {
	q      admintypes.AuditQuery
	record *audit.Record
	permit func() error // checks that the client is still authorized
	out    *bufio.Writer
	flush  func() error
	newest uint64 // sequence number of the latest event when the request arrived
	work   *turns.Work
	sent   time.Time
	report admintypes.AuditReport
}

// auditKeepaliveInterval is how long a stream may be idle before it sends an empty line as a
// keepalive.
const auditKeepaliveInterval = 10 * time.Second

func (s *auditStream) send(ctx context.Context) error {
	var x *audit.Reader
	var err error
	if s.q.From == 0 && s.q.Since.IsZero() {
		x, err = s.record.Reader(0)
	} else {
		x, err = s.record.ReaderFrom(func(e audit.Event) bool { return e.Seq <= s.q.From || e.Time.Before(s.q.Since) })
	}
	if err != nil {
		return err
	}
	defer x.Close()
	s.report = describeRecord(s.record)
	if err := s.keepAlive(); err != nil { // start the response before the client times out
		return err
	}
	for ctx.Err() == nil {
		grown := s.record.Grown()
		lines, err := s.next(ctx, x)
		err = cmp.Or(s.write(lines), err)
		switch {
		case errors.Is(err, io.EOF) && s.q.Follow && !s.record.Closed():
			if err := s.wait(ctx, grown); err != nil {
				return err
			}
		case errors.Is(err, io.EOF) || err == nil && !s.q.Follow && x.Report().Last >= s.newest:
			return s.end(x.Report())
		case err != nil:
			return err
		}
	}
	return ctx.Err()
}

// wait flushes buffered output and waits for new audit events.
func (s *auditStream) wait(ctx context.Context, grown <-chan struct{}) error {
	if err := s.keepAlive(); err != nil {
		return err
	}
	late := time.NewTimer(auditKeepaliveInterval)
	defer late.Stop()
	select {
	case <-grown:
	case <-late.C:
	case <-ctx.Done():
	}
	return s.permit()
}

// keepAlive flushes buffered output, and sends an empty line if the stream has been idle.
func (s *auditStream) keepAlive() error {
	if s.out.Buffered() == 0 {
		if err := s.out.WriteByte('\n'); err != nil {
			return err
		}
	}
	s.sent = time.Now()
	if err := s.out.Flush(); err != nil {
		return err
	}
	return s.flush()
}

// next returns the lines for the next events of x. Events that precede the request are read in turns.
func (s *auditStream) next(ctx context.Context, x *audit.Reader) (lines []byte, err error) {
	first := x.Report()
	if first.Last >= s.newest {
		return s.appendNext(nil, x)
	}
	defer s.work.Yield()
	err = s.work.Take(ctx)
	for r := first; err == nil && r.Last < s.newest && (r.Events-first.Events)*turns.Row < turns.Small; r = x.Report() {
		lines, err = s.appendNext(lines, x)
	}
	return lines, err
}

// appendNext appends the lines for one frame of x.
func (s *auditStream) appendNext(lines []byte, x *audit.Reader) ([]byte, error) {
	list, err := x.Next()
	if err != nil {
		return lines, err
	}
	for _, e := range list {
		if s.report.Begin.IsZero() {
			s.report.Begin = e.Time
		}
		s.report.End = e.Time
		if s.q.Verify || e.Seq < s.q.From || e.Time.Before(s.q.Since) {
			continue
		}
		line, err := s.record.Line(e, s.q.Signed)
		if err != nil {
			return lines, err
		}
		lines = append(append(lines, line...), '\n')
	}
	return lines, nil
}

func (s *auditStream) write(lines []byte) error {
	if _, err := s.out.Write(lines); err != nil {
		return err
	}
	if time.Since(s.sent) > auditKeepaliveInterval {
		return s.keepAlive()
	}
	return nil
}

func (s *auditStream) end(r audit.Report) error {
	s.report.Files, s.report.Events, s.report.First, s.report.Last = r.Files, r.Events, r.First, r.Last
	return json.NewEncoder(s.out).Encode(admintypes.AuditEnd{Report: &s.report})
}
