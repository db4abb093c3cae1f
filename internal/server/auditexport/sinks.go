package auditexport

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
)

func newSink(t config.AuditTarget, o Options) sink {
	trusted := authn.Outbound{CertFile: t.CertFile, KeyFile: t.KeyFile, CAFile: t.CAFile}
	switch t.Kind {
	case config.AuditFile:
		return &fileSink{path: t.Address}
	case config.AuditHTTP:
		return &httpSink{url: t.Address, trusted: trusted, tokenFile: t.TokenFile, env: o.Env}
	case config.AuditLocal:
		return &datagramSink{network: "unixgram", address: t.Address, format: localMessage}
	case config.AuditUDP:
		return &datagramSink{network: "udp", address: t.Address, format: messageOf(o.Host)}
	case config.AuditTLS:
		return &streamSink{address: t.Address, host: t.Host, trusted: &trusted, format: messageOf(o.Host), env: o.Env, settle: settle}
	case config.AuditTCP:
	}
	return &streamSink{address: t.Address, format: messageOf(o.Host), env: o.Env, settle: settle}
}

// priority is the syslog facility authpriv combined with the severity info.
const priority = 10*8 + 6

// program is the program name in syslog messages.
const program = "holdfast-audit"

// message formats a line as a syslog message. The at argument is the time of the event, which can
// be long past after an outage.
type message func(line []byte, at time.Time) []byte

// eventTime returns the timestamp in a line, or the current time if it has none.
func eventTime(line []byte) time.Time {
	var event struct{ Time time.Time }
	if err := json.Unmarshal(line, &event); err != nil || event.Time.IsZero() {
		return time.Now()
	}
	return event.Time
}

// messageOf returns a formatter for RFC 5424 messages.
func messageOf(host string) message {
	name := strings.Map(func(r rune) rune {
		if r <= ' ' || r > '~' {
			return -1
		}
		return r
	}, host)
	if name == "" {
		name = "-"
	}
	name = name[:min(len(name), 255)]
	return func(line []byte, at time.Time) []byte {
		return fmt.Appendf(nil, "<%d>1 %s %s %s %d audit - %s", priority, at.UTC().Format("2006-01-02T15:04:05.000000Z"), name, program, os.Getpid(), line)
	}
}

// localMessage formats a message for the local syslog socket.
func localMessage(line []byte, at time.Time) []byte {
	return fmt.Appendf(nil, "<%d>%s %s[%d]: %s", priority, at.Local().Format(time.Stamp), program, os.Getpid(), line)
}

// datagramSink sends each line as a datagram, without any confirmation of delivery.
type datagramSink struct {
	network, address string
	format           message
	conn             net.Conn
}

// truncatedSize is the size to which an event is truncated if it is too large for syslog. Only
// earlier releases recorded oversized events. Truncation removes the signature.
const truncatedSize = 8 << 10

func (s *datagramSink) send(ctx context.Context, lines [][]byte) (err error) {
	if s.conn == nil {
		if s.conn, err = wait.Dial(ctx, s.network, s.address); err != nil {
			s.conn = nil
			return err
		}
	}
	end := deadline(ctx, s.conn)
	defer end()
	for _, line := range lines {
		m := s.format(line, eventTime(line))
		_, err := s.conn.Write(m)
		if errors.Is(err, syscall.EMSGSIZE) {
			_, err = s.conn.Write(m[:min(len(m), truncatedSize)])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *datagramSink) close() {
	if s.conn != nil {
		s.conn.Close() // nothing is buffered
		s.conn = nil
	}
}

// deadline interrupts reads and writes on c when ctx is canceled, until the returned function is
// called.
func deadline(ctx context.Context, c net.Conn) (stop func() bool) {
	c.SetDeadline(time.Time{})
	return context.AfterFunc(ctx, func() { c.SetDeadline(time.Unix(1, 0)) })
}

// httpSink sends lines in the body of POST requests.
type httpSink struct {
	url       string
	trusted   authn.Outbound
	tokenFile string
	env       authn.Env
	client    *http.Client
}

func (s *httpSink) send(ctx context.Context, lines [][]byte) error {
	if s.client == nil {
		tls, err := authn.OutboundConfig(s.trusted, s.env)
		if err != nil {
			return err
		}
		s.client = &http.Client{
			Transport:     &http.Transport{DialContext: wait.Dial, TLSClientConfig: tls, MaxIdleConnsPerHost: 1},
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }, // a redirect could leak the token
		}
	}
	for len(lines) > 0 {
		n, size := 0, 0
		for n < len(lines) && (n == 0 || size+len(lines[n]) < batchBytes) { // an audit log frame can exceed a collector's request limit
			size += len(lines[n]) + 1
			n++
		}
		if err := s.post(ctx, append(bytes.Join(lines[:n], []byte("\n")), '\n')); err != nil {
			return err
		}
		lines = lines[n:]
	}
	return nil
}

func (s *httpSink) post(ctx context.Context, body []byte) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, s.url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/x-ndjson")
	if s.tokenFile != "" { // read each time, because tokens are renewed
		token, err := userfile.ReadSecret(s.tokenFile)
		if err != nil {
			return err
		}
		r.Header.Set("Authorization", "Bearer "+token)
	}
	answer, err := s.client.Do(r)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return failed.Err // omit the URL, whose query may contain a secret
	}
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if _, err := io.Copy(io.Discard, io.LimitReader(answer.Body, batchBytes)); err != nil { // drain the body so that the connection can be reused
		return err
	}
	if answer.StatusCode < 200 || answer.StatusCode > 299 {
		return fmt.Errorf("the collector returned %d %s", answer.StatusCode, http.StatusText(answer.StatusCode))
	}
	return nil
}

func (s *httpSink) close() {
	if s.client != nil {
		s.client.CloseIdleConnections()
		s.client = nil
	}
}
