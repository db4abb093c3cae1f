package proxy

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const (
	rawStream = "HTTP/1.1 200 OK\r\nContent-Type: application/vnd.docker.raw-stream\r\n\r\n"
	smuggled  = "POST /containers/create HTTP/1.1\r\nHost: x\r\n\r\n"
)

func allowAll(_, _, _ string) bool { return true }

// afterRequest reads one request with its body, and returns the reader of what follows.
func afterRequest(c net.Conn) (rest *bufio.Reader, uri, body string, err error) {
	rest = bufio.NewReader(c)
	r, err := http.ReadRequest(rest)
	if err != nil {
		return rest, "", "", err
	}
	data, err := io.ReadAll(r.Body)
	return rest, r.RequestURI, string(data), err
}

// attached is an engine that takes each connection over, repeats the request, and then echoes lines.
func attached(c net.Conn) {
	defer c.Close()
	if rest, uri, body, err := afterRequest(c); err == nil {
		fmt.Fprintf(c, "%s%s %s\n", rawStream, uri, body)
		io.Copy(c, rest)
		fmt.Fprintln(c, "goodbye")
	}
}

func mustRead(t *testing.T, r io.Reader, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if n, err := io.ReadFull(r, got); err != nil || string(got) != want {
		t.Fatalf("%q, %v; want %q", got[:n], err, want)
	}
}

// TestAttachRefused: the rules decide about an attach request like about any other.
func TestAttachRefused(t *testing.T) {
	s := newStand(t, func(c net.Conn) { t.Error("the service was reached"); c.Close() }, func(_, _, _ string) bool { return false })
	c := s.dial("ann")
	fmt.Fprint(c, "POST /containers/x/attach HTTP/1.1\r\nHost: x\r\n\r\n")
	mustRead(t, c, "HTTP/1.1 403")
}

// TestAttach: a stream without an Upgrade header passes in both directions, until it is revoked.
func TestAttach(t *testing.T) {
	s := newStand(t, attached, allowAll)
	for _, q := range []struct{ uri, rest, body string }{
		{"/v1.41/containers/x/attach?stdin=1&stream=1", "\r\n", ""},
		{"/exec/x/start", "Content-Length: 2\r\n\r\n{}", "{}"},
		{"/exec/x/start", "Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n", "{}"},
	} {
		c := s.dial("ann")
		fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: x\r\n%searly\n", q.uri, q.rest)
		mustRead(t, c, rawStream+q.uri+" "+q.body+"\nearly\n")
		fmt.Fprintln(c, "late")
		mustRead(t, c, "late\n")
		if err := c.CloseWrite(); err != nil {
			t.Fatal(err)
		}
		if all, err := io.ReadAll(c); string(all) != "goodbye\n" || err != nil {
			t.Errorf("%s: after the end of the input: %q, %v", q.uri, all, err)
		}
	}
	c := s.dial("ann")
	fmt.Fprint(c, "POST /exec/x/start HTTP/1.1\r\nHost: x\r\n\r\n")
	mustRead(t, c, rawStream+"/exec/x/start \n")
	s.set(errRules)
	s.proxy.Recheck()
	mustEnd(t, bufio.NewReader(c))
}

// TestQueryNotLogged: a query can contain secrets, such as the values of --build-arg.
func TestQueryNotLogged(t *testing.T) {
	s := newStand(t, func(c net.Conn) { c.Close() }, func(user, _, _ string) bool { return user == "ann" })
	for user, status := range map[string]string{"bob": "403", "ann": "502"} {
		for _, path := range []string{"/build", "/containers/x/attach"} {
			c := s.dial(user)
			fmt.Fprintf(c, "POST %s?buildargs=hunter2 HTTP/1.1\r\nHost: x\r\n\r\n", path)
			if all, err := io.ReadAll(c); !strings.HasPrefix(string(all), "HTTP/1.1 "+status) || bytes.Contains(all, []byte("hunter2")) {
				t.Errorf("%s, %s: %q, %v", user, path, all, err)
			}
			if line := fmt.Sprintf("user=%s method=POST uri=%s\n", user, path); !strings.Contains(s.log.String(), line) {
				t.Errorf("the log lacks %q", line)
			}
		}
	}
	if strings.Contains(s.log.String(), "hunter2") {
		t.Error(s.log.String())
	}
}

// finished is a client that has sent all of its input.
type finished struct {
	net.Conn
	*httptest.ResponseRecorder
	input *strings.Reader
}

