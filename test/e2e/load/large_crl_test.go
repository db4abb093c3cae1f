package load

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// longList is a cluster of three whose authority big has revoked very many certificates.
type longList struct {
	*fixture.TestCluster
	operator *fixture.Revoker
	pki      string
	revoked  int
}

// startLongList returns a cluster that has imported a large CRL.
func startLongList(t *testing.T) *longList {
	fixture.Require(t, "openssl")
	count := sample.Pick(20_000, 1_000_000) // above 10,000, the proxy needs delta CRLs
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 3, clustertest.Listen(clustertest.ConsulHTTP), fixture.ListenPKI))
	conf, _ := s.Issue("admin", "operator")
	l := &longList{TestCluster: s, operator: s.Revoker(conf), pki: fixture.PKIURL(s.Admin), revoked: count}
	l.timed("import", l.fill)
	return l
}

// TestRevocationStaysFastWithLargeCRL measures how soon members close revoked connections.
func TestRevocationStaysFastWithLargeCRL(t *testing.T) {
	l := startLongList(t)
	l.timed("cuts at members", l.cutAtMembers)
	l.timed("cuts of a member", l.cutMember)
}

// TestLargeCRLDelaysNeitherPutsNorProxy measures puts and revocations while a large CRL is signed.
func TestLargeCRLDelaysNeitherPutsNorProxy(t *testing.T) {
	l := startLongList(t)
	l.storeBesideList()
	l.timed("cuts at a proxy", l.cutAtProxy)
}

// timed logs what a step has cost.
func (l *longList) timed(what string, step func()) {
	cpu := func() time.Duration { return rateLoad{TestCluster: l.TestCluster}.cpu() }
	start, before := time.Now(), cpu()
	step()
	load, err := os.ReadFile("/proc/loadavg")
	testkit.Check(l.T, err)
	l.T.Logf("%s: %v, CPU of the three members %v, load %s", what, time.Since(start).Round(time.Millisecond), cpu()-before, bytes.Fields(load)[0])
}

// spread logs times, and returns the longest.
func (l *longList) spread(what string, times []time.Duration) time.Duration {
	slices.Sort(times)
	l.T.Logf("%s: %v", what, fixture.Latencies(times))
	return times[len(times)-1]
}

// withinSecond is like spread, but fails the test if a time exceeds one second.
func (l *longList) withinSecond(what string, times []time.Duration) {
	if worst := l.spread(what, times); worst > time.Second {
		l.T.Errorf("%s after %v, want at most 1s", what, worst)
	}
}

// fill imports an authority with a list that openssl has made.
func (l *longList) fill() {
	var index bytes.Buffer
	serial := make([]byte, 16)
	for range l.revoked {
		rand.Read(serial)
		fmt.Fprintf(&index, "R\t491231000000Z\t250101000000Z,keyCompromise\t01%X\tunknown\t/CN=x\n", serial)
	}
	testkit.Check(l.T, os.WriteFile(l.Path("serials"), index.Bytes(), 0o600))
	testkit.Check(l.T, os.WriteFile(l.Path("settings"), []byte("[big]\ndatabase=serials\ndefault_md=sha256\ncrl_extensions=more\n[more]\nauthorityKeyIdentifier=keyid\n"), 0o600))
	l.MustOpenSSL(strings.Fields("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=big -days 900 -addext keyUsage=keyCertSign,cRLSign -keyout big.key -out big.pem")...)
	text := l.MustOpenSSL(strings.Fields("ca -config settings -name big -gencrl -crldays 7 -cert big.pem -keyfile big.key")...)
	block, _ := pem.Decode([]byte(text)) // as PEM it is larger than an import takes
	testkit.Check(l.T, os.WriteFile(l.Path("former.crl"), block.Bytes, 0o600))
	l.Must("ca", "import", "big", "--cert", "big.pem", "--key", "big.key", "--crl", "former.crl", "--pki-url", l.pki)
	l.Must("ca", "delta", "big", "--on")
	l.Must("ca", "crl", "big", "--out", "big.crl")
}

// cutAtMembers revokes an agent's certificate and then an admin's. The admin's connections are open all the while, and must outlive the agent's.
func (l *longList) cutAtMembers() {
	var ofAgent, ofAdmin []time.Duration
	for run := range sample.Pick(2, 50) {
		node, user := fmt.Sprint("node", run), fmt.Sprint("leaver", run)
		agent, _ := l.Issue("agent", node)
		agent.NextProtos = []string{agentapi.Protocol}
		admin, _ := l.Issue("admin", user)
		rpc := openRPC(l.TestCluster, 60, agent)
		others := l.OpenConnections(1000, admin)

		last, _ := rpc.Cut(l.operator, "agent", node)
		ofAgent = append(ofAgent, last)
		l.DeniedMembers(agent, l.Ports(clustertest.Peer))

		last, _ = others.Cut(l.operator, "admin", user)
		ofAdmin = append(ofAdmin, last)
		l.DeniedMembers(admin, l.Ports(clustertest.Client))
	}
	l.withinSecond("the last of 60 RPC connections of an agent is cut", ofAgent)
	l.withinSecond("the last of 1,000 connections to members is cut", ofAdmin)
	record.Target(l.T, "revocation-time", max(slices.Max(ofAdmin), slices.Max(ofAgent)) <= time.Second,
		"With %s revoked certificates, 1,000 admin connections were closed within %s and 60 agent connections within %s (%d revocations each).",
		fixture.Thousands(l.revoked), fixture.Rounded(slices.Max(ofAdmin)), fixture.Rounded(slices.Max(ofAgent)), len(ofAdmin))
}

