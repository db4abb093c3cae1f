package node_test

import (
	"crypto/tls"
	"os/exec"
	"testing"

	"golang.org/x/crypto/ocsp"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// stapled returns what the OCSP answer in a handshake says, or -1 if there is none. It has to be about the certificate that is shown.
func (m *testMember) stapled(address string) (status int, shown policy.Certificate) {
	m.t.Helper()
	conf := m.clientTLS()
	conf.InsecureSkipVerify, conf.VerifyConnection = true, nil
	c, err := (&tls.Dialer{Config: conf}).DialContext(timeout(m.t), "tcp", address)
	check(m.t, err)
	defer c.Close()
	s := c.(*tls.Conn).ConnectionState()
	leaf, issuer := s.PeerCertificates[0], s.PeerCertificates[1]
	if s.OCSPResponse == nil {
		return -1, certs.Name(leaf, issuer)
	}
	r, err := ocsp.ParseResponseForCert(s.OCSPResponse, leaf, issuer)
	check(m.t, err)
	return r.Status, certs.Name(leaf, issuer)
}

// TestStapling: handshakes say whether the member's certificate is revoked, also after the authority was replaced, and curl goes by that.
func TestStapling(t *testing.T) {
	t.Parallel()
	needs(t, "curl")
	m := server(t, "one")
	m.Start()
	client, public := m.Config.Listen.Client[0].Host, m.Config.Listen.Public[0].Host
	curl := func() ([]byte, error) {
		return exec.CommandContext(t.Context(), "curl", "-sS", "--noproxy", "*", "--cert-status", "--cacert", m.outbound().CAFile, "https://"+public+"/livez").CombinedOutput()
	}
	if status, _ := m.stapled(client); status != ocsp.Good {
		t.Fatalf("a member that is ready: %d", status)
	}
	if out, err := curl(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	m.rotate(1)
	testkit.Until(t, "an answer about the new certificate", func() bool { status, _ := m.stapled(public); return status == ocsp.Good })
	if out, err := curl(); err != nil {
		t.Fatalf("after the replacement: %v: %s", err, out)
	}
	_, shown := m.stapled(client)
	m.authorities().must("POST", "/member/revoke", map[string]any{"serial": shown.Serial, "force": true}, nil)
	testkit.Until(t, "the revocation", func() bool { status, _ := m.stapled(public); return status == ocsp.Revoked })
	if out, err := curl(); err == nil {
		t.Errorf("curl takes a revoked certificate: %s", out)
	}
}
