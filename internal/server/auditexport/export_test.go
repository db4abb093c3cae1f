package auditexport

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// plainKEK wraps by turning bytes around.
type plainKEK struct{}

func (plainKEK) ID() string { return "test" }
func (plainKEK) Wrap(_ context.Context, p, _ []byte) ([]byte, error) {
	out := slices.Clone(p)
	for i := range out {
		out[i] = ^out[i]
	}
	return append([]byte{0}, out...), nil // random bytes could pass for the head of an envelope
}
func (k plainKEK) Unwrap(ctx context.Context, w, a []byte) ([]byte, error) {
	plain, err := k.Wrap(ctx, w[1:], a)
	if err != nil {
		return nil, err
	}
	return plain[1:], nil
}

// lab is a record with an exporter to some targets.
type lab struct {
	t      *testing.T
	fs     vfs.FS
	ring   *seal.Keyring
	to     []string
	change func(*audit.Options)
	settle time.Duration // not 0: of a streamSink

	record   *audit.Record
	exporter *Exporter
	stop     func()
	n        int
}

func newLab(t *testing.T, to ...string) *lab {
	t.Helper()
	fs := vfs.NewMem()
	ring, err := seal.CreateKeyring(fs, "/data", plainKEK{})
	check(t, err)
	l := &lab{t: t, fs: fs, ring: ring, to: to, change: func(*audit.Options) {}}
	t.Cleanup(func() { l.end() })
	return l
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// open opens the record; start sends it too.
func (l *lab) open() {
	l.t.Helper()
	o := audit.Options{FS: l.fs, Dir: "/data/audit", Ring: l.ring, Now: time.Now, Name: "a", Member: "aa", Subscribers: nil}
	targets, err := config.Audit{To: l.to}.Targets()
	check(l.t, err)
	for _, t := range targets {
		o.Subscribers = append(o.Subscribers, t.Name)
	}
	l.change(&o)
	l.record, err = audit.Open(o)
	check(l.t, err)
	l.exporter = New(Options{Record: l.record, Targets: targets, Host: "host a", Env: authn.Env{Now: time.Now, Log: slog.New(slog.DiscardHandler)}})
}

func (l *lab) start() {
	l.t.Helper()
	l.open()
	if s, ok := l.exporter.targets[0].sink.(*streamSink); ok && l.settle != 0 {
		s.settle = l.settle
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { l.exporter.Run(ctx); close(done) }()
	l.stop = func() { cancel(); <-done }
}

// end stops the member.
func (l *lab) end() {
	if l.stop != nil {
		l.stop()
		l.stop = nil
	}
	if l.record != nil {
		check(l.t, l.record.Close())
		l.record = nil
	}
}

func (l *lab) commit(n int) {
	l.t.Helper()
	for range n {
		l.n++
		check(l.t, l.record.Commit(audit.Event{Action: "test", Subject: strconv.Itoa(l.n), Outcome: "done"}))
	}
}

// await waits until f is true.
func (l *lab) await(what string, f func() bool) {
	l.t.Helper()
	testkit.Eventually(l.t, what, func() error {
		if !f() {
			return fmt.Errorf("the exporter's status is %+v", l.exporter.Status())
		}
		return nil
	})
}

func (l *lab) sent(n int) func() bool {
	return func() bool {
		s := l.exporter.Status()[0]
		return s.Sent >= uint64(n) && s.Pending == 0 && s.Error == ""
	}
}

// prove checks that lines hold the events 1 to n, each signed. It returns how many lines were repeated.
func (l *lab) prove(lines []string, n int) int {
	l.t.Helper()
	p := audit.Proof{Key: func(string) ed25519.PublicKey { return l.record.Key() }}
	for _, line := range lines {
		check(l.t, p.Add([]byte(line)))
	}
	got := p.Proven()
	if len(got) != 1 || !got[0].Complete() || got[0].First != 1 || got[0].Newest.Seq != uint64(n) || p.Other > 0 {
		l.t.Fatalf("%d lines, %d others, want %d events: %+v", len(lines), p.Other, n, got)
	}
	return int(got[0].Repeated)
}

// collector is an HTTP server that answers with code.
type collector struct {
	*httptest.Server
	mu    sync.Mutex
	code  int
	lines []string
	auth  string
	hang  chan struct{} // not nil: requests wait for it
	asked int
}

func newCollector(t *testing.T, tls bool) *collector {
	c := &collector{code: http.StatusOK}
	h := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		c.mu.Lock()
		c.asked++
		hang, code := c.hang, c.code
		c.auth = r.Header.Get("Authorization")
		if err == nil && code == http.StatusOK && hang == nil {
			c.lines = append(c.lines, strings.Split(strings.TrimSuffix(string(body), "\n"), "\n")...)
		}
		c.mu.Unlock()
		if hang != nil {
			select {
			case <-hang:
			case <-r.Context().Done():
			}
		}
		if code == 0 {
			panic(http.ErrAbortHandler)
		}
		if code >= 300 && code < 400 {
			w.Header().Set("Location", "/elsewhere")
		}
		w.WriteHeader(code)
	})
	if tls {
		c.Server = httptest.NewTLSServer(h)
	} else {
		c.Server = httptest.NewServer(h)
	}
	t.Cleanup(c.Close)
	return c
}

