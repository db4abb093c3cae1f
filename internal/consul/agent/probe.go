package agent

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	grpcstatus "google.golang.org/grpc/status"
)

const (
	defaultProbeTimeout = 10 * time.Second
	maxDrained          = 64 << 10 // bytes read beyond the output limit, enough to report the size of most bodies
	killGrace           = time.Second
)

// probe returns the probe for an interval-based check.
func (a *Agent) probe(def *CheckDefinition) probe {
	timeout := time.Duration(def.Timeout)
	if timeout == 0 {
		timeout = defaultProbeTimeout
		if def.kind() == typeScript {
			timeout = a.o.ScriptTimeout
		}
	}
	var p probe
	switch def.kind() {
	case typeHTTP:
		p = a.probeHTTP(def)
	case typeTCP:
		p = func(ctx context.Context) (string, string) { return a.probeTCP(ctx, def) }
	case typeUDP:
		p = func(ctx context.Context) (string, string) { return a.probeUDP(ctx, def) }
	case typeGRPC:
		p = func(ctx context.Context) (string, string) { return a.probeGRPC(ctx, def) }
	default:
		p = func(ctx context.Context) (string, string) { return probeScript(ctx, def, timeout) }
	}
	return func(ctx context.Context) (string, string) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return p(ctx)
	}
}

// outputLimit returns the size limit for a check's output. As in Consul, a definition can lower the
// agent's limit but not raise it, because the output may come from an untrusted server.
func outputLimit(asked int) int {
	if asked > 0 {
		return min(asked, defaultOutputSize)
	}
	return defaultOutputSize
}

// tlsDialer returns the dialer for TLS checks.
func (a *Agent) tlsDialer(def *CheckDefinition, protocols ...string) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := a.dialer(def).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		target := TLSTarget{ServerName: def.TLSServerName, SkipVerify: def.TLSSkipVerify, Protocols: protocols}
		if target.ServerName == "" {
			target.ServerName, _, _ = net.SplitHostPort(address)
		}
		secured, err := a.o.Secure(ctx, c, target)
		if err != nil {
			return nil, errors.Join(err, c.Close())
		}
		return secured, nil
	}
}

// probeHTTP requests a URL: 2xx is passing, 429 is warning, everything else is critical.
func (a *Agent) probeHTTP(def *CheckDefinition) probe {
	client := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true, DialContext: a.dialer(def).DialContext, DialTLSContext: a.tlsDialer(def, "http/1.1"),
	}}
	if def.DisableRedirects {
		client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	}
	method := cmp.Or(def.Method, http.MethodGet)
	shown := def.HTTP
	if u, err := url.Parse(def.HTTP); err == nil {
		shown = u.Redacted()
	}
	return func(ctx context.Context) (string, string) {
		r, err := http.NewRequestWithContext(ctx, method, def.HTTP, strings.NewReader(def.Body))
		if err != nil {
			return Critical, err.Error()
		}
		for name, values := range def.Header {
			r.Header[http.CanonicalHeaderKey(name)] = values
		}
		if host := r.Header.Get("Host"); host != "" {
			r.Host = host
		}
		if r.Header.Get("User-Agent") == "" {
			r.Header.Set("User-Agent", "Consul Health Check")
		}
		if r.Header.Get("Accept") == "" {
			r.Header.Set("Accept", "text/plain, text/*, */*")
		}
		answer, err := client.Do(r)
		if err != nil {
			return Critical, a.failure(def, err)
		}
		defer func() { _ = answer.Body.Close() }() // the response has already been read

		result := httpResult(answer.StatusCode)
		if a.confined(def) { // The target also chooses the text of answer.Status.
			return result, fmt.Sprintf("HTTP %s %s: %d %s", method, shown, answer.StatusCode, http.StatusText(answer.StatusCode))
		}

		body, err := io.ReadAll(io.LimitReader(answer.Body, int64(outputLimit(def.OutputMaxSize)+maxDrained)))
		if err != nil {
			body = fmt.Appendf(body, " (reading the body: %v)", err)
		}
		return result, fmt.Sprintf("HTTP %s %s: %s Output: %s", method, shown, answer.Status, body)
	}
}

// httpResult returns the status of a check for the status code of a response.
func httpResult(code int) string {
	switch {
	case code >= 200 && code <= 299:
		return Passing
	case code == http.StatusTooManyRequests:
		return Warning
	}
	return Critical
}

