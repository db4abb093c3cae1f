package membercert_test

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestYearOff: all members were off for a year, so each certificate of theirs and of their clients has ended. They find each other, renew themselves
// and write a new context for their user; and a host that was off too renews what it has.
func TestYearOff(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	later := func() time.Time { return time.Now().Add(366 * 24 * time.Hour) }
	members := []*inprocess.Member{inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two"), inprocess.NewServer(t, "three")}
	inprocess.FormCluster(members...)
	inprocess.Put(t, members[2].Client(), "k", "v")
	c := members[0].CAs()
	inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeInternal})
	csr, key := inprocess.SigningRequest(t, "a.example", "a.example")
	held := inprocess.Call(t, c, api.Sign.At("web"), admintypes.SignBody{Profile: "server", CSR: csr})
	for _, m := range members {
		m.Stop()
		m.Env.Now = later
	}
	if cert := leaf(members[0]); later().Before(cert.NotAfter) {
		t.Fatalf("the certificate of the context is valid until %v: nothing would be shown", cert.NotAfter)
	}

	for _, m := range members {
		m.Launch()
	}
	for _, m := range members {
		m.AwaitReady()
		testkit.Until(t, "a member shows a valid certificate", func() bool { return later().Before(shown(m).NotAfter) })
	}
	testkit.Until(t, "the user has a valid certificate", func() bool { return later().Before(leaf(members[0]).NotAfter) })
	inprocess.WantKey(t, members[0].Client(), "k", "v")
	inprocess.Put(t, members[0].Client(), "k", "after")

	chain, err := certs.ParseCertificates([]byte(held.Certificate))
	testkit.Check(t, err)
	block, _ := pem.Decode([]byte(csr))
	next, err := adminclient.NewRenewer(authn.Env{Now: later, Rand: rand.Reader}, *held.Renew).Renew(t.Context(), chain[0], key, block.Bytes)
	testkit.Check(t, err)
	if !next.NotAfter.After(later()) {
		t.Errorf("the host's new certificate ended at %v", next.NotAfter)
	}
}

// TestExpiredMember: while two of four members cannot renew their expired certificates, they get nothing of each other in the name of clients.
// With a third one they renew them, and get everything over the same connections.
func TestExpiredMember(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := inprocess.StartServers(t, 4)
	for _, m := range members {
		m.Stop()
		m.Env.Now = func() time.Time { return time.Now().Add(40 * 24 * time.Hour) }
	}
	a, b := members[0], members[1]
	a.Launch()
	b.Launch()
	answer := func(method string) (text string) {
		testkit.Until(t, "a connection", func() bool {
			_, err := a.Node.Replica.Call(inprocess.Context(t), b.Node.MemberID(), method, nil)
			text = fmt.Sprint(err)
			return !errors.Is(err, replica.ErrUnreachable)
		})
		return text
	}
	const expired = "has expired"
	for method, refused := range map[string]bool{"core/token": true, "core/lease": true, "core/session": true, "core/hash": true, "node/report": false, "node/secret": false} {
		if got := answer(method); strings.Contains(got, expired) != refused {
			t.Errorf("%s: %s", method, got)
		}
	}
	members[2].Start()
	testkit.Until(t, "a member that has renewed its certificate may ask", func() bool { return !strings.Contains(answer("core/token"), expired) })
}

// leaf returns the certificate in the member's client context.
func leaf(m *inprocess.Member) *x509.Certificate {
	m.T.Helper()
	text, err := os.ReadFile(m.Outbound().CertFile)
	testkit.Check(m.T, err)
	chain, err := certs.ParseCertificates(text)
	testkit.Check(m.T, err)
	return chain[0]
}

// TestRenewal moves the clock past two thirds of the certificates' lives.
func TestRenewal(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	var clock inprocess.Clock
	m.Env.Now = clock.Now
	m.Start()
	before := shownSerial(m)
	clock.Advance(25 * 24 * time.Hour)
	testkit.Until(t, "the certificate is renewed", func() bool { return shownSerial(m) != before })
	inprocess.Put(t, m.Client(), "k", "v")
}

// shownSerial returns the serial number of the certificate on the data port.
func shownSerial(m *inprocess.Member) string {
	m.T.Helper()
	return shown(m).SerialNumber.String()
}

// shown is the certificate on the data port.
func shown(m *inprocess.Member) (cert *x509.Certificate) {
	m.T.Helper()
	conf := m.ClientTLS()
	conf.VerifyConnection = func(cs tls.ConnectionState) error {
		cert = cs.PeerCertificates[0]
		return nil
	}
	conf.InsecureSkipVerify = true
	d := tls.Dialer{Config: conf}
	ctx, cancel := context.WithTimeout(m.T.Context(), 5*time.Second)
	defer cancel()
	c, err := d.DialContext(ctx, "tcp", m.Config.Listen.Client[0].Host)
	testkit.Check(m.T, err)
	c.Close()
	return cert
}

// TestNewHostName: the certificate of a member that is started with another name contains the new name at once, and still the former one.
func TestNewHostName(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Config.Advertise.Host = "old.example.com"
	m.Start()
	m.Stop()
	first := *m.Config
	m.Config.Advertise.Host, m.Config.Advertise.Client, m.Config.Advertise.Peer = "fd00::7", nil, nil
	m.Start()
	for _, host := range []string{"fd00::7", "old.example.com", "127.0.0.1"} {
		if err := shown(m).VerifyHostname(host); err != nil {
			t.Error(err)
		}
	}
	serial := shownSerial(m)
	m.Stop()
	m.Start()
	if shownSerial(m) != serial {
		t.Error("a certificate that has all names was made anew")
	}
	m.Stop()
	*m.Config = first
	m.Start()
	if shownSerial(m) != serial {
		t.Error("a former name needed a new certificate")
	}
}

// A member renews its certificates while its clock is ahead, and is restarted with a corrected clock.
func TestCorrectedClock(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := inprocess.StartServers(t, 3)
	m := members[2]
	m.Stop()
	m.Env.Now = func() time.Time { return time.Now().Add(25 * 24 * time.Hour) }
	m.Launch()
	peer := func() time.Time { return m.Node.Renewal.Certificates.Current().Peer.Chain[0].NotBefore }
	testkit.Until(t, "the member has renewed into the future", func() bool { return time.Now().Before(peer()) })
	m.Stop()
	m.Env.Now = time.Now
	m.Start()
	testkit.Until(t, "its certificates are valid", func() bool { return peer().Before(time.Now()) && shown(m).NotBefore.Before(time.Now()) })
	testkit.Until(t, "the admin certificate of its host is valid", func() bool {
		o := m.Outbound()
		pair, err := tls.LoadX509KeyPair(o.CertFile, o.KeyFile)
		return err == nil && pair.Leaf.NotBefore.Before(time.Now())
	})
	inprocess.Put(t, m.Client(), "k", "v")
}
