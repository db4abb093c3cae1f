// Package e2e runs the binary as its users do: with real processes, files and clients. Package
// clustertest starts the clusters. The tests of each long suite share a prefix, by which a target of
// test/suites.mk selects them.
package e2e

import (
	"context"
	"crypto/tls"
	"log"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestMain(m *testing.M) {
	if options := os.Getenv(quietVariable); options != "" {
		if err := runQuietClient(options); err != nil {
			log.Fatal(err)
		}
		return
	}
	os.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin:/sbin") // for dockerd and nginx
	m.Run()
}

// testCluster adds etcd's client and etcdctl to a cluster. Its methods identify members by index.
type testCluster struct {
	*clustertest.Cluster
	t *testing.T
}

func withClients(t *testing.T, c *clustertest.Cluster) *testCluster { return &testCluster{c, t} }

// ports returns one port of each member.
func (c *testCluster) ports(p clustertest.Port) (all []int) {
	for _, m := range c.Members {
		all = append(all, m.Port(p))
	}
	return all
}

func (c *testCluster) adminTLS() *tls.Config {
	c.t.Helper()
	conf, err := c.Admin.TLS()
	check(c.t, err)
	return conf
}

// config returns the configuration of an admin's client that does not log.
func (c *testCluster) config(endpoints []string) clientv3.Config {
	return clientv3.Config{
		Endpoints: endpoints, TLS: c.adminTLS(), DialTimeout: 10 * time.Second, Logger: zap.NewNop(),
		//lint:ignore SA1019 a test wants the error of dialing
		DialOptions: []grpc.DialOption{grpc.WithBlock()},
	}
}

// dial returns a client of the given members, or of all.
func (c *testCluster) dial(members ...int) *clientv3.Client {
	c.t.Helper()
	endpoints := c.Endpoints()
	if len(members) > 0 {
		endpoints = nil
		for _, m := range members {
			endpoints = append(endpoints, c.Members[m].URL(clustertest.Client))
		}
	}
	return c.connect(c.config(endpoints))
}

// connect returns a client that is closed when the test ends.
func (c *testCluster) connect(config clientv3.Config) *clientv3.Client {
	c.t.Helper()
	cl, err := clientv3.New(config)
	check(c.t, err)
	c.t.Cleanup(func() { closeClient(cl) })
	return cl
}

// closeClient closes a client. In etcd's client v3.7.3, Close can deadlock with a watch that ends at
// the same moment, so this does not wait for it without a limit.
func closeClient(cl *clientv3.Client) {
	closed := make(chan struct{})
	go func() { cl.Close(); close(closed) }()
	select {
	case <-closed:
	case <-time.After(10 * time.Second):
	}
}

// etcdctl runs the real etcdctl with the cluster's client certificate.
func (c *testCluster) etcdctl(args ...string) (string, error) {
	return c.etcdctlAs(c.ClientCert, args...)
}

func (c *testCluster) etcdctlAs(p *testca.Pair, args ...string) (string, error) {
	all := append([]string{"--endpoints", strings.Join(c.Endpoints(), ","), "--cacert", c.CA.CertFile(), "--dial-timeout=1m", "--command-timeout=1m"}, args...)
	if p != nil {
		all = append(all, "--cert", p.CertFile(), "--key", p.KeyFile())
	}
	out, err := exec.Command(clustertest.EtcdProgram(c.t, "etcdctl"), all...).CombinedOutput()
	return string(out), err
}

func (c *testCluster) mustCtl(args ...string) string {
	c.t.Helper()
	out, err := c.etcdctl(args...)
	if err != nil {
		c.t.Fatalf("etcdctl %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return out
}

// hashes returns the HashKV of every member at the same revision.
func (c *testCluster) hashes() []uint32 {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	cl := c.dial()
	got, err := cl.Get(ctx, "x")
	check(c.t, err)
	var all []uint32
	for i := range c.Members {
		one := c.dial(i)
		_, err := one.Get(ctx, "x") // linearizable: this member has applied the revision
		check(c.t, err)
		h, err := one.HashKV(ctx, c.Members[i].URL(clustertest.Client), got.Header.Revision)
		check(c.t, err)
		all = append(all, h.Hash)
	}
	return all
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// retryRequest repeats a request to member i until it succeeds.
func (c *testCluster) retryRequest(i int, what string, request func(context.Context, *clientv3.Client) error) {
	c.t.Helper()
	cl := c.dial(i)
	defer closeClient(cl)
	testkit.Eventually(c.t, what+" succeeds", func() error {
		ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
		defer cancel()
		return request(ctx, cl)
	})
}