func (c *collector) set(code int) { c.mu.Lock(); c.code = code; c.mu.Unlock() }
func (c *collector) got() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.lines)
}

// TestLabels: Status.Target is the label of the metrics. It has no secret, and differs for each target.
func TestLabels(t *testing.T) {
	t.Parallel()
	targets := []struct{ url, begins string }{
		{"https://logs.example/in?token=S3CRET", "https://logs.example/in"},
		{"https://logs.example/in?token=S3CRET2", "https://logs.example/in#2"},
		{"https://logs.example/v1/input/S3CRET/tag", "https://logs.example/v1/input/…"},
		{"https://logs.example/v1/input/S3CRET2/tag", "https://logs.example/v1/input/…"},
		{"HTTPS://logs.example/in;key=S3CRET", "https://logs.example/…"},
		{"https://logs.example/in%3FS3CRET", "https://logs.example/…"},
		{"https://logs.example?S3CRET", "https://logs.example"},
		{"syslog:/run/log?S3CRET", "syslog:/run/log"},
		{"syslog+tls://logs.example:6514", "syslog+tls://logs.example:6514"},
	}
	l := newLab(t)
	for _, c := range targets {
		l.to = append(l.to, c.url)
	}
	l.open() // sends nothing
	seen := map[string]bool{}
	for i, s := range l.exporter.Status() {
		if strings.Contains(s.Target, "S3CRET") || !strings.HasPrefix(s.Target, targets[i].begins) || seen[s.Target] {
			t.Errorf("%s has the label %s", targets[i].url, s.Target)
		}
		seen[s.Target] = true
	}
	if len(seen) != len(targets) {
		t.Errorf("%d labels for %d targets", len(seen), len(targets))
	}
}

// TestCollectorFails: whatever a collector does, every event arrives, in order, also over restarts of the member.
func TestCollectorFails(t *testing.T) {
	t.Parallel()
	for name, code := range map[string]int{"answers 500": 500, "closes": 0, "redirects": 307, "refuses": 401} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCollector(t, false)
			l := newLab(t, c.URL+"/in?secret=abc")
			l.start()
			l.commit(5)
			l.await("the first events", l.sent(5))
			c.set(code)
			l.commit(5)
			l.await("a failure", func() bool { s := l.exporter.Status()[0]; return s.Error != "" && s.Pending == 5 && s.Since != nil })
			if s := l.exporter.Status()[0]; strings.Contains(fmt.Sprint(s), "abc") {
				t.Errorf("a secret is shown: %+v", s)
			}
			l.end() // in the middle
			c.set(http.StatusOK)
			l.start()
			l.commit(5)
			l.await("the rest", l.sent(15))
			if again := l.prove(c.got(), 15); again > 5 {
				t.Errorf("%d lines came twice", again)
			}
		})
	}
}

// TestCollectorHangs: a collector that does not answer makes nobody wait, not even the end of the member.
func TestCollectorHangs(t *testing.T) {
	t.Parallel()
	c := newCollector(t, false)
	c.hang = make(chan struct{})
	l := newLab(t, c.URL)
	l.start()
	l.commit(1)
	l.await("a request", func() bool { c.mu.Lock(); defer c.mu.Unlock(); return c.asked > 0 })
	begin := time.Now()
	l.commit(50)
	l.end()
	if took := time.Since(begin); took > 5*time.Second {
		t.Errorf("it took %s", took)
	}
}

// TestTrust: certificate and token of a collector, and a certificate that nobody vouches for.
func TestTrust(t *testing.T) {
	t.Parallel()
	c := newCollector(t, true)
	dir := t.TempDir()
	check(t, os.WriteFile(dir+"/ca.pem", pemOf(c.Certificate().Raw), 0o600))
	check(t, os.WriteFile(dir+"/token", []byte("abc\n"), 0o600))
	l := newLab(t, c.URL+"/a", c.URL+"/b#ca="+dir+"/ca.pem&token-file="+dir+"/token")
	l.start()
	l.commit(3)
	l.await("both", func() bool { s := l.exporter.Status(); return s[0].Error != "" && s[1].Sent == 3 })
	if s := l.exporter.Status()[0]; !strings.Contains(s.Error, "certificate") || s.Sent != 0 {
		t.Errorf("%+v", s)
	}
	l.prove(c.got(), 3)
	if c.auth != "Bearer abc" {
		t.Errorf("token %q", c.auth)
	}
}

