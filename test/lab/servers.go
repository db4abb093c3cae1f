package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

type member3 = pb.Member

// dial returns an official client of one endpoint that asks nothing twice and comes back quickly.
func dial(endpoint string, conf *tls.Config) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Endpoints: []string{endpoint}, TLS: conf.Clone(), Logger: zap.NewNop(), MaxUnaryRetries: 1,
		DialKeepAliveTime: 3 * time.Second, DialKeepAliveTimeout: 3 * time.Second,
		DialOptions: []grpc.DialOption{grpc.WithDisableRetry(), grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.5, Jitter: 0.2, MaxDelay: 500 * time.Millisecond}, MinConnectTimeout: 2 * time.Second})},
	})
}

// native is `holdfast server`, with its own CAs, mutual TLS, encryption at rest and join tokens.
type native struct {
	binary   string
	released string // the other binary of a mixed cluster, or empty
	soak     bool
}

// binaryFor selects the binary of a new member. In a mixed cluster, the release runs the first
// member, which sets the feature level, and up to half of all members. Both versions therefore remain
// after any member has been replaced.
func (h native) binaryFor(members []*member) string {
	released := 0
	for _, m := range members {
		if m.Binary == h.released {
			released++
		}
	}
	if h.released != "" && (released == 0 || 2*released < len(members)) {
		return h.released
	}
	return h.binary
}

func (h native) layOut(t testkit.TB, _ *network, configure func(*clustertest.Host)) *clustertest.Cluster {
	return clustertest.New(t, clustertest.Server, 0, configure, func(m *clustertest.Host) {
		m.Flags = []string{"--config", "server.yaml"}
	})
}

func (h native) found(ctx context.Context, c *cluster) error {
	config := "raft: {snapshot-count: 1000, snapshot-catchup-entries: 300}\n"
	if h.soak {
		config = "web: {pprof: true}\n" // all other settings are the defaults
	}
	if err := os.WriteFile(c.hosts.Path("server.yaml"), []byte(config), 0o600); err != nil {
		return err
	}

	first := c.all()[0]
	if err := c.up(first); err != nil {
		return err
	}
	if err := h.renewAdmin(ctx, c, "laboratory"); err != nil {
		return fmt.Errorf("%w\n%s", err, tail(first.log))
	}
	if err := c.ready(ctx, first, time.Minute); err != nil {
		return err
	}
	for _, m := range c.all()[1:] {
		if err := h.add(ctx, c, m); err != nil {
			return err
		}
	}
	return nil
}

// adminIdentity is the laboratory's own certificate.
type adminIdentity struct {
	identity
	certificate *tls.Certificate
}

// renewAdmin issues a certificate, which all later commands and connections of the laboratory use.
func (h native) renewAdmin(ctx context.Context, c *cluster, name string) error {
	id, err := h.issue(ctx, c, name)
	if err != nil {
		return err
	}
	conf, err := testca.LoadTLS(id.CA, id.Cert, id.Key)
	if err != nil {
		return err
	}

	c.admin.Store(&adminIdentity{id, &conf.Certificates[0]})
	if c.tls == nil {
		conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return c.admin.Load().certificate, nil }
		c.tls = conf
	}
	return nil
}

// run runs a command against any member, with the laboratory's own admin certificate. It must not
// use the client context of a member's host: removing that member revokes the context's certificate.
func (h native) run(ctx context.Context, c *cluster, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	id := c.admin.Load()
	cmd := exec.CommandContext(ctx, h.binary, append(args, "--endpoints", strings.Join(c.endpoints(), ","), "--cacert", id.CA, "--client-cert", id.Cert, "--client-key", id.Key)...)
	cmd.Dir = filepath.Dir(id.Cert)
	cmd.Env = append(clustertest.Environment(), "HOME="+cmd.Dir)
	return testkit.Output(cmd)
}

