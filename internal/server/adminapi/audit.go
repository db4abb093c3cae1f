package adminapi

import (
	"bufio"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
)

// audits serves a member's audit log.
type audits struct {
	principal func(context.Context) policy.Principal
	member    func() (*core.Core, *audit.Record, error)
}

// register adds these admin routes:
//
//	GET  audit?from=SEQ&since=TIME&last=N&follow=true&signed=true&verify=true
//	GET  audit/key   -> AuditReport without the read statistics
//	GET  audit/search?actor&action&outcome&text&since&until&after=SEQ&before=SEQ&limit=N   -> audit.Found
//
// The first route returns one event per line. Its last line is {"report": AuditReport} or an error.
// Clients must ignore empty lines.
func (a audits) register(mux *http.ServeMux) {
	mux.HandleFunc("GET "+admintypes.AdminPrefix+"audit", a.serve)
	mux.Handle("GET "+admintypes.AdminPrefix+admintypes.PathAuditSearch, &auditSearch{audits: a})
	mux.HandleFunc("GET "+admintypes.AdminPrefix+"audit/key", func(w http.ResponseWriter, r *http.Request) {
		c, record, err := a.member()
		if err == nil {
			err = c.Permit(a.principal(r.Context()), policy.AuditRead)
		}
		if err != nil {
			writeFault(w, err)
			return
		}
		answerJSON(w, describeRecord(record), nil)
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

func (a audits) serve(w http.ResponseWriter, r *http.Request) {
	q, err := admintypes.ParseAuditQuery(r.URL.Query())
	if err != nil {
		writeFault(w, err)
		return
	}
	c, record, err := a.member()
	who := a.principal(r.Context())
	if err == nil {
		err = c.Administer(who, policy.AuditRead, policy.AuditRead.String(), auditSubject(q))
	}
	if err != nil {
		writeFault(w, err)
		return
	}
	control := http.NewResponseController(w)
	s := auditStream{
		q: q, record: record, permit: func() error { return c.Permit(who, policy.AuditRead) },
		out: bufio.NewWriterSize(&deadlineWriter{w: w, control: control}, 64<<10), flush: control.Flush, newest: record.Last(),
	}
	if q.Last > 0 {
		s.q.From = max(q.From, s.newest-min(q.Last, s.newest)+1)
	}
	if err := s.send(r.Context()); err != nil {
		f := fault.From(err)
		data, merr := json.Marshal(admintypes.Problem{Kind: uint8(f.Kind), Error: err.Error(), Hint: f.Hint})
		if merr == nil {
			s.out.Write(append(data, '\n'))
		}
	}
	s.out.Flush() // fails only if the client has disconnected
}

// auditStream streams the audit log to one client.
type auditStream struct {
	q      admintypes.AuditQuery
	record *audit.Record
	permit func() error // checks that the client is still authorized
	out    *bufio.Writer
	flush  func() error
	newest uint64 // sequence number of the latest event when the request arrived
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
		list, err := x.Next()
		if err == nil {
			err = s.take(list)
		}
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

func (s *auditStream) take(list []audit.Event) error {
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
			return err
		}
		if _, err := s.out.Write(append(line, '\n')); err != nil {
			return err
		}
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
