package e2e

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const (
	quietPeriod  = 10 * time.Millisecond // between two requests of a quietClient
	quietTimeout = 15 * time.Second      // for each request

	// quietVariable makes the test binary run as a quietClient. It contains quietOptions as JSON.
	quietVariable = "HOLDFAST_QUIET_CLIENT"
)

// measurement is the result of openLoop.
type measurement struct {
	Latencies  latencies // of all requests, including those that failed
	Failed     int
	FirstError string
}

func (m measurement) p99() time.Duration     { return m.Latencies[len(m.Latencies)*99/100] }
func (m measurement) slowest() time.Duration { return m.Latencies[len(m.Latencies)-1] }

func (m measurement) String() string { return m.Latencies.String() + m.failures() }

// failures returns a sentence to append to a figure, or nothing if no request failed.
func (m measurement) failures() string {
	if m.Failed == 0 {
		return ""
	}
	return fmt.Sprintf(" Of %s requests, %s failed.", thousands(len(m.Latencies)), thousands(m.Failed))
}

// openLoop starts a request in each period until stop is done, and does not wait for earlier
// responses. A latency counts from the time at which the request was due, so a stall appears in every
// request that it delays. The result contains at least one request.
func openLoop(stop context.Context, period time.Duration, request func() error) (m measurement) {
	var mu sync.Mutex
	var requests sync.WaitGroup
	for due, more := time.Now(), true; more; more = wait(stop, time.Until(due)) {
		from := due
		requests.Go(func() {
			err := request()
			took := time.Since(from)
			mu.Lock()
			defer mu.Unlock()
			if m.Latencies = append(m.Latencies, took); err != nil {
				m.Failed, m.FirstError = m.Failed+1, cmp.Or(m.FirstError, err.Error())
			}
		})
		due = due.Add(period)
	}
	requests.Wait()
	slices.Sort(m.Latencies)
	return m
}

func TestOpenLoopCountsStallInEveryRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stop, cancel := context.WithTimeout(t.Context(), 995*time.Millisecond)
		defer cancel()
		resumes := time.Now().Add(500 * time.Millisecond)
		m := openLoop(stop, quietPeriod, func() error {
			if stall := time.Until(resumes); stall > 0 {
				wait(t.Context(), stall)
				return io.ErrNoProgress
			}
			return nil
		})
		if len(m.Latencies) != 100 || m.Failed != 50 || m.slowest() != 500*time.Millisecond || m.Latencies[74] != 250*time.Millisecond {
			t.Errorf("got %v, want 100 requests, of which 50 fail after 10 to 500 ms", m)
		}
	})
}

// quietClient measures latency with openLoop over established connections. It runs in its own
// process, so that it does not wait behind the goroutines with which a test creates load.
type quietClient struct {
	t        *testing.T
	commands io.Writer // each line starts or stops a measurement
	results  *json.Decoder
}

// quietOptions configures a quietClient.
type quietOptions struct {
	Endpoints      []string // the default is all members
	User, Password string
	Read           bool // get a key instead of putting it

	CAFile, CertFile, KeyFile string // set by startQuietClient
}

// startQuietClient returns a client with an admin's certificate, once the client has connected.
func (c *testCluster) startQuietClient(o quietOptions) *quietClient {
	c.t.Helper()
	if o.Endpoints == nil {
		o.Endpoints = c.Endpoints()
	}
	if c.Mode == clustertest.Etcd {
		o.CAFile, o.CertFile, o.KeyFile = c.CA.CertFile(), c.ClientCert.CertFile(), c.ClientCert.KeyFile()
	} else {
		c.Must("ca", "issue", "admin", "--name", "quiet", "--out", "quiet")
		o.CAFile, o.CertFile, o.KeyFile = c.Path("quiet", "ca.pem"), c.Path("quiet", "cert.pem"), c.Path("quiet", "key.pem")
	}
	options, err := json.Marshal(o)
	check(c.t, err)
	self, err := os.Executable()
	check(c.t, err)
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), quietVariable+"="+string(options))
	commands, err := cmd.StdinPipe()
	check(c.t, err)
	results, err := cmd.StdoutPipe()
	check(c.t, err)
	testkit.Spawn(c.t, cmd)
	q := &quietClient{c.t, commands, json.NewDecoder(results)}
	q.await(new(struct{}))
	return q
}

func (q *quietClient) await(result any) {
	q.t.Helper()
	if err := q.results.Decode(result); err != nil {
		q.t.Fatalf("the quiet client has exited: %v", err)
	}
}

// measure returns the latencies of the requests that were due while during ran.
func (q *quietClient) measure(during func()) (m measurement) {
	q.t.Helper()
	fmt.Fprintln(q.commands, "start") // await reports a client that has exited
	during()
	fmt.Fprintln(q.commands, "stop")
	if q.await(&m); m.Failed > 0 {
		q.t.Logf("%d requests of the quiet client failed, the first with: %s", m.Failed, m.FirstError)
	}
	return m
}

// measureFor is like measure, for a fixed time.
func (q *quietClient) measureFor(d time.Duration) measurement {
	q.t.Helper()
	return q.measure(func() { wait(q.t.Context(), d) })
}

// runQuietClient is the main function of the process of a quietClient.
func runQuietClient(options string) error {
	var o quietOptions
	if err := json.Unmarshal([]byte(options), &o); err != nil {
		return err
	}
	conf, err := testca.LoadTLS(o.CAFile, o.CertFile, o.KeyFile)
	if err != nil {
		return err
	}
	cl, err := clientv3.New(clientv3.Config{Endpoints: o.Endpoints, TLS: conf, Username: o.User, Password: o.Password, DialTimeout: time.Minute, Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	op := clientv3.OpPut("quiet", randomValue())
	if o.Read {
		op = clientv3.OpGet("quiet")
	}
	request := func() error {
		ctx, cancel := context.WithTimeout(context.Background(), quietTimeout)
		defer cancel()
		_, err := cl.Do(ctx, op)
		return err
	}
	for range 50 { // establish the connections
		if err := request(); err != nil {
			return err
		}
	}
	commands, results := bufio.NewScanner(os.Stdin), json.NewEncoder(os.Stdout)
	for err = results.Encode(struct{}{}); err == nil && commands.Scan(); {
		stop, cancel := context.WithCancel(context.Background())
		go func() { commands.Scan(); cancel() }()
		err = results.Encode(openLoop(stop, quietPeriod, request))
	}
	return err
}
