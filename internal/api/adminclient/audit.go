package adminclient

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/audit"
)

// errAuditTruncated is returned if the response ends without a final report.
var errAuditTruncated = fault.New(fault.Unavailable, "the audit log stream ended unexpectedly").WithHint("run the command again")

// Audit reads the audit log of the first member that responds, and calls f for each line. With
// AuditQuery.Follow, Audit returns when ctx is done or the member stops.
func (c *Client) Audit(ctx context.Context, q admintypes.AuditQuery, f func(line []byte) error) (admintypes.AuditReport, error) {
	lines := &auditLines{f: f}
	err := api.ReadAudit.Copy(ctx, c, q, func() (io.Writer, error) { return lines, nil })
	switch {
	case err != nil:
		return admintypes.AuditReport{}, err
	case lines.report == nil:
		return admintypes.AuditReport{}, errAuditTruncated
	}
	return *lines.report, nil
}

// SearchAudit returns the newest events that match q from the first member that responds.
func (c *Client) SearchAudit(ctx context.Context, q audit.Query) (audit.Found, error) {
	return api.SearchAudit.UpTo(MaxResponse).Call(ctx, c, admintypes.AuditSearch(q))
}

// AuditMember is a member whose audit log can be read.
type AuditMember struct {
	Client *Client // calls only this member
	admintypes.AuditReport
}

// String returns the member's name and ID.
func (m AuditMember) String() string { return m.Name + " (" + m.Member + ")" }

// EndpointError is the failure of one endpoint. Its text is that of Err.
type EndpointError struct {
	Endpoint string
	Err      error
}

// Error implements error.
func (e EndpointError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e EndpointError) Unwrap() error { return e.Err }

// AuditMembers queries all endpoints concurrently, and returns their members without duplicates.
// missing contains an EndpointError for each endpoint that failed. The call is not recorded in the
// audit log unless it is refused.
func (c *Client) AuditMembers(ctx context.Context) (found []AuditMember, missing []error) {
	all, errs := make([]AuditMember, len(c.o.Endpoints)), make([]error, len(c.o.Endpoints))
	var wg sync.WaitGroup
	for i, endpoint := range c.o.Endpoints {
		o := c.o
		o.Endpoints = []string{endpoint}
		one := New(o)
		wg.Go(func() {
			// Share the auth token with c, because every login is an audit event.
			c.mu.Lock()
			one.tokens[endpoint] = c.tokens[endpoint]
			c.mu.Unlock()
			all[i].Client = one
			all[i].AuditReport, errs[i] = api.AuditKey.Call(ctx, one, api.None{})
			c.mu.Lock()
			defer c.mu.Unlock()
			c.tokens[endpoint] = one.tokens[endpoint]
		})
	}
	wg.Wait()
	for i, m := range all {
		switch {
		case errs[i] != nil:
			missing = append(missing, EndpointError{c.o.Endpoints[i], errs[i]})
		case !slices.ContainsFunc(found, func(f AuditMember) bool { return f.Key == m.Key }):
			found = append(found, m)
		}
	}
	return found, missing
}

// auditLines splits a response into lines.
type auditLines struct {
	f      func(line []byte) error
	rest   []byte
	report *admintypes.AuditReport
}

// maxAuditLine limits the memory used to buffer an unterminated line.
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
		return 0, errAuditTruncated
	}
	return len(p), nil
}

func (l *auditLines) line(text []byte) error {
	switch {
	case len(text) == 0:
		return nil
	case bytes.HasPrefix(text, []byte(`{"report":`)):
		var end admintypes.AuditEnd
		if err := json.Unmarshal(text, &end); err != nil || end.Report == nil {
			return fmt.Errorf("cannot parse the last line of the audit log: %w", errors.Join(err, errAuditTruncated))
		}
		l.report = end.Report
		return nil
	case bytes.HasPrefix(text, []byte(`{"kind":`)):
		return admintypes.DecodeFault(http.StatusInternalServerError, text)
	}
	return l.f(text)
}