// cutMember revokes the certificates of a fourth member. Each run needs a join, which copies the whole state, so there are few.
func (l *longList) cutMember() {
	var lasts []time.Duration
	for run := range sample.Pick(1, 5) {
		lasts = append(lasts, revokeMember(l.TestCluster, l.operator, fmt.Sprint("guest", run)))
	}
	l.withinSecond("the last peer connection of a member is cut", lasts)
	record.Target(l.T, "revocation-time", slices.Max(lasts) <= time.Second,
		"A member's peer connections were closed within %s (%s).", fixture.Rounded(slices.Max(lasts)), record.Count(len(lasts), "revocation"))
}

// storeBesideList measures puts while nothing else happens, while the CRL is signed, and while it is sent.
func (l *longList) storeBesideList() {
	t := l.T
	quiet, failed := startQuietClient(l.TestCluster, quietOptions{Endpoints: []string{l.Members[0].URL(clustertest.Client)}}), 0
	beside := func(what string, step func()) (took, slowestPut time.Duration) {
		began := time.Now()
		puts := quiet.measure(func() { l.timed(what, step) })
		t.Logf("puts meanwhile: %v", puts)
		failed += puts.Failed
		return time.Since(began), puts.Slowest()
	}
	l.IssueClient("big", "last")
	version := func() string {
		resp, err := http.Head(l.pki + "/crl/big.crl")
		testkit.Check(t, err)
		resp.Body.Close()
		return resp.Header.Get("ETag")
	}
	beside("nothing", func() { fixture.Wait(t.Context(), sample.Pick(time.Second, 10*time.Second)) })
	signing, whileSigning := beside("from a revocation to the next full list", func() {
		before := version()
		l.operator.Revoke("big", "last")
		testkit.Until(t, "the next full CRL is served", func() bool { return version() != before })
	})
	var der []byte
	sending, whileSending := beside("sending it", func() { der = fixture.Download(t, http.DefaultClient, l.pki+"/crl/big.crl") })
	testkit.Check(t, os.WriteFile(l.Path("big.crl"), der, 0o600))
	l.Verdict("certificate revoked", "-CAfile", "big.pem", "-CRLfile", "big.crl", "last/cert.pem")
	list, err := x509.ParseRevocationList(der)
	testkit.Check(t, err)
	if n := len(list.RevokedCertificateEntries); n != l.revoked+1 {
		t.Errorf("the CRL has %d entries, want %d", n, l.revoked+1)
	}
	record.Target(t, "large-crl", max(whileSigning, whileSending) <= 100*time.Millisecond && failed == 0,
		"Signing %s entries (%.1f MB) took %s and sending took %s. Meanwhile, puts took at most %s, and %d failed.",
		fixture.Thousands(l.revoked), float64(len(der))/1e6, fixture.Rounded(signing), fixture.Rounded(sending), fixture.Rounded(max(whileSigning, whileSending)), failed)
}

// cutAtProxy revokes certificates of big itself, so that the leader signs its list all the time.
func (l *longList) cutAtProxy() {
	t := l.T
	behind, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Check(t, err)
	defer behind.Close()
	go func() {
		for c, err := behind.Accept(); err == nil; c, err = behind.Accept() {
			go func(c net.Conn) {
				defer c.Close()
				fmt.Fprint(c, "x")
				io.Copy(io.Discard, c)
			}(c)
		}
	}()
	l.Must("cert", "issue", "big", "--profile", "server", "--name", "front", "--host", "127.0.0.1", "--out", "front")
	listen := fmt.Sprintf("127.0.0.1:%d", testkit.FreePort(t))
	proxy := l.Admin.Spawn("proxy", l.Path("front"), "--listen", listen, "--to", behind.Addr().String())
	l.timed("the start of the proxy", func() {
		if !fixture.LogsWithin(proxy, "tracking revocations", 3*time.Minute) || !fixture.LogsWithin(proxy, "msg=serving", time.Minute) {
			t.Fatalf("the proxy does not run:\n%s", proxy.Log)
		}
	})
	root, err := os.ReadFile(l.Path("big.pem"))
	testkit.Check(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(root)
	var lasts, answers []time.Duration
	for run := range sample.Pick(5, 50) {
		name := fmt.Sprint("user", run)
		c := &fixture.Connections{S: l.TestCluster, Conf: &tls.Config{Certificates: []tls.Certificate{l.IssueClient("big", name)}, RootCAs: roots, MinVersion: tls.VersionTLS13}}
		for range 100 {
			conn := c.DialTo(listen)
			read := func() error { _, err := conn.Read(make([]byte, 1)); return err }
			testkit.Check(t, read())
			c.All = append(c.All, c.Follow(&fixture.HeldConnection{Kind: "proxied", Close: func() { conn.Close() }}, read))
		}
		last, answered := c.Cut(l.operator, "big", name)
		lasts, answers = append(lasts, last), append(answers, answered)
	}
	l.spread("a revocation by big is answered", answers)
	worst := l.spread("the last of 100 connections to the proxy is cut", lasts)
	record.Target(t, "proxy-revocation", worst <= time.Second,
		"With %s revoked certificates, 100 connections were closed within %s (%d revocations).", fixture.Thousands(l.revoked), fixture.Rounded(worst), len(lasts))
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", proxy.Pid()))
	testkit.Check(t, err)
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	t.Logf("the proxy had at most %s kB", strings.Fields(peak)[0])
}
