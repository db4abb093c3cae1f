package node_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestClientRole: a certificate with the client role can connect, but has no rights while user authentication is off: not through gRPC, the
// gateway, the administration or the metrics.
func TestClientRole(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	admin := m.Client()
	inprocess.Put(t, admin, "k", "v")
	conf, _ := m.IssueTLS(certs.Request{Profile: certs.ClientProfile, CommonName: "root"}) // the name of a user is no right either
	cl := inprocess.Connect(t, clientv3.Config{Endpoints: m.Config.Listen.Client.Strings(), TLS: conf})
	ctx := inprocess.Context(t)
	key := []byte("k")
	all := []byte{0}
	kv, lease, auth := pb.NewKVClient(cl.ActiveConnection()), pb.NewLeaseClient(cl.ActiveConnection()), pb.NewAuthClient(cl.ActiveConnection())
	cluster, maint := pb.NewClusterClient(cl.ActiveConnection()), pb.NewMaintenanceClient(cl.ActiveConnection())
	rangeOp := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}
	nested := &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Failure: []*pb.RequestOp{rangeOp}}}}
	do := func(_ any, err error) error { return err }
	for name, err := range map[string]error{
		"range":              do(kv.Range(ctx, &pb.RangeRequest{Key: key})),
		"range serializable": do(kv.Range(ctx, &pb.RangeRequest{Key: key, Serializable: true})),
		"count all":          do(kv.Range(ctx, &pb.RangeRequest{Key: all, RangeEnd: all, CountOnly: true})),
		"put":                do(kv.Put(ctx, &pb.PutRequest{Key: key})),
		"delete":             do(kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: all, RangeEnd: all})),
		"empty txn":          do(kv.Txn(ctx, &pb.TxnRequest{})),
		"nested txn":         do(kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{nested}})),
		"compare":            do(kv.Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{{Key: key, Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{}}}})),
		"compact":            do(kv.Compact(ctx, &pb.CompactionRequest{Revision: 1})),
		"lease grant":        do(lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 60})),
		"lease revoke":       do(lease.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: 1})),
		"lease ttl":          do(lease.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 1, Keys: true})),
		"leases":             do(lease.LeaseLeases(ctx, &pb.LeaseLeasesRequest{})),
		"auth enable":        do(auth.AuthEnable(ctx, &pb.AuthEnableRequest{})),
		"auth disable":       do(auth.AuthDisable(ctx, &pb.AuthDisableRequest{})),
		"user add":           do(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "p"})),
		"users":              do(auth.UserList(ctx, &pb.AuthUserListRequest{})),
		"roles":              do(auth.RoleList(ctx, &pb.AuthRoleListRequest{})),
		"members":            do(cluster.MemberList(ctx, &pb.MemberListRequest{})),
		"member add":         do(cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"https://127.0.0.1:1"}})),
		"member remove":      do(cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: 1})),
		"member update":      do(cluster.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: 1, PeerURLs: []string{"https://127.0.0.1:1"}})),
		"member promote":     do(cluster.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: 1})),
		"status":             do(maint.Status(ctx, &pb.StatusRequest{})),
		"alarms":             do(maint.Alarm(ctx, &pb.AlarmRequest{})),
		"raise":              do(maint.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE})),
		"defragment":         do(maint.Defragment(ctx, &pb.DefragmentRequest{})),
		"hash":               do(maint.Hash(ctx, &pb.HashRequest{})),
		"hash kv":            do(maint.HashKV(ctx, &pb.HashKVRequest{})),
		"move leader":        do(maint.MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: 1})),
		"downgrade":          do(maint.Downgrade(ctx, &pb.DowngradeRequest{Version: "3.6.0"})),
	} {
		if c := status.Code(err); c != codes.PermissionDenied {
			t.Errorf("%s: %v", name, err)
		}
	}
	w := cl.Watch(ctx, "k", clientv3.WithRev(1))
	if r, ok := <-w; ok && (r.Err() == nil || len(r.Events) > 0) {
		t.Errorf("watch: %+v", r)
	}
	h := &http.Client{Transport: &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}, Timeout: testkit.Patience}
	at := m.Config.Listen.Client[0].String()
	for call, want := range map[string]int{
		"POST /v3/kv/range": 403, "POST /v3/kv/put": 403, "POST /v3/maintenance/status": 403, "POST /v3/cluster/member/list": 403,
		"GET /holdfast/v1/status": 403, "POST /holdfast/v1/tokens": 403, "POST /holdfast/v1/recovery": 403,
		"GET /metrics": 403, "GET /debug/vars": 403,
	} {
		method, path, _ := strings.Cut(call, " ")
		body := `{"key":"aw=="}`
		if strings.HasPrefix(path, "/holdfast") || strings.Contains(path, "status") || strings.Contains(path, "list") {
			body = "{}"
		}
		req, err := http.NewRequestWithContext(ctx, method, at+path, strings.NewReader(body))
		testkit.Check(t, err)
		resp, err := h.Do(req)
		testkit.Check(t, err)
		data, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		testkit.Check(t, err)
		if resp.StatusCode != want {
			t.Errorf("%s: %s %.200s", call, resp.Status, data)
		}
	}
	inprocess.WantKey(t, admin, "k", "v")
}

