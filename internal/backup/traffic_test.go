package backup

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// traffic counts the requests to an S3 server, and the bytes on its connections.
type traffic struct {
	net.Listener
	requests, down, up atomic.Int64
}

func (t *traffic) Accept() (net.Conn, error) {
	c, err := t.Listener.Accept()
	return countedConn{c, t}, err
}

type countedConn struct {
	net.Conn
	t *traffic
}

func (c countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.t.up.Add(int64(n))
	return n, err
}

func (c countedConn) Write(p []byte) (int, error) {
	c.t.down.Add(int64(len(p)))
	return c.Conn.Write(p)
}

// during returns the traffic that f causes.
func (t *traffic) during(f func()) (requests, down, up int64) {
	requests, down, up = t.requests.Load(), t.down.Load(), t.up.Load()
	f()
	return t.requests.Load() - requests, t.down.Load() - down, t.up.Load() - up
}

// startGateway runs versitygw behind a counting proxy, and returns the destination.
func startGateway(t *testing.T, program string) (string, *traffic) {
	root, address := t.TempDir(), fmt.Sprint("127.0.0.1:", testkit.FreePort(t))
	testkit.Check(t, os.Mkdir(filepath.Join(root, "bucket"), 0o700))
	testkit.Spawn(t, exec.Command(program, "--quiet", "--access", "id", "--secret", "secret", "--port", address, "posix", root))
	testkit.Eventually(t, "the S3 server listens", func() error {
		c, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return c.Close()
	})
	proxy, counted := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address}), new(traffic)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		counted.requests.Add(1)
		proxy.ServeHTTP(w, r)
	}))
	counted.Listener, server.Listener = server.Listener, counted
	server.Start()
	t.Cleanup(server.Close)
	return "s3://bucket/p?endpoint=" + server.URL, counted
}

// TestS3Traffic measures the figures in docs/reference/backups.md. It runs the default schedule for
// an idle day and a busy day on a simulated clock.
func TestS3Traffic(t *testing.T) {
	program := os.Getenv("VERSITYGW")
	if program == "" {
		t.Skip("needs an S3 server; `make search ONLY=s3-traffic` runs it")
	}
	const day, month = 24 * time.Hour, 30
	to, counted := startGateway(t, program)
	l := &bucketLeader{leader: newLeader(t)}
	l.scheduleTo(to)
	for range DefaultKeep/day + 1 {
		l.nextDay()
	}
	s := &site{t, l.bucket, []*leader{l.leader}}
	requests, down, up := counted.during(func() { s.run(day) })
	t.Logf("idle month: %d requests, %d MB down, %d MB up", month*requests, month*down/1e6, month*up/1e6)
	if month*requests > 160_000 || month*down > 1e9 {
		t.Error("an idle month exceeds 160,000 requests or 1 GB")
	}

	requests, down, up = counted.during(func() {
		for range day / DefaultLog {
			l.append(1)
			s.run(DefaultLog)
		}
	})
	t.Logf("busy month without the files of earlier days: %d requests, %d MB down, %d MB up", month*requests, month*down/1e6, month*up/1e6)
	var list []blobstore.Object
	_, listed, _ := counted.during(func() { list, _ = l.bucket.List(t.Context()) })
	// The files of a whole retention period are listed at most at the capped rate, and once more for
	// their deletion. One day's files are deleted each day.
	perDay := int64(day / DefaultLog)
	names := int64(day/bucketPace.perFile) + 2*perDay*int64(DefaultKeep/day+1)
	requests, down = requests+names/listPage+perDay, down+names*listed/int64(len(list))
	t.Logf("busy month with them, at %d bytes a name: at most %d requests, %d MB down", listed/int64(len(list)), month*requests, month*down/1e6)
	if month*down > 58e9 {
		t.Error("a busy month exceeds 58 GB")
	}
}