// TestMissed: events that rotation has removed are counted once, and everybody is told.
func TestMissed(t *testing.T) {
	t.Parallel()
	c := newCollector(t, false)
	l := newLab(t, c.URL)
	l.change = func(o *audit.Options) { o.SegmentBytes, o.KeepBytes, o.MaxBytes = 2<<10, 1, 1 }
	l.start()
	l.commit(3)
	l.await("the first events", l.sent(3))
	l.end()
	l.open() // nothing is sent
	l.commit(150)
	l.end()
	l.start()
	l.await("the rest", l.sent(154))
	s := l.exporter.Status()[0]
	if s.Missed == 0 || s.MissedAt == nil {
		t.Fatalf("%+v", s)
	}
	lines := c.got()
	if int(s.Missed) != 154-len(lines) {
		t.Errorf("%d lines of 154, %d missed", len(lines), s.Missed)
	}
	told := 0
	for _, line := range lines {
		if strings.Contains(line, `"audit events not sent"`) && strings.Contains(line, "4 to ") {
			told++
		}
	}
	if told != 1 {
		t.Errorf("it is told %d times", told)
	}
}

func readLines(t *testing.T, names ...string) (lines []string) {
	t.Helper()
	for _, name := range names {
		data, err := os.ReadFile(name)
		check(t, err)
		lines = append(lines, strings.Split(strings.TrimSuffix(string(data), "\n"), "\n")...)
	}
	return lines
}

// TestFile: a file is for its owner only, is given up when it was renamed, and loses the torn end that a crash has left.
func TestFile(t *testing.T) {
	t.Parallel()
	name := filepath.Join(t.TempDir(), "audit.log")
	l := newLab(t, "file://"+name)
	l.start()
	l.commit(3)
	l.await("three", l.sent(3))
	if info, err := os.Stat(name); err != nil || info.Mode().Perm() != 0o600 {
		t.Error(info.Mode(), err)
	}
	check(t, os.Rename(name, name+".1")) // logrotate
	l.commit(3)
	l.await("six", l.sent(6))
	if n := len(readLines(t, name)); n != 3 {
		t.Errorf("%d lines in the new file", n)
	}
	l.end()
	f, err := os.OpenFile(name, os.O_APPEND|os.O_WRONLY, 0)
	check(t, err)
	_, err = f.WriteString(`{"record":"torn`)
	check(t, err)
	check(t, f.Close())
	l.start()
	l.commit(2)
	l.await("eight", l.sent(8))
	if again := l.prove(readLines(t, name+".1", name), 8); again != 0 {
		t.Errorf("%d lines came twice", again)
	}
}

// TestFileOfSomebodyElse: nothing is cut off a file that does not end as ours do.
func TestFileOfSomebodyElse(t *testing.T) {
	t.Parallel()
	name := filepath.Join(t.TempDir(), "notes")
	check(t, os.WriteFile(name, []byte("my notes"), 0o600))
	l := newLab(t, "file://"+name)
	l.start()
	l.commit(1)
	l.await("one", l.sent(1))
	if lines := readLines(t, name); len(lines) != 2 || lines[0] != "my notes" {
		t.Errorf("%q", lines)
	}
}

// TestFullDisk: what does not fit is sent again when there is room.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	if _, err := os.Stat("/dev/full"); err != nil {
		t.Skip("there is no /dev/full")
	}
	name := filepath.Join(t.TempDir(), "audit.log")
	check(t, os.Symlink("/dev/full", name))
	l := newLab(t, "file://"+name)
	l.start()
	l.commit(3)
	l.await("a failure", func() bool { return strings.Contains(l.exporter.Status()[0].Error, "no space left") })
	check(t, os.Remove(name))
	l.await("three", l.sent(3))
	l.prove(readLines(t, name), 3)
}

// receiver reads syslog's frames from one connection after the other.
type receiver struct {
	net.Listener
	mu    sync.Mutex
	lines []string
	conns []net.Conn
	deaf  bool // it accepts and does not read
}

