package node_test

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestHolderRenews: whoever has a certificate and its key renews it at the public port, and learns whom to trust; a server that does not belong to
// the cluster gets no request.
func TestHolderRenews(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	c := m.CAs()
	inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeInternal})
	csr, key := inprocess.SigningRequest(t, "a.example", "a.example")
	first := inprocess.Call(t, c, api.Sign.At("web"), admintypes.SignBody{Profile: "server", CSR: csr})
	if first.Renew == nil || first.Renew.Authority != "web" || len(first.Renew.Members) == 0 || len(first.Renew.Roots) != 1 {
		t.Fatalf("the answer does not say where to renew: %+v", first.Renew)
	}
	chain, err := certs.ParseCertificates([]byte(first.Certificate))
	testkit.Check(t, err)
	block, _ := pem.Decode([]byte(csr))
	env := authn.Env{Now: time.Now, Rand: rand.Reader}
	r := adminclient.NewRenewer(env, *first.Renew)
	next, err := r.Renew(t.Context(), chain[0], key, block.Bytes)
	testkit.Check(t, err)
	renewed, err := certs.ParseCertificates([]byte(next.Certificate))
	testkit.Check(t, err)
	if renewed[0].Equal(chain[0]) || !bytes.Equal(renewed[0].RawSubject, chain[0].RawSubject) || next.Renew == nil {
		t.Errorf("%+v", next)
	}
	trust, err := r.Trust(t.Context())
	testkit.Check(t, err)
	if trust.CA != first.CA || len(trust.Roots) != 1 || trust.Roots[0] != first.Renew.Roots[0] {
		t.Errorf("%+v", trust)
	}
	foreign := *first.Renew
	foreign.Roots = []string{hex.EncodeToString(make([]byte, 32))}
	if _, err := adminclient.NewRenewer(env, foreign).Renew(t.Context(), chain[0], key, block.Bytes); fault.From(err).Kind != fault.Unavailable || !strings.Contains(fault.From(err).Hint, "renew.yaml") {
		t.Errorf("a server with another root: %v", err)
	}

	// A member's certificate does not come back this way.
	serve := served(m)
	if _, err := r.Renew(t.Context(), serve, key, block.Bytes); err == nil {
		t.Error("a member's certificate was renewed with another key")
	}
}

// TestHolderKnowsAllMembers: a certificate says where all members are, and is renewed by one of them if another one is gone.
func TestHolderKnowsAllMembers(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	one, two := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two")
	inprocess.FormCluster(one, two)
	c := one.CAs()
	inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeSelfSigned})
	testkit.Until(t, "the first member knows the public port of the second", func() bool {
		i := inprocess.Call(t, c, api.ShowCA.At("web"), api.None{})
		return i.Renew != nil && slices.Equal(i.Renew.Members, []string{one.Config.Listen.Public[0].Host, two.Config.Listen.Public[0].Host})
	})
	csr, key := inprocess.SigningRequest(t, "a.example")
	first := inprocess.Call(t, c, api.Sign.At("web"), admintypes.SignBody{Profile: "client", CSR: csr})
	chain, err := certs.ParseCertificates([]byte(first.Certificate))
	testkit.Check(t, err)
	block, _ := pem.Decode([]byte(csr))
	first.Renew.Members[0] = inprocess.Address(t) // nobody
	next, err := adminclient.NewRenewer(authn.Env{Now: time.Now, Rand: rand.Reader}, *first.Renew).Renew(t.Context(), chain[0], key, block.Bytes)
	testkit.Check(t, err)
	if next.Serial == first.Serial || next.Renew.Members[0] != two.Config.Listen.Public[0].Host {
		t.Errorf("%+v", next)
	}
}

// served is the certificate that a member shows at its public port.
func served(m *inprocess.Member) *x509.Certificate {
	m.T.Helper()
	conf := m.ClientTLS()
	h := &http.Client{Transport: &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}, Timeout: testkit.Patience}
	resp, err := h.Get(m.Config.Listen.Public[0].String() + "/livez")
	testkit.Check(m.T, err)
	testkit.Check(m.T, resp.Body.Close())
	return resp.TLS.PeerCertificates[0]
}
