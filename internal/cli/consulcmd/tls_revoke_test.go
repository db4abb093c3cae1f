package consulcmd

import (
	"crypto/x509"
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/agenttls"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestRevocationWithdrawsServices revokes an agent that keeps running, and then gives its host
// certificate files.
func TestRevocationWithdrawsServices(t *testing.T) {
	t.Parallel()
	own := testca.New(t, "server", func(c *x509.Certificate) { c.DNSNames, c.KeyUsage = []string{"server.dc1.consul"}, 0 })
	const root, passing = "5d1e8b0a-2c47-4f93-b6a8-9e3f7c2d4a10", "health/service/web?passing"
	common := fmt.Sprintf("encrypt=%q\nca_file=%q\nverify_outgoing=true\nverify_server_hostname=true\n", firstGossipKey, own.CertFile())
	files := fmt.Sprintf("cert_file=%q\nkey_file=%q\n", own.CertFile(), own.KeyFile())
	s1 := startTLSHost(t, "s1", nil, common+files+fmt.Sprintf("server=true\nbootstrap=true\nverify_incoming=true\nauto_encrypt { allow_tls=true }\n"+
		"acl { enabled=true, default_policy=\"deny\", tokens { initial_management=%q } }", root))
	s1.token = root
	s1.works()
	client := common + fmt.Sprintf("services { name=\"web\" }\nacl { enabled=true, tokens { default=%q, agent=%[1]q } }\n", root)
	c1 := startTLSHost(t, "c1", s1, client+"auto_encrypt { tls=true }")
	other := startTLSHost(t, "other", s1, common+files)
	s1.until("GET", passing, "", `"c1"`)

	s1.expectTLS("host revoke", "c1", "", false, "Revoked")
	s1.until("GET", passing, "", `^\[\]`)
	other.works()
	deregister := fmt.Sprintf(`{"Node":"c1","CheckID":%q}`, agent.AccessCheck)
	other.token = ""
	if _, _, err := other.request(t.Context(), "PUT", "catalog/deregister", deregister); err == nil {
		t.Error("a caller without a token removed the check")
	}
	other.token = root
	other.until("PUT", "catalog/deregister", deregister, "true") // does not show that the node has access
	s1.until("GET", "health/node/c1", "", agent.AccessCheck)

	c1.Stop()
	c1.HCL = strings.Replace(c1.HCL, "auto_encrypt { tls=true }", files, 1)
	c1.Launch()
	s1.until("GET", passing, "", `"c1"`)
	issuer := agenttls.Issuer{Store: func() (agenttls.Store, error) { return s1.Agent.Member().Core.AgentTLS, nil }, Files: true, Issuing: true}
	testkit.Until(t, "the leader no longer regards the node as cut off", func() bool {
		nodes, err := issuer.CutOff(t.Context(), new(agenttls.Revocations), time.Now())
		return err == nil && nodes["c1"] == agent.Returned
	})
}