// loadIdentity reads what `holdfast cert issue` wrote.
func loadIdentity(dir string) (*tls.Config, error) {
	return testca.LoadTLS(filepath.Join(dir, "ca.pem"), filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"))
}

// issue uses the client context of the first member's host, so it must precede its replacement.
func (h native) issue(ctx context.Context, c *cluster, name string) (identity, error) {
	first, dir := c.all()[0], filepath.Join(c.dir, name)
	err := testkit.PollSlowly(ctx, time.Minute, func() error {
		_, err := first.Run("cert", "issue", "admin", "--name", name, "--out", dir, "--endpoints", first.URL(clustertest.Client))
		return err
	})
	return identity{filepath.Join(dir, "ca.pem"), filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")}, err
}

// add gives a member a token; it joins as a learner and becomes a voter by itself.
func (h native) add(ctx context.Context, c *cluster, m *member) error {
	token, err := h.run(ctx, c, "token", "create")
	if err != nil {
		return err
	}
	m.Flags = append(m.Flags, "--join", strings.TrimSpace(token))
	if err := c.up(m); err != nil {
		return err
	}
	return c.voting(ctx, m, func(*clientv3.Client, uint64) {})
}

// voting waits until a member that was started to join votes; meanwhile promote is called now and then.
func (c *cluster) voting(ctx context.Context, m *member, promote func(*clientv3.Client, uint64)) error {
	if err := testkit.Poll(ctx, 90*time.Second, func() error {
		asked, members, err := c.list(ctx, m)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(members, func(x *pb.Member) bool { return x.Name == m.Name })
		if i < 0 {
			return errors.New("it is not in the member list")
		}
		if !members[i].IsLearner {
			return nil
		}
		cl, err := c.client(asked.slot)
		if err != nil {
			return err
		}
		promote(cl, members[i].ID)
		return errors.New("it is a learner")
	}); err != nil {
		return fmt.Errorf("%s does not become a voter: %w\n%s", m.Name, err, tail(m.log))
	}
	return c.ready(ctx, m, time.Minute)
}

// foreign is etcd, or Holdfast in its place: etcd's flags, certificates of a CA of our own, members that are named to each other.
type foreign struct{ binary string }

func (f *foreign) binaryFor([]*member) string { return f.binary }

// longValidity allows for clock faults and long runs.
func longValidity(cert *x509.Certificate) {
	cert.NotBefore, cert.NotAfter = time.Now().Add(-24*time.Hour), time.Now().Add(48*time.Hour)
}

func (f *foreign) layOut(t testkit.TB, n *network, configure func(*clustertest.Host)) *clustertest.Cluster {
	c := clustertest.New(t, clustertest.Etcd, 0, configure, func(m *clustertest.Host) {
		m.Flags = []string{"--snapshot-count", "1000", "--snapshot-catchup-entries", "300", "--initial-cluster-token", "laboratory"}
	})
	c.CA = testca.New(t, "laboratory", longValidity)
	c.ServerCert = c.CA.Issue("server", longValidity, func(cert *x509.Certificate) {
		for slot := range n.slots {
			cert.IPAddresses = append(cert.IPAddresses, net.ParseIP(n.address(slot)))
		}
	})
	c.PeerCert, c.ClientCert = c.ServerCert, c.CA.Issue("client", longValidity)
	return c
}

func (f *foreign) found(ctx context.Context, c *cluster) error {
	c.tls = c.hosts.ClientCert.ClientTLS(c.hosts.CA)
	for _, m := range c.all() {
		m.Flags = append(m.Flags, "--initial-cluster", c.hosts.InitialCluster(), "--initial-cluster-state", "new")
		if err := c.up(m); err != nil {
			return err
		}
	}
	for _, m := range c.all() {
		if err := c.ready(ctx, m, time.Minute); err != nil {
			return err
		}
	}
	return nil
}

func (f *foreign) issue(_ context.Context, c *cluster, name string) (id identity, err error) {
	err = c.scope.Try(func() {
		cert := c.hosts.CA.Issue(name, longValidity)
		id = identity{c.hosts.CA.CertFile(), cert.CertFile(), cert.KeyFile()}
	})
	return id, err
}

func (f *foreign) add(ctx context.Context, c *cluster, m *member) error {
	peer := m.URL(clustertest.Peer)
	var initial []string
	var err error
	for _, other := range c.all() {
		if other == m {
			continue
		}
		cl, cerr := c.client(other.slot)
		if cerr != nil {
			return cerr
		}
		var added *clientv3.MemberAddResponse
		if added, err = cl.MemberAddAsLearner(ctx, []string{peer}); err != nil {
			continue
		}
		for _, x := range added.Members {
			name := x.Name
			if x.ID == added.Member.ID {
				name, m.id = m.Name, x.ID
			}
			for _, u := range x.PeerURLs {
				initial = append(initial, name+"="+u)
			}
		}
		break
	}
	if err != nil {
		return fmt.Errorf("adding %s: %w", m.Name, err)
	}
	m.Flags = append(m.Flags, "--initial-cluster", strings.Join(initial, ","))
	if err := c.up(m); err != nil {
		return err
	}
	return c.voting(ctx, m, func(cl *clientv3.Client, id uint64) {
		call, done := context.WithTimeout(ctx, 2*time.Second)
		defer done()
		_, _ = cl.MemberPromote(call, id) // refused until it has caught up; the member list tells
	})
}
