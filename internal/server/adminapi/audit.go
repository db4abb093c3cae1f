package adminapi

import (
	"bufio"
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
)

// AuditQuery says what to read of a member's audit record. The zero value is all of it.
type AuditQuery struct {
	From   uint64    // number of the first event
	Since  time.Time // events at or after this time
	Last   uint64    // only so many of the newest events; 0: all
	Follow bool      // go on with events as they come
	Signed bool      // send lines that can be proven elsewhere
	Verify bool      // read and verify the whole record, and send only the report
}

// AuditReport says what was read of the audit record of a member, or what it has.
type AuditReport struct {
	Member string `json:"member"`
	Name   string `json:"name"`
	Key    string `json:"key"` // hexadecimal; it proves signed lines
	Newest uint64 `json:"newest"`

	Files  int       `json:"files,omitempty"`
	Events uint64    `json:"events,omitempty"`
	First  uint64    `json:"first,omitempty"`
	Last   uint64    `json:"last,omitempty"`
	Begin  time.Time `json:"begin,omitzero"`
	End    time.Time `json:"end,omitzero"`
}

// audits serves the audit record of a member.
type audits struct {
	principal func(context.Context) policy.Principal
	member    func() (*core.Core, *audit.Record, error)
}

// register adds, for admins:
//
//	GET  audit?from=SEQ&since=TIME&last=N&follow=true&signed=true&verify=true   events, a line each; the last line is {"report": AuditReport}, or an error. Empty lines mean nothing
//	GET  audit/key   -> AuditReport without what was read
func (a audits) register(mux *http.ServeMux) {
	mux.HandleFunc("GET "+AdminPrefix+"audit", a.serve)
	mux.HandleFunc("GET "+AdminPrefix+"audit/key", func(w http.ResponseWriter, r *http.Request) {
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

func describeRecord(r *audit.Record) AuditReport {
	member, name := r.Origin()
	return AuditReport{Member: member, Name: name, Key: hex.EncodeToString(r.Key()), Newest: r.Last()}
}

func (q AuditQuery) encode() string {
	v := url.Values{}
	set := func(name, value string, given bool) {
		if given {
			v.Set(name, value)
		}
	}
	set("from", strconv.FormatUint(q.From, 10), q.From != 0)
	set("since", q.Since.UTC().Format(time.RFC3339Nano), !q.Since.IsZero())
	set("last", strconv.FormatUint(q.Last, 10), q.Last != 0)
	set("follow", "true", q.Follow)
	set("signed", "true", q.Signed)
	set("verify", "true", q.Verify)
	return v.Encode()
}

// parseAuditQuery reads what encode has written.
func parseAuditQuery(v url.Values) (q AuditQuery, err error) {
	for name := range v {
		text := v.Get(name)
		switch name {
		case "from":
			q.From, err = strconv.ParseUint(text, 10, 64)
		case "last":
			q.Last, err = strconv.ParseUint(text, 10, 64)
		case "since":
			q.Since, err = time.Parse(time.RFC3339Nano, text)
		case "follow":
			q.Follow, err = strconv.ParseBool(text)
		case "signed":
			q.Signed, err = strconv.ParseBool(text)
		case "verify":
			q.Verify, err = strconv.ParseBool(text)
		default:
			return q, authority.ErrBadRequest.WithHint("there is no parameter %q", name)
		}
		if err != nil {
			return q, authority.ErrBadRequest.WithHint("%s=%q cannot be read", name, text)
		}
	}
	if q.Verify && (q.From != 0 || q.Last != 0 || q.Follow || !q.Since.IsZero()) {
		return q, authority.ErrBadRequest.WithHint("verify is about the whole record")
	}
	return q, nil
}

// subject is what the record says about somebody who reads it.
func (q AuditQuery) subject() string {
	switch {
	case q.Verify:
		return "verify"
	case q.Follow:
		return "follow"
	}
	return ""
}

func (a audits) serve(w http.ResponseWriter, r *http.Request) {
	q, err := parseAuditQuery(r.URL.Query())
	if err != nil {
		writeFault(w, err)
		return
	}
	c, record, err := a.member()
	who := a.principal(r.Context())
	if err == nil {
		err = c.Administer(who, policy.AuditRead, policy.AuditRead.String(), q.subject())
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
		data, merr := json.Marshal(problem{Kind: uint8(f.Kind), Error: err.Error(), Hint: f.Hint})
		if merr == nil {
			s.out.Write(append(data, '\n'))
		}
	}
	s.out.Flush() // an error means that the client has gone
}

// auditStream sends the audit record to one client.
type auditStream struct {
	q      AuditQuery
	record *audit.Record
	permit func() error // whether the client still may read
	out    *bufio.Writer
	flush  func() error
	newest uint64 // when the request came
	sent   time.Time
	report AuditReport
}

// auditPause is how long a stream may be silent before it sends an empty line.
const auditPause = 10 * time.Second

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
	if err := s.alive(); err != nil { // the client waits for the beginning only for a while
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

// wait sends what is buffered and waits for more of the record.
func (s *auditStream) wait(ctx context.Context, grown <-chan struct{}) error {
	if err := s.alive(); err != nil {
		return err
	}
	late := time.NewTimer(auditPause)
	defer late.Stop()
	select {
	case <-grown:
	case <-late.C:
	case <-ctx.Done():
	}
	return s.permit()
}

// alive sends what is buffered, and an empty line if nothing was sent for a while.
func (s *auditStream) alive() error {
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
	if time.Since(s.sent) > auditPause {
		return s.alive()
	}
	return nil
}

func (s *auditStream) end(r audit.Report) error {
	s.report.Files, s.report.Events, s.report.First, s.report.Last = r.Files, r.Events, r.First, r.Last
	return json.NewEncoder(s.out).Encode(auditEnd{&s.report})
}

// auditEnd is the last line of an answer.
type auditEnd struct {
	Report *AuditReport `json:"report"`
}

// errAuditCut says that an answer has no end.
var errAuditCut = fault.New(fault.Unavailable, "the member stopped in the middle of its audit record").WithHint("ask again")

// Audit reads the audit record of the first member that answers, and calls f with each line. With AuditQuery.Follow it returns when ctx or
// the member ends.
func (c *Client) Audit(ctx context.Context, q AuditQuery, f func(line []byte) error) (AuditReport, error) {
	lines := &auditLines{f: f}
	err := c.Copy(ctx, "audit?"+q.encode(), func() (io.Writer, error) { return lines, nil })
	switch {
	case err != nil:
		return AuditReport{}, err
	case lines.report == nil:
		return AuditReport{}, errAuditCut
	}
	return *lines.report, nil
}

// AuditKey returns the key of the first member that answers, and the number of its newest event.
func (c *Client) AuditKey(ctx context.Context) (r AuditReport, err error) {
	return r, c.Call(ctx, "audit/key", nil, &r)
}

// auditLines splits an answer into lines.
type auditLines struct {
	f      func(line []byte) error
	rest   []byte
	report *AuditReport
}

// maxAuditLine limits the memory for a line that does not end.
const maxAuditLine = 8 << 20

// Write implements io.Writer.
func (l *auditLines) Write(p []byte) (int, error) {
	l.rest = append(l.rest, p...)
	at := 0
	for {
		n := bytes.IndexByte(l.rest[at:], '\n')
		if n < 0 {
			break
		}
		if err := l.line(l.rest[at : at+n]); err != nil {
			return 0, err
		}
		at += n + 1
	}
	l.rest = append(l.rest[:0], l.rest[at:]...)
	if len(l.rest) > maxAuditLine {
		return 0, errAuditCut
	}
	return len(p), nil
}

func (l *auditLines) line(text []byte) error {
	switch {
	case len(text) == 0:
		return nil
	case bytes.HasPrefix(text, []byte(`{"report":`)):
		var end auditEnd
		if err := json.Unmarshal(text, &end); err != nil || end.Report == nil {
			return fmt.Errorf("the end of the audit record cannot be read: %w", errors.Join(err, errAuditCut))
		}
		l.report = end.Report
		return nil
	case bytes.HasPrefix(text, []byte(`{"kind":`)):
		return decodeFault(http.StatusInternalServerError, text)
	}
	return l.f(text)
}
