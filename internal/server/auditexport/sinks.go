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

// priority is syslog's facility authpriv with the severity info.
const priority = 10*8 + 6

// program is the name under which syslog files the messages.
const program = "holdfast-audit"

// message is a line in a format of syslog. at is the time of the event: after an outage many come late.
type message func(line []byte, at time.Time) []byte

// happened returns the time in a line; now if it has none.
func happened(line []byte) time.Time {
	var event struct{ Time time.Time }
	if err := json.Unmarshal(line, &event); err != nil || event.Time.IsZero() {
		return time.Now()
	}
	return event.Time
}

// messageOf returns messages as in RFC 5424.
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

// localMessage returns messages as programs send them to the socket of their own host.
func localMessage(line []byte, at time.Time) []byte {
	return fmt.Appendf(nil, "<%d>%s %s[%d]: %s", priority, at.Local().Format(time.Stamp), program, os.Getpid(), line)
}

// datagramSink sends each line as a datagram. Nobody says whether it arrives.
type datagramSink struct {
	network, address string
	format           message
	conn             net.Conn
}

// largestCut is what is left of an event that is too large for syslog, which only earlier releases have recorded. Without its end it has no
// signature.
const largestCut = 8 << 10

func (s *datagramSink) send(ctx context.Context, lines [][]byte) (err error) {
	if s.conn == nil {
		if s.conn, err = new(net.Dialer).DialContext(ctx, s.network, s.address); err != nil {
			s.conn = nil
			return err
		}
	}
	end := deadline(ctx, s.conn)
	defer end()
	for _, line := range lines {
		m := s.format(line, happened(line))
		_, err := s.conn.Write(m)
		if errors.Is(err, syscall.EMSGSIZE) {
			_, err = s.conn.Write(m[:min(len(m), largestCut)])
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

// deadline ends reads and writes of a connection when ctx ends, until the returned function is called.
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
			Transport:     &http.Transport{TLSClientConfig: tls, MaxIdleConnsPerHost: 1},
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }, // it would take the token elsewhere
		}
	}
	for len(lines) > 0 {
		n, size := 0, 0
		for n < len(lines) && (n == 0 || size+len(lines[n]) < batchBytes) { // a frame of the record may be larger than collectors take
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
	var failed *url.Error
	if errors.As(err, &failed) {
		return failed.Err // without the URL, whose query may be a secret
	}
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if _, err := io.Copy(io.Discard, io.LimitReader(answer.Body, batchBytes)); err != nil { // so that the connection can be used again
		return err
	}
	if answer.StatusCode < 200 || answer.StatusCode > 299 {
		return fmt.Errorf("the collector answers %d %s", answer.StatusCode, http.StatusText(answer.StatusCode))
	}
	return nil
}

func (s *httpSink) close() {
	if s.client != nil {
		s.client.CloseIdleConnections()
		s.client = nil
	}
}
