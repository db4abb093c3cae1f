package adminclient

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

// errAuditTruncated is returned if the response ends without a final report.
var errAuditTruncated = fault.New(fault.Unavailable, "the audit log stream ended unexpectedly").WithHint("run the command again")

// Audit reads the audit log of the first member that responds, and calls f for each line. With
// AuditQuery.Follow, Audit returns when ctx is done or the member stops.
func (c *Client) Audit(ctx context.Context, q admintypes.AuditQuery, f func(line []byte) error) (admintypes.AuditReport, error) {
	lines := &auditLines{f: f}
	err := c.Copy(ctx, "audit?"+q.Encode(), func() (io.Writer, error) { return lines, nil })
	switch {
	case err != nil:
		return admintypes.AuditReport{}, err
	case lines.report == nil:
		return admintypes.AuditReport{}, errAuditTruncated
	}
	return *lines.report, nil
}

// AuditKey returns the audit log verification key of the first member that responds, and the
// sequence number of its latest event.
func (c *Client) AuditKey(ctx context.Context) (r admintypes.AuditReport, err error) {
	return r, c.Call(ctx, "audit/key", nil, &r)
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
