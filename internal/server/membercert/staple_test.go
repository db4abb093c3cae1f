package membercert_test

import (
	"crypto/tls"
	"os/exec"
	"testing"

	"golang.org/x/crypto/ocsp"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// stapled returns what the OCSP answer in a handshake says, or -1 if there is none. It has to be about the certificate that is shown.
func stapled(m *inprocess.Member, address string) (status int, shown policy.Certificate) {
	m.T.Helper()
	conf := m.ClientTLS()
	conf.InsecureSkipVerify, conf.VerifyConnection = true, nil
	c, err := (&tls.Dialer{Config: conf}).DialContext(inprocess.Context(m.T), "tcp", address)
	testkit.Check(m.T, err)
	defer c.Close()
	s := c.(*tls.Conn).ConnectionState()
	leaf, issuer := s.PeerCertificates[0], s.PeerCertificates[1]
	if s.OCSPResponse == nil {
		return -1, certs.Name(leaf, issuer)
	}
	r, err := ocsp.ParseResponseForCert(s.OCSPResponse, leaf, issuer)
	testkit.Check(m.T, err)
	return r.Status, certs.Name(leaf, issuer)
}

// TestStapling: handshakes say whether the member's certificate is revoked, also after the authority was replaced, and curl goes by that.
func TestStapling(t *testing.T) {
	t.Parallel()
	testkit.Needs(t, "curl")
	m := inprocess.NewServer(t, "one")
	m.Start()
	client, public := m.Config.Listen.Client[0].Host, m.Config.Listen.Public[0].Host
	curl := func() ([]byte, error) {
		return exec.CommandContext(t.Context(), "curl", "-sS", "--noproxy", "*", "--cert-status", "--cacert", m.Outbound().CAFile, "https://"+public+"/livez").CombinedOutput()
	}
	if status, _ := stapled(m, client); status != ocsp.Good {
		t.Fatalf("a member that is ready: %d", status)
	}
	if out, err := curl(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	m.RotateCA(1)
	testkit.Until(t, "an answer about the new certificate", func() bool { status, _ := stapled(m, public); return status == ocsp.Good })
	if out, err := curl(); err != nil {
		t.Fatalf("after the replacement: %v: %s", err, out)
	}
	_, shown := stapled(m, client)
	inprocess.Call(t, m.CAs(), api.Revoke.At("member"), admintypes.RevokeBody{Serial: shown.Serial, Force: true})
	testkit.Until(t, "the revocation", func() bool { status, _ := stapled(m, public); return status == ocsp.Revoked })
	if out, err := curl(); err == nil {
		t.Errorf("curl takes a revoked certificate: %s", out)
	}
}