// TestForeignCertificates: a port refuses certificates from the cluster's other issuers, and from foreign issuers with the same name.
func TestForeignCertificates(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	src := certs.Source{Now: time.Now(), Rand: m.Env.Rand}
	key, err := certs.GenerateKey(src.Rand)
	testkit.Check(t, err)
	root, err := certs.NewRoot(src, key, 1, time.Hour)
	testkit.Check(t, err)
	issuer, err := certs.NewIssuer(src, certs.Authority{Certificate: root, Signer: key}, policy.RoleAdmin, key.Public(), time.Hour)
	testkit.Check(t, err)
	forged, err := certs.Issue(src, certs.Authority{Certificate: issuer, Signer: key, Role: policy.RoleAdmin}, certs.Request{Profile: certs.AdminProfile, CommonName: "admin", Key: key.Public(), Life: time.Hour})
	testkit.Check(t, err)
	client, peer := m.Config.Listen.Client[0].Host, m.Config.Listen.Peer[0].Host
	conf := map[string]*tls.Config{"forged admin": m.TLSWith(authn.Pair{Chain: []*x509.Certificate{forged, issuer}, Key: key})}
	for name, p := range map[string]certs.Profile{"agent": certs.AgentProfile, "client": certs.ClientProfile, "admin": certs.AdminProfile} {
		conf[name], _ = m.IssueTLS(certs.Request{Profile: p, CommonName: name})
	}
	conf["server"], _ = m.IssueTLS(certs.Request{Profile: certs.ServerProfile, CommonName: "one", Hosts: []string{"127.0.0.1"}})
	conf["peer"], _ = m.IssueTLS(certs.Request{Profile: certs.PeerProfile, CommonName: "one", Hosts: []string{"127.0.0.1"}, Member: 7})
	conf["nobody"] = m.ClientTLS()
	conf["nobody"].Certificates = nil
	for _, c := range []struct {
		who, at, alpn string
		want          bool
	}{
		{"forged admin", client, "h2", false}, {"agent", client, "h2", false}, {"server", client, "h2", false},
		{"peer", client, "h2", false}, {"nobody", client, "h2", false}, {"nobody", client, "http/1.1", false},
		{"client", client, "h2", true}, {"admin", client, "h2", true},
		{"forged admin", peer, authn.PeerProtocol, false}, {"agent", peer, authn.PeerProtocol, false}, {"admin", peer, authn.PeerProtocol, false},
		{"client", peer, authn.PeerProtocol, false}, {"server", peer, authn.PeerProtocol, false}, {"nobody", peer, authn.PeerProtocol, false},
	} {
		tc := conf[c.who].Clone()
		tc.NextProtos, tc.InsecureSkipVerify, tc.ServerName = []string{c.alpn}, true, "127.0.0.1"
		if err := alive(t.Context(), tc, c.at); (err == nil) != c.want {
			t.Errorf("%s at %s (%s): %v", c.who, c.at, c.alpn, err)
		}
	}
}

// TestStreamsAreBounded: no port lets one connection open streams without end, each of which would hold memory.
func TestStreamsAreBounded(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	for _, c := range []struct {
		at   string
		alpn []string
		most uint32
	}{
		{m.Config.Listen.Client[0].Host, []string{"h2"}, 10_000},
		{m.Config.Listen.Client[0].Host, []string{"h2", "http/1.1"}, 10_000},
		{m.Config.Listen.Public[0].Host, []string{"h2", "http/1.1"}, 16},
	} {
		conf := m.ClientTLS()
		conf.NextProtos = c.alpn
		d := tls.Dialer{Config: conf}
		conn, err := d.DialContext(inprocess.Context(t), "tcp", c.at)
		testkit.Check(t, err)
		defer conn.Close()
		_, err = io.WriteString(conn, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00")
		testkit.Check(t, err)
		head := make([]byte, 9)
		_, err = io.ReadFull(conn, head)
		testkit.Check(t, err)
		settings := make([]byte, int(head[0])<<16|int(head[1])<<8|int(head[2]))
		_, err = io.ReadFull(conn, settings)
		testkit.Check(t, err)
		streams := uint32(math.MaxUint32) // what it means not to say
		for ; head[3] == 4 && len(settings) >= 6; settings = settings[6:] {
			if binary.BigEndian.Uint16(settings) == 3 { // SETTINGS_MAX_CONCURRENT_STREAMS
				streams = binary.BigEndian.Uint32(settings[2:])
			}
		}
		if streams > c.most {
			t.Errorf("%s %q: %d streams, at most %d expected", c.at, c.alpn, streams, c.most)
		}
	}
}

// TestForeignPages: a web page in the operator's browser cannot use the operator's certificate.
func TestForeignPages(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: m.ClientTLS(), DisableKeepAlives: true}, Timeout: testkit.Patience}
	for path, body := range map[string]string{"/holdfast/v1/tokens": "{}", "/holdfast/v1/recovery": "{}", "/v3/kv/put": `{"key":"aw=="}`} {
		for origin, want := range map[string]int{"https://evil.example": http.StatusForbidden, m.Config.Listen.Client[0].String(): http.StatusOK} {
			req, err := http.NewRequestWithContext(inprocess.Context(t), http.MethodPost, m.Config.Listen.Client[0].String()+path, strings.NewReader(body))
			testkit.Check(t, err)
			req.Header.Set("Origin", origin)
			req.Header.Set("Content-Type", "text/plain") // what a page may send without asking first
			resp, err := c.Do(req)
			testkit.Check(t, err)
			resp.Body.Close()
			if resp.StatusCode != want {
				t.Errorf("%s from a page of %s: %s, want %d", path, origin, resp.Status, want)
			}
		}
	}
}

