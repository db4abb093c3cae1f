package node_test

import (
	"crypto/tls"
	"net/http"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestAuthorityIsRecorded: certificates, join tokens, recovery codes and refused handshakes are in the audit record.
func TestAuthorityIsRecorded(t *testing.T) {
	t.Parallel()
	one, two, other := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two"), inprocess.NewServer(t, "other")
	one.Start()
	secret := one.JoinToken()
	two.Config.Join = secret
	two.Start()
	recovery := inprocess.Call(t, one, api.KeyringCode.Create, api.None{})
	client, _ := one.IssueTLS(certs.Request{Profile: certs.ClientProfile, CommonName: "reader"})
	other.Start()
	foreign := other.ClientTLS()
	foreign.RootCAs = one.ClientTLS().RootCAs
	own := foreign.Certificates
	if len(own) == 0 {
		c, err := foreign.GetClientCertificate(&tls.CertificateRequestInfo{Version: tls.VersionTLS13, SignatureSchemes: []tls.SignatureScheme{tls.ECDSAWithP256AndSHA256, tls.Ed25519}})
		testkit.Check(t, err)
		own = []tls.Certificate{*c}
	}
	foreign.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own[0], nil } // asked for or not
	at := one.Config.Listen.Client[0].String()
	for _, path := range []string{"tokens", "recovery"} {
		c := &http.Client{Transport: &http.Transport{TLSClientConfig: client, DisableKeepAlives: true}, Timeout: testkit.Patience}
		resp, err := c.Post(at+"/holdfast/v1/"+path, "application/json", strings.NewReader("{}"))
		testkit.Check(t, err)
		resp.Body.Close()
		if resp.StatusCode != http.StatusForbidden {
			t.Errorf("%s: %s", path, resp.Status)
		}
	}
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: foreign, DisableKeepAlives: true}, Timeout: testkit.Patience}
	if resp, err := c.Get(at + "/version"); err == nil {
		resp.Body.Close()
		t.Errorf("a foreign certificate came in: %s", resp.Status)
	}
	one.AwaitLog("rejected connection on client endpoint")
	two.Stop()
	one.Stop()
	events := one.AuditLog()
	for _, want := range []struct{ action, who, subject, outcome string }{
		{"certificate issue", "", `peer certificate `, "asked"},
		{"certificate issue", "", `of "two"`, "asked"},
		{"certificate issue", "", `of "reader"`, "asked"},
		{"certificate issue", "", `admin certificate `, "asked"},
		{"join token create", "admin", "", "asked"},
		{"join token create", "reader", "", "permission denied"},
		{"join token use", "", " for the key ", "asked"},
		{"recovery code create", "admin", "member ", "asked"},
		{"recovery code create", "reader", "", "permission denied"},
		{"handshake", "admin", "client side, from 127.0.0.1:", ""},
	} {
		found := false
		for _, e := range events {
			found = found || e.Action == want.action && strings.Contains(e.Who, want.who) && strings.Contains(e.Subject, want.subject) &&
				(want.outcome == "" || e.Outcome == want.outcome) && (want.who == "" || e.Certificate != "")
		}
		if !found {
			t.Errorf("no %+v", want)
		}
	}
	for _, e := range events {
		for _, s := range []string{e.Subject, e.Outcome, e.Who} {
			if strings.Contains(s, secret) || strings.Contains(s, recovery.Code) {
				t.Errorf("a secret is in the record: %+v", e)
			}
		}
		if t.Failed() {
			t.Logf("%+v", e)
		}
	}
}

// TestAuthorityUnrecorded: an operation that cannot be recorded is not done.
func TestAuthorityUnrecorded(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	slots, token := len(m.Node.Data.Ring().Slots()), m.JoinToken()
	testkit.Check(t, m.Node.Record.Close())
	for _, path := range []string{"tokens", "recovery"} {
		if code, _ := m.AdminAnswer(http.MethodPost, path, "{}"); code < 500 {
			t.Errorf("%s without a record: %d", path, code)
		}
	}
	if n := len(m.Node.Data.Ring().Slots()); n != slots {
		t.Errorf("the keyring has %d slots, had %d", n, slots)
	}
	if _, err := m.Issue(inprocess.Context(t), certs.Request{Profile: certs.AdminProfile, CommonName: "x"}); err == nil || !strings.Contains(err.Error(), "audit") {
		t.Errorf("a certificate without a record: %v", err)
	}
	if err := m.ClaimToken(inprocess.Context(t), token); err == nil || !strings.Contains(err.Error(), "audit") {
		t.Errorf("a join without a record: %v", err)
	}
}
