package joining_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestJoin adds a second and a third member with tokens.
func TestJoin(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	one, two := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two")
	one.Config.Raft.StrictReconfig, two.Config.Raft.StrictReconfig = true, true
	one.Start()
	cl := one.Client()
	inprocess.Put(t, cl, "k", "v")
	two.Config.Join = one.JoinToken()
	two.Start()
	inprocess.WantKey(t, two.Client(), "k", "v")
	f, err := contexts.Load(two.Env.UserConfigDir)
	testkit.Check(t, err)
	c, err := f.Get("")
	testkit.Check(t, err)
	if want := append(two.Config.Listen.Client.Strings(), one.Config.Listen.Client.Strings()...); !slices.Equal(c.Endpoints, want) {
		t.Errorf("the context of the second member has the endpoints %v, want %v", c.Endpoints, want)
	}
	list, err := cl.MemberList(inprocess.Context(t))
	testkit.Check(t, err)
	if len(list.Members) != 2 {
		t.Fatalf("members: %v", list.Members)
	}
	for _, m := range list.Members {
		if m.IsLearner || m.Name == "" {
			t.Errorf("not a voter, or without a name: %v", m)
		}
	}
	// The token is used up, and one of another cluster does not fit.
	three := inprocess.NewServer(t, "three")
	three.Config.Join = two.Config.Join
	three.StartFails("unknown, used up or expired")
	three.StartFails("`holdfast token create`")
	other := inprocess.NewServer(t, "other")
	other.Start()
	at := strings.Index(two.Config.Join, "@")
	foreign := other.JoinToken()
	three.Config.Join = foreign[:strings.Index(foreign, "@")] + two.Config.Join[at:]
	three.StartFails("") // its checksum covers the endpoints
	// A joined member restarts without its token, and its own user is an admin too.
	two.Stop()
	two.Start()
	inprocess.Put(t, two.Client(), "k2", "v2")
	inprocess.WantKey(t, cl, "k2", "v2")
	three.Config.Join = two.JoinToken()
	three.Start()
	inprocess.WantKey(t, three.Client(), "k2", "v2")
}

// TestAddRemove adds a member to a running cluster as etcd's users do, and removes one, which then stops by itself.
func TestAddRemove(t *testing.T) {
	t.Parallel()
	members := inprocess.NewEtcd(t, 3, func(_ int, c *config.Config) { c.Raft.StrictReconfig = false })
	late := members[2]
	for _, m := range members[:2] {
		parts := strings.Split(m.Config.Bootstrap.InitialCluster, ",")
		m.Config.Bootstrap.InitialCluster = strings.Join(parts[:2], ",")
	}
	inprocess.Start(members[:2]...)
	cl := inprocess.Dial(t, members[:2]...)
	inprocess.Put(t, cl, "k", "v")
	_, err := cl.MemberAdd(inprocess.Context(t), late.Config.Advertise.Peer.Strings())
	testkit.Check(t, err)
	late.Config.Bootstrap.State = "existing"
	late.Start()
	inprocess.WantKey(t, inprocess.Dial(t, late), "k", "v")
	list, err := cl.MemberList(inprocess.Context(t))
	testkit.Check(t, err)
	if len(list.Members) != 3 {
		t.Fatalf("members: %v", list.Members)
	}
	var id uint64
	for _, m := range list.Members {
		if m.Name == late.Config.Name {
			id = m.ID
		}
	}
	_, err = cl.MemberRemove(inprocess.Context(t), id)
	testkit.Check(t, err)
	if err := late.WaitWithin(20 * time.Second); !errors.Is(err, node.ErrRemoved) {
		t.Errorf("the member exited with %v, want %v", err, node.ErrRemoved)
	}
	inprocess.Put(t, cl, "k", "v2")
}