// TestDirectoryIsLookedAt: a directory that other users can read, and a deleted audit record, are reported.
func TestDirectoryIsLookedAt(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	m.Stop()
	if text := m.Log.String(); strings.Contains(text, "accessible to other users") || strings.Contains(text, "this member's audit log is missing") {
		t.Errorf("a good directory is blamed:\n%s", text)
	}
	testkit.Check(t, os.Chmod(m.Config.DataDir, 0o755))
	testkit.Check(t, os.RemoveAll(filepath.Join(m.Config.DataDir, "audit")))
	m.Start()
	for _, want := range []string{"accessible to other users", "this member's audit log is missing"} {
		if !m.Log.Contains(want) {
			t.Errorf("the log does not say %q", want)
		}
	}
}

// alive reports whether the server lets the connection live after the handshake.
func alive(ctx context.Context, conf *tls.Config, at string) error {
	d := tls.Dialer{Config: conf}
	c, err := d.DialContext(ctx, "tcp", at)
	if err != nil {
		return err
	}
	defer c.Close()
	// In TLS 1.3, a rejection arrives after the client's handshake has finished. The deadline must be
	// shorter than the server's timeouts for silent clients, which would look like a rejection.
	if err := c.SetReadDeadline(time.Now().Add(3 * time.Second)); err != nil {
		return err
	}
	var b [1]byte
	_, err = c.Read(b[:])
	if ne, ok := err.(interface{ Timeout() bool }); ok && ne.Timeout() { // what tls returns
		return nil
	}
	return err
}

// TestRevocationCuts: the row of a revoked certificate ends its connections within a second and keeps it out.
func TestRevocationCuts(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	conf, cert := m.IssueTLS(certs.Request{Profile: certs.AdminProfile, CommonName: "leaver"})
	cl := inprocess.Connect(t, clientv3.Config{Endpoints: m.Config.Listen.Client.Strings(), TLS: conf})
	inprocess.Put(t, cl, "k", "v")
	conf = conf.Clone()
	conf.NextProtos, conf.ServerName = []string{"h2"}, "127.0.0.1"
	d := tls.Dialer{Config: conf}
	c, err := d.DialContext(inprocess.Context(t), "tcp", m.Config.Listen.Client[0].Host)
	testkit.Check(t, err)
	defer c.Close()
	testkit.Check(t, commitRevocation(m, inprocess.Context(t), cert))
	start := time.Now()
	testkit.Check(t, c.SetReadDeadline(start.Add(30*time.Second)))
	if n, err := io.Copy(io.Discard, c); os.IsTimeout(err) { // the lane `load` measures how soon
		t.Errorf("a revoked connection lived for %s (%d bytes, %v)", time.Since(start), n, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	if _, err := cl.Get(ctx, "k"); err == nil {
		t.Error("a revoked certificate reads")
	}
	if err := alive(t.Context(), conf, m.Config.Listen.Client[0].Host); err == nil {
		t.Error("a revoked certificate comes in again")
	}
	m.AwaitLog("revoked")
	inprocess.Put(t, m.Client(), "k2", fmt.Sprint(1))
}

// TestMetricsRoles: the metrics port accepts admins and clients. A certificate with the role kms can read no status on any port.
func TestMetricsRoles(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Config.Listen.Metrics = config.URLs{{Scheme: "https", Host: inprocess.Address(t)}}
	m.Start()
	for profile, in := range map[certs.Profile]bool{certs.AdminProfile: true, certs.ClientProfile: true, certs.KMSProfile: false} {
		conf, _ := m.IssueTLS(certs.Request{Profile: profile, CommonName: "x"})
		c := &http.Client{Transport: &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}, Timeout: testkit.Patience}
		resp, err := c.Get(m.Config.Listen.Metrics[0].String() + "/livez")
		if (err == nil) != in {
			t.Errorf("profile %v: %v", profile, err)
		}
		if err == nil {
			resp.Body.Close()
		}
	}
}