func newReceiver(t *testing.T, l net.Listener) *receiver {
	r := &receiver{Listener: l}
	var reading sync.WaitGroup
	reading.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			r.mu.Lock()
			r.conns = append(r.conns, c)
			deaf := r.deaf
			r.mu.Unlock()
			if !deaf {
				reading.Go(func() { r.read(c) })
			}
		}
	})
	t.Cleanup(func() { l.Close(); r.cut(); reading.Wait() })
	return r
}

func (r *receiver) read(c net.Conn) {
	in := bufio.NewReader(c)
	for {
		text, err := in.ReadString(' ')
		if err != nil {
			return
		}
		n, err := strconv.Atoi(strings.TrimSuffix(text, " "))
		if n > maxMessage { // as syslog-ng does
			c.Close()
			return
		}
		m := make([]byte, max(n, 0))
		if err == nil {
			_, err = io.ReadFull(in, m)
		}
		if err != nil {
			return
		}
		r.mu.Lock()
		r.lines = append(r.lines, string(m))
		r.mu.Unlock()
	}
}

func (r *receiver) cut() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.conns {
		c.Close()
	}
	r.conns = nil
}

func (r *receiver) got() []string { r.mu.Lock(); defer r.mu.Unlock(); return slices.Clone(r.lines) }

// TestSyslogOverTCP: a receiver that dies with events that it has not read gets them again.
func TestSyslogOverTCP(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	r := newReceiver(t, ln)
	l := newLab(t, "syslog+tcp://"+ln.Addr().String())
	l.settle = time.Second // so that a busy machine closes the connection in time
	l.start()
	l.commit(3)
	l.await("three", l.sent(3))
	for _, m := range r.got() {
		sent, err := time.Parse(time.RFC3339Nano, strings.Fields(m)[1])
		_, line, _ := strings.Cut(m, " audit - ")
		if at := eventTime([]byte(line)); err != nil || sent.Sub(at).Abs() > time.Microsecond {
			t.Errorf("the message has the time %v, its event %v (%v)", sent, at, err)
		}
		if !strings.HasPrefix(m, "<86>1 20") || !strings.Contains(m, "Z hosta holdfast-audit ") || !strings.Contains(m, ` audit - {"record":"`) {
			t.Errorf("%q", m)
		}
	}
	r.mu.Lock()
	r.deaf = true
	r.mu.Unlock()
	r.cut()
	l.commit(3)
	l.await("a connection that nobody reads", func() bool { r.mu.Lock(); defer r.mu.Unlock(); return len(r.conns) > 0 })
	r.mu.Lock()
	r.deaf = false
	r.mu.Unlock()
	r.cut()
	l.commit(3)
	l.await("nine", l.sent(9))
	l.await("the last one", func() bool { return len(r.got()) >= 9 })
	l.prove(r.got(), 9)
}

// TestDatagrams: syslog on this host and over UDP. An event that is too large for a datagram is cut, and does not stop the others.
func TestDatagrams(t *testing.T) {
	t.Parallel()
	local := filepath.Join(t.TempDir(), "log")
	for network, address := range map[string]string{"unixgram": local, "udp": "127.0.0.1:0"} {
		in, err := net.ListenPacket(network, address)
		check(t, err)
		defer in.Close()
		to := "syslog:" + local
		if network == "udp" {
			to = "syslog+udp://" + in.LocalAddr().String()
		}
		l := newLab(t, to)
		l.start()
		l.commit(1)
		check(t, l.record.Commit(audit.Event{Action: "test", Subject: strings.Repeat("x", 1<<20)}))
		l.commit(1)
		var got []string
		buf := make([]byte, 1<<17)
		for len(got) < 3 {
			check(t, in.SetReadDeadline(time.Now().Add(20*time.Second)))
			n, _, err := in.ReadFrom(buf)
			check(t, err)
			got = append(got, string(buf[:n]))
		}
		if !strings.HasPrefix(got[0], "<86>") || !strings.Contains(got[0], `"seq":1,`) || len(got[1]) != truncatedSize || !strings.Contains(got[2], `"seq":3,`) {
			t.Errorf("%s: %.200q", network, got)
		}
	}
}

// TestLargeMessage: an event that the receiver does not take does not stop those behind it.
func TestLargeMessage(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	r := newReceiver(t, ln)
	l := newLab(t, "syslog+tcp://"+ln.Addr().String())
	l.settle = time.Second
	l.start()
	check(t, l.record.Commit(audit.Event{Action: "test", Subject: strings.Repeat("x", maxMessage)}))
	l.commit(1)
	l.await("both", l.sent(2))
	if got := r.got(); len(got) != 2 || len(got[0]) != truncatedSize || !strings.Contains(got[1], `"seq":2,`) {
		t.Errorf("%d messages: %.200q", len(got), got)
	}
}

func pemOf(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}