// TestTokenMakesOneMember: many simultaneous join requests with one token, for many addresses, create only one member. Another token for the same
// addresses does not get that member.
func TestTokenMakesOneMember(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Config.Raft.MaxLearners = 16 // so that it is not this bound that holds
	m.Start()
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}, Timeout: testkit.Patience} // a stranger does not verify
	defer c.CloseIdleConnections()
	key, err := certs.GenerateKey(m.Env.Rand)
	testkit.Check(t, err)
	csr, err := x509.CreateCertificateRequest(m.Env.Rand, &x509.CertificateRequest{}, key)
	testkit.Check(t, err)
	join := func(token string, csr []byte, port int) (code int, member string) {
		body, err := json.Marshal(pkitypes.JoinRequest{
			Token: token, Name: "x", PeerURLs: []string{fmt.Sprintf("https://127.0.0.1:%d", port)}, Hosts: []string{"127.0.0.1"}, PeerCSR: csr, ServeCSR: csr,
		})
		if err != nil {
			return 0, err.Error()
		}
		resp, err := c.Post(m.Config.Listen.Public[0].String()+"/v1/join", "application/json", bytes.NewReader(body))
		if err != nil {
			return 0, err.Error()
		}
		defer resp.Body.Close()
		var a pkitypes.JoinResponse
		if err := json.NewDecoder(resp.Body).Decode(&a); err != nil {
			return resp.StatusCode, err.Error()
		}
		return resp.StatusCode, fmt.Sprint(a.Member)
	}
	token := m.JoinToken()
	type outcome struct {
		code   int
		member string
	}
	got := make(chan outcome)
	for i := range 8 {
		go func() {
			code, member := join(token, csr, 2+i)
			got <- outcome{code, member}
		}()
	}
	made := map[string]bool{}
	for range 8 {
		if o := <-got; o.code == http.StatusOK {
			made[o.member] = true
		}
	}
	list, err := m.Client().MemberList(inprocess.Context(t))
	testkit.Check(t, err)
	if len(made) != 1 || len(list.Members) != 2 {
		t.Fatalf("one token made %d members: %v; the cluster has %v", len(made), made, list.Members)
	}
	url, err := url.Parse(list.Members[slices.IndexFunc(list.Members, func(o *pb.Member) bool { return o.Name == "" })].PeerURLs[0])
	testkit.Check(t, err)
	port, err := strconv.Atoi(url.Port())
	testkit.Check(t, err)
	other, err := certs.GenerateKey(m.Env.Rand)
	testkit.Check(t, err)
	stranger, err := x509.CreateCertificateRequest(m.Env.Rand, &x509.CertificateRequest{}, other)
	testkit.Check(t, err)
	if code, member := join(token, stranger, port); code != http.StatusForbidden {
		t.Errorf("a used token and another key: %d %s", code, member)
	}
	if code, member := join(m.JoinToken(), stranger, port); code != http.StatusForbidden {
		t.Errorf("another token got the member of the first: %d %s", code, member)
	}
}

// TestJoinOrNothing: a member that should join never creates a cluster, even without a usable token.
func TestJoinOrNothing(t *testing.T) {
	t.Parallel()
	empty := filepath.Join(t.TempDir(), "token")
	testkit.Check(t, os.WriteFile(empty, []byte("\n"), 0o600))
	for name, spoil := range map[string]func(m *inprocess.Member){
		"empty file":     func(m *inprocess.Member) { m.Config.JoinFile = empty },
		"no file":        func(m *inprocess.Member) { m.Config.JoinFile = empty + "-missing" },
		"empty variable": func(m *inprocess.Member) { m.Config.MustJoin = true },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := inprocess.NewServer(t, "one")
			spoil(m)
			m.StartFails("holdfast token create")
			m.StartFails("there is no join token") // again, over what the first start left
			m.Config.JoinFile, m.Config.MustJoin = "", false
			m.Start()
		})
	}
}

// TestFailbackJoinsOrNothing: a host that is restarted before it has joined during a failback
// creates no empty cluster, and can still join.
func TestFailbackJoinsOrNothing(t *testing.T) {
	t.Parallel()
	one, two := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two")
	testkit.Check(t, failover.MarkJoining(two.Config, two.Env, failover.RemoteCluster{Left: 1}, true))
	two.StartFails("cannot create an empty cluster")
	inprocess.FormCluster(one, two)
}

// TestJoinPortTaken: a new member that could not serve does not join. Its token stays good, and the cluster has no member that never starts.
func TestJoinPortTaken(t *testing.T) {
	t.Parallel()
	one, two := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two")
	one.Start()
	two.Config.Join = one.JoinToken()
	for _, urls := range []config.URLs{two.Config.Listen.Peer, two.Config.Listen.Client, two.Config.Listen.Public} {
		l, err := net.Listen("tcp", urls[0].Host)
		testkit.Check(t, err)
		two.StartFails("another process is using that port")
		testkit.Check(t, l.Close())
	}
	list, err := one.Client().MemberList(inprocess.Context(t))
	testkit.Check(t, err)
	if len(list.Members) != 1 {
		t.Errorf("the cluster has a member that never starts: %v", list.Members)
	}
	two.Start()
}

// TestTokenOfMember: an existing member accepts the old token of its own cluster, which may stay in the unit file; a token of another cluster is an
// error.
func TestTokenOfMember(t *testing.T) {
	t.Parallel()
	one, other := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "other")
	one.Start()
	other.Start()
	own, foreign := one.JoinToken(), other.JoinToken()
	one.Stop()
	file := filepath.Join(t.TempDir(), "token")
	one.Config.JoinFile = file // which is gone
	one.Start()
	one.Stop()
	testkit.Check(t, os.WriteFile(file, []byte(own), 0o600))
	one.Start()
	one.Stop()
	testkit.Check(t, os.WriteFile(file, []byte(foreign), 0o600))
	one.StartFails("the join token and the data directory belong to different clusters")
	one.Config.JoinFile, one.Config.Join = "", foreign
	one.StartFails("empty --data-dir")
}