func (f finished) Read(p []byte) (int, error)      { return f.input.Read(p) }
func (f finished) Write(p []byte) (int, error)     { return f.Body.Write(p) }
func (f finished) Close() error                    { return nil }
func (f finished) SetReadDeadline(time.Time) error { return nil }
func (f finished) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return f, bufio.NewReadWriter(bufio.NewReader(f), nil), nil
}

// engine answers one request at a time with given bytes.
type engine struct{ net.Listener }

func newEngine(t testing.TB) engine {
	t.Helper()
	l, err := net.Listen("unix", filepath.Join(testkit.SocketDir(t), "s"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return engine{l}
}

// exchange passes r. It returns what the client has received, and the engine after the request.
func (e engine) exchange(r *http.Request, input, answer string) (w *httptest.ResponseRecorder, passed string) {
	after := make(chan string, 1)
	go func() {
		defer close(after)
		c, err := e.Accept()
		if err != nil {
			return
		}
		defer c.Close()
		rest, _, _, _ := afterRequest(c)
		fmt.Fprint(c, answer)
		closeWrite(c)
		all, _ := io.ReadAll(rest)
		after <- string(all)
	}()
	w = httptest.NewRecorder()
	New(Options{Network: "unix", Address: e.Addr().String()}).forwardHijacking(finished{ResponseRecorder: w, input: strings.NewReader(input)}, r)
	if w.Code != http.StatusOK && r.Context().Err() != nil { // it may not have connected
		return w, ""
	}
	return w, <-after
}

// TestAttachNotTaken: unless the engine takes the connection over, it would read the client's input
// as requests that the rules have not seen.
func TestAttachNotTaken(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	for _, answer := range notStreams() {
		w, passed := e.exchange(httptest.NewRequest(http.MethodPost, "/exec/x/start", nil), smuggled, answer)
		if passed != "" || w.Body.String() != answer {
			t.Errorf("%q: the engine gets %q, the client %q", answer, passed, w.Body)
		}
	}
	if w, passed := e.exchange(httptest.NewRequest(http.MethodPost, "/exec/x/start", nil), smuggled, "no HTTP"); w.Code != http.StatusBadGateway || passed != "" {
		t.Errorf("no HTTP: %d, the engine gets %q", w.Code, passed)
	}
}

func notStreams() []string {
	return []string{
		"HTTP/1.1 404 Not Found\r\nContent-Type: application/vnd.docker.raw-stream\r\n\r\nno such container",
		"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n\r\n{}",
		"HTTP/1.1 200 OK\r\nContent-Type: application/vnd.docker.raw-stream\r\nContent-Length: 0\r\n\r\n",
		"HTTP/1.1 200 OK\r\nContent-Type: application/vnd.docker.raw-stream\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
	}
}

// TestAttachAfterEndOfInput: net/http cancels a request as soon as the client ends its input.
func TestAttachAfterEndOfInput(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	w, passed := newEngine(t).exchange(httptest.NewRequestWithContext(ctx, http.MethodPost, "/exec/x/start", nil), "input", rawStream+"output")
	if passed != "input" || w.Body.String() != rawStream+"output" {
		t.Errorf("the engine gets %q, the client %q", passed, w.Body)
	}
}

// FuzzHijack passes any request and any answer. The client gets the answer unchanged, and its input
// reaches the engine only after the head of a stream.
func FuzzHijack(f *testing.F) {
	e := newEngine(f)
	for _, answer := range append(notStreams(), rawStream+"output", "HTTP/1.1 100 Continue\r\n\r\n", "") {
		f.Add("POST /v1.41/containers/x/attach?stream=1 HTTP/1.1\r\nHost: x\r\n\r\n", answer)
	}
	f.Add("POST http://x/exec/%41/start HTTP/1.1\r\nExpect: 100-continue\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\nA: b\r\n\r\n", notStreams()[1])
	f.Fuzz(func(t *testing.T, request, answer string) {
		fuzztest.Limit(t, len(request)+len(answer))
		r, err := http.ReadRequest(bufio.NewReader(strings.NewReader(request)))
		if err != nil || !hijacks(r) {
			return
		}
		body, err := io.ReadAll(r.Body)
		if err != nil || len(body) > maxHijackBody {
			return // refused before the engine is dialled
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		w, passed := e.exchange(r, smuggled, answer)
		if w.Code != http.StatusBadGateway && w.Body.String() != answer {
			t.Errorf("the client gets %q", w.Body)
		}
		if passed != "" && (passed != smuggled || !strings.Contains(answer, "200") || !strings.Contains(answer, "application/vnd.docker.")) {
			t.Errorf("the engine gets %q after the request", passed)
		}
	})
}
