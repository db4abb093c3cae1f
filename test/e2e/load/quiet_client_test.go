package load

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// quietVariable makes the test binary run as a quietClient. It contains quietOptions as JSON.
const quietVariable = "HOLDFAST_QUIET_CLIENT"

// quietClient measures latency with OpenLoop over established connections. It runs in its own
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
func startQuietClient(c *fixture.TestCluster, o quietOptions) *quietClient {
	c.T.Helper()
	if o.Endpoints == nil {
		o.Endpoints = c.Endpoints()
	}
	if c.Mode == clustertest.Etcd {
		o.CAFile, o.CertFile, o.KeyFile = c.CA.CertFile(), c.ClientCert.CertFile(), c.ClientCert.KeyFile()
	} else {
		c.Must("cert", "issue", "admin", "--name", "quiet", "--out", "quiet")
		o.CAFile, o.CertFile, o.KeyFile = c.Path("quiet", "ca.pem"), c.Path("quiet", "cert.pem"), c.Path("quiet", "key.pem")
	}
	options, err := json.Marshal(o)
	testkit.Check(c.T, err)
	self, err := os.Executable()
	testkit.Check(c.T, err)
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), quietVariable+"="+string(options))
	commands, err := cmd.StdinPipe()
	testkit.Check(c.T, err)
	results, err := cmd.StdoutPipe()
	testkit.Check(c.T, err)
	testkit.Spawn(c.T, cmd)
	q := &quietClient{c.T, commands, json.NewDecoder(results)}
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
func (q *quietClient) measure(during func()) (m fixture.Measurement) {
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
func (q *quietClient) measureFor(d time.Duration) fixture.Measurement {
	q.t.Helper()
	return q.measure(func() { fixture.Wait(q.t.Context(), d) })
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
		ctx, cancel := context.WithTimeout(context.Background(), fixture.QuietTimeout)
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
		err = results.Encode(fixture.OpenLoop(stop, fixture.QuietPeriod, request))
	}
	return err
}
