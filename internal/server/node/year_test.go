package node_test

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestYearOff: all members were off for a year, so each certificate of theirs and of their clients has ended. They find each other, renew themselves
// and write a new context for their user; and a host that was off too renews what it has.
func TestYearOff(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	later := func() time.Time { return time.Now().Add(366 * 24 * time.Hour) }
	members := []*testMember{server(t, "one"), server(t, "two"), server(t, "three")}
	formCluster(members...)
	put(t, members[2].client(), "k", "v")
	c := members[0].authorities()
	c.must(http.MethodPost, "", admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeInternal}, nil)
	csr, key := signingRequest(t, "a.example", "a.example")
	var held admintypes.SignAnswer
	c.must(http.MethodPost, "/web/sign", admintypes.SignBody{Profile: "server", CSR: csr}, &held)
	for _, m := range members {
		m.Stop()
		m.Env.Now = later
	}
	if cert := members[0].leaf(); later().Before(cert.NotAfter) {
		t.Fatalf("the certificate of the context is valid until %v: nothing would be shown", cert.NotAfter)
	}

	for _, m := range members {
		m.Launch()
	}
	for _, m := range members {
		m.AwaitReady()
		testkit.Until(t, "a member shows a valid certificate", func() bool { return later().Before(m.shown().NotAfter) })
	}
	testkit.Until(t, "the user has a valid certificate", func() bool { return later().Before(members[0].leaf().NotAfter) })
	wantKey(t, members[0].client(), "k", "v")
	put(t, members[0].client(), "k", "after")

	chain, err := certs.ParseCertificates([]byte(held.Certificate))
	check(t, err)
	block, _ := pem.Decode([]byte(csr))
	next, err := adminclient.NewRenewer(authn.Env{Now: later, Rand: rand.Reader}, *held.Renew).Renew(t.Context(), chain[0], key, block.Bytes)
	check(t, err)
	if !next.NotAfter.After(later()) {
		t.Errorf("the host's new certificate ended at %v", next.NotAfter)
	}
}

// TestExpiredMember: while two of four members cannot renew their expired certificates, they get nothing of each other in the name of clients.
// With a third one they renew them, and get everything over the same connections.
func TestExpiredMember(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := servers(t, 4)
	for _, m := range members {
		m.Stop()
		m.Env.Now = func() time.Time { return time.Now().Add(40 * 24 * time.Hour) }
	}
	a, b := members[0], members[1]
	a.Launch()
	b.Launch()
	answer := func(method string) (text string) {
		testkit.Until(t, "a connection", func() bool {
			err := a.Node.CallForTest(timeout(t), b.Node, method)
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
func (m *testMember) leaf() *x509.Certificate {
	m.t.Helper()
	text, err := os.ReadFile(m.outbound().CertFile)
	check(m.t, err)
	chain, err := certs.ParseCertificates(text)
	check(m.t, err)
	return chain[0]
}