// probeTCP connects to the address, and performs a handshake if the check uses TLS.
func (a *Agent) probeTCP(ctx context.Context, def *CheckDefinition) (string, string) {
	dial, what := a.dialer(def).DialContext, "TCP connect"
	if def.TCPUseTLS {
		dial, what = a.tlsDialer(def), "TCP+TLS connect"
	}
	c, err := dial(ctx, "tcp", def.TCP)
	if err != nil {
		return Critical, a.failure(def, err)
	}
	_ = c.Close() // the connection succeeded
	return Passing, fmt.Sprintf("%s %s: Success", what, def.TCP)
}

// probeUDP sends an empty datagram. UDP servers do not reply to an empty datagram, so the check is
// critical only if the host reports that the port is closed.
func (a *Agent) probeUDP(ctx context.Context, def *CheckDefinition) (string, string) {
	c, err := a.dialer(def).DialContext(ctx, "udp", def.UDP)
	if err != nil {
		return Critical, a.failure(def, err)
	}
	stop := context.AfterFunc(ctx, func() { _ = c.SetReadDeadline(time.Unix(1, 0)) }) // unblocks the read
	defer func() { stop(); _ = c.Close() }()
	if _, err := c.Write(nil); err != nil {
		return Critical, err.Error()
	}
	if _, err := c.Read(make([]byte, 1)); err != nil {
		if late, ok := err.(net.Error); !ok || !late.Timeout() {
			return Critical, err.Error()
		}
	}
	return Passing, fmt.Sprintf("UDP connect %s: Success", def.UDP)
}

// probeGRPC calls the standard health service. The part of the address after a slash is the name of
// the service.
func (a *Agent) probeGRPC(ctx context.Context, def *CheckDefinition) (string, string) {
	address, service, _ := strings.Cut(def.GRPC, "/")
	dial := a.dialer(def).DialContext
	if def.GRPCUseTLS {
		dial = a.tlsDialer(def, "h2")
	}

	// gRPC keeps only the text of a dialer's error, and calls the dialer on another goroutine.
	var dialError atomic.Pointer[error]
	connect := func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := dial(ctx, "tcp", address)
		if err != nil {
			dialError.Store(&err)
		}
		return conn, err
	}

	// The dialer performs the TLS handshake, so gRPC is given insecure credentials.
	c, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(connect), grpc.WithUserAgent("Consul Health Check"), grpc.WithDisableServiceConfig())
	if err != nil {
		return Critical, err.Error()
	}
	defer func() { _ = c.Close() }() // the response has already been read
	answer, err := healthpb.NewHealthClient(c).Check(ctx, &healthpb.HealthCheckRequest{Service: service})
	if err != nil && a.confined(def) {
		if cause := dialError.Load(); cause != nil {
			return Critical, a.failure(def, *cause)
		}
		return Critical, "gRPC error: " + grpcstatus.Code(err).String()
	}
	if err != nil {
		return Critical, err.Error()
	}
	if answer.GetStatus() != healthpb.HealthCheckResponse_SERVING {
		return Critical, fmt.Sprintf("gRPC health status: %s", answer.GetStatus())
	}
	return Passing, fmt.Sprintf("gRPC check %s: success", def.GRPC)
}

// probeScript runs a command: exit status 0 is passing, 1 is warning, and anything else is
// critical. The command runs in its own process group, and the whole group is killed on timeout.
func probeScript(ctx context.Context, def *CheckDefinition, timeout time.Duration) (string, string) {
	out := &tail{limit: outputLimit(def.OutputMaxSize)}
	cmd := exec.CommandContext(ctx, def.Args[0], def.Args[1:]...)
	cmd.Stdout, cmd.Stderr = out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = killGrace
	err := cmd.Run()
	if ctx.Err() != nil {
		return Critical, fmt.Sprintf("Timed out (%s) running check", timeout)
	}
	output := out.String()
	var exit *exec.ExitError
	switch {
	case err == nil:
		return Passing, output
	case errors.As(err, &exit):
		if exit.ExitCode() == 1 {
			return Warning, output
		}
		return Critical, output
	}
	return Critical, err.Error()
}

// tail retains the last bytes written to it, because a script usually reports errors at the end of
// its output.
type tail struct {
	buf   bytes.Buffer
	limit int
	total int
}

func (t *tail) Write(p []byte) (int, error) {
	t.total += len(p)
	t.buf.Write(p)
	if over := t.buf.Len() - t.limit; over > 0 {
		t.buf.Next(over)
	}
	return len(p), nil
}

func (t *tail) String() string {
	if t.total > t.limit {
		return fmt.Sprintf("Captured %d of %d bytes\n...\n%s", t.limit, t.total, t.buf.String())
	}
	return t.buf.String()
}
