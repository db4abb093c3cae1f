package node_test

import (
	"bytes"
	"context"
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// caller sends administrative requests about named authorities with one certificate.
type caller struct {
	m    *testMember
	conf *tls.Config
}

func (m *testMember) authorities() caller { return caller{m, m.clientTLS()} }

// do returns the status, and the reason and hint of an error.
func (c caller) do(method, path string, body, into any) (int, string) {
	c.m.t.Helper()
	data, err := json.Marshal(body)
	check(c.m.t, err)
	h := &http.Client{Transport: &http.Transport{TLSClientConfig: c.conf, DisableKeepAlives: true}, Timeout: testkit.Patience}
	req, err := http.NewRequestWithContext(c.m.t.Context(), method, c.m.Config.Listen.Client[0].String()+"/holdfast/v1/ca/authorities"+path, bytes.NewReader(data))
	check(c.m.t, err)
	resp, err := h.Do(req)
	check(c.m.t, err)
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	check(c.m.t, err)
	if resp.StatusCode != http.StatusOK {
		var p struct{ Error, Hint string }
		check(c.m.t, json.Unmarshal(answer, &p))
		return resp.StatusCode, p.Error + ": " + p.Hint
	}
	if raw, ok := into.(*[]byte); ok {
		*raw = answer
	} else if into != nil {
		check(c.m.t, json.Unmarshal(answer, into))
	}
	return resp.StatusCode, ""
}

func (c caller) must(method, path string, body, into any) {
	c.m.t.Helper()
	if code, text := c.do(method, path, body, into); code != http.StatusOK {
		c.m.t.Fatalf("%s %s: %d %s", method, path, code, text)
	}
}

// refused checks that a request fails with this status, and that the error contains each of wants.
func (c caller) refused(code int, path string, body any, wants ...string) {
	c.m.t.Helper()
	got, text := c.do(http.MethodPost, path, body, nil)
	if got != code {
		c.m.t.Errorf("%s %+v: %d %s, want %d", path, body, got, text, code)
	}
	for _, want := range wants {
		if !strings.Contains(text, want) {
			c.m.t.Errorf("%s %+v: %q does not say %q", path, body, text, want)
		}
	}
}

func signingRequest(t *testing.T, name string, hosts ...string) (string, crypto.Signer) {
	t.Helper()
	key, err := certs.GenerateKey(rand.Reader)
	check(t, err)
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: name}, DNSNames: hosts}, key)
	check(t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})), key
}

// certified gets a certificate for a new key from an authority and returns a TLS configuration with it.
func (c caller) certified(authority, profile, name string, hosts ...string) (*tls.Config, *x509.Certificate) {
	c.m.t.Helper()
	csr, key := signingRequest(c.m.t, name, hosts...)
	var a admintypes.SignAnswer
	c.must(http.MethodPost, "/"+authority+"/sign", admintypes.SignBody{Profile: profile, CSR: csr}, &a)
	chain, err := certs.ParseCertificates([]byte(a.Certificate))
	check(c.m.t, err)
	conf := c.m.clientTLS()
	own := tls.Certificate{PrivateKey: key}
	for _, one := range chain {
		own.Certificate = append(own.Certificate, one.Raw)
	}
	conf.Certificates = []tls.Certificate{own}
	return conf, chain[0]
}

// list reads an authority's revocation list from the public port, without a certificate.
func (m *testMember) list(name string) (*x509.RevocationList, []byte) {
	m.t.Helper()
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}, Timeout: testkit.Patience} // the list is signed
	resp, err := c.Get(m.Config.Listen.Public[0].String() + "/v1/crl/" + name + ".crl")
	check(m.t, err)
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	check(m.t, err)
	if resp.StatusCode != http.StatusOK {
		return nil, data
	}
	list, err := x509.ParseRevocationList(data)
	check(m.t, err)
	return list, data
}

// TestAuthorities: the three modes, which callers have rights, and refused requests.
func TestAuthorities(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Start()
	c := m.authorities()
	for _, path := range []string{"", "/x/sign", "/x/revoke", "/x/accept"} {
		client, _ := c.certified("client", "", "alice")
		stranger := caller{m, client}
		bodies := map[string]any{"": admintypes.CreateBody{Name: "x", Mode: pkitypes.ModeInternal}, "/x/sign": admintypes.SignBody{}, "/x/revoke": admintypes.RevokeBody{Serial: "1"}, "/x/accept": admintypes.AcceptBody{}}
		want := http.StatusForbidden
		if path == "/x/accept" {
			want = http.StatusBadRequest // its body is looked at first
		}
		stranger.refused(want, path, bodies[path])
		for _, get := range []string{"", "/client", "/client/certs", "/client/crl"} {
			if code, _ := stranger.do(http.MethodGet, get, nil, nil); code != http.StatusForbidden {
				t.Errorf("a client reads %q: %d", get, code)
			}
		}
	}
	for _, b := range []admintypes.CreateBody{
		{Name: "", Mode: pkitypes.ModeInternal}, {Name: "A", Mode: pkitypes.ModeInternal}, {Name: "a/b", Mode: pkitypes.ModeInternal}, {Name: "-a", Mode: pkitypes.ModeInternal},
		{Name: "services", Mode: pkitypes.ModeInternal}, {Name: "x"}, {Name: "x", Mode: pkitypes.ModeRole}, {Name: "x", Mode: pkitypes.ModeExternal, Life: certs.Duration(time.Hour)},
		{Name: "x", Mode: pkitypes.ModeInternal, CRLURLs: []string{"ftp://x"}}, {Name: "x", Mode: pkitypes.ModeInternal, Subject: "CN=x"},
		{Name: "x", Mode: pkitypes.ModeInternal, Policy: &certs.Policy{}}, {Name: "x", Mode: pkitypes.ModeInternal, CRLLife: certs.Duration(time.Second)},
	} {
		c.refused(http.StatusBadRequest, "", b)
	}
	c.refused(http.StatusForbidden, "", admintypes.CreateBody{Name: "x", Mode: pkitypes.ModeInternal, Key: "rsa1024"})
	c.refused(http.StatusConflict, "", admintypes.CreateBody{Name: "member", Mode: pkitypes.ModeInternal})

	var inner, second, self, ext pkitypes.Info
	c.must(http.MethodPost, "", admintypes.CreateBody{Name: "inner", Mode: pkitypes.ModeInternal}, &inner)
	c.must(http.MethodPost, "", admintypes.CreateBody{Name: "second", Mode: pkitypes.ModeInternal, Key: "p384"}, &second)
	c.must(http.MethodPost, "", admintypes.CreateBody{Name: "self", Mode: pkitypes.ModeSelfSigned, Subject: "/O=Example/CN=Root"}, &self)
	c.must(http.MethodPost, "", admintypes.CreateBody{Name: "ext", Mode: pkitypes.ModeExternal, Subject: "/CN=ext"}, &ext)
	c.refused(http.StatusConflict, "", admintypes.CreateBody{Name: "inner", Mode: pkitypes.ModeSelfSigned})
	chains := map[string][]*x509.Certificate{}
	for _, i := range []pkitypes.Info{inner, second, self} {
		chain, err := certs.ParseCertificates([]byte(i.Chain))
		check(t, err)
		chains[i.Name] = chain
	}
	// Both internal ones have one root, which is not that of the members.
	member, err := certs.ParseCertificates([]byte(info(c, "member").Chain))
	check(t, err)
	if root := chains["inner"][1]; !root.Equal(chains["second"][1]) || root.Equal(member[1]) || !certs.IsRoot(root) || len(chains["self"]) != 1 {
		t.Errorf("roots: %v, %v, %v", root.Subject, chains["second"][1].Subject, member[1].Subject)
	}
	csr, _ := signingRequest(t, "x", "x.example.com")
	c.refused(http.StatusForbidden, "/member/sign", admintypes.SignBody{Profile: "server", CSR: csr}, "when a member joins")
	c.refused(http.StatusForbidden, "/admin/sign", admintypes.SignBody{Profile: "server", CSR: csr}, "no profile")
	c.refused(http.StatusForbidden, "/client/sign", admintypes.SignBody{CSR: csr}, "no alternative names")
	c.refused(http.StatusNotFound, "/nobody/sign", admintypes.SignBody{Profile: "server", CSR: csr}, "ca list")
	c.refused(http.StatusConflict, "/ext/sign", admintypes.SignBody{Profile: "server", CSR: csr}, "ca accept ext")
	c.refused(http.StatusBadRequest, "/self/sign", admintypes.SignBody{Profile: "server", CSR: "x"})

	// An outside CA certifies ext.
	block, _ := pem.Decode([]byte(ext.CSR))
	request, err := x509.ParseCertificateRequest(block.Bytes)
	check(t, err)
	src := certs.Source{Now: time.Now(), Rand: rand.Reader}
	key, err := certs.GenerateKey(rand.Reader)
	check(t, err)
	top, err := certs.NewServicesRoot(src, key, 1, 1000*time.Hour)
	check(t, err)
	signed, err := certs.NewInternal(src, certs.Authority{Certificate: top, Signer: key}, request.PublicKey, certs.DN{{Name: "commonName", Value: "ext"}}, 500*time.Hour, certs.Constraints{})
	check(t, err)
	c.refused(http.StatusBadRequest, "/ext/accept", admintypes.AcceptBody{Chain: string(certs.EncodeCertificates(top, signed))}, "does not match the key of the CSR")
	c.refused(http.StatusBadRequest, "/self/accept", admintypes.AcceptBody{Chain: string(certs.EncodeCertificates(signed, top))}, "not an external")
	c.must(http.MethodPost, "/ext/accept", admintypes.AcceptBody{Chain: string(certs.EncodeCertificates(signed, top))}, &ext)
	_, leaf := c.certified("ext", "server", "x", "x.example.com")
	pool, between := x509.NewCertPool(), x509.NewCertPool()
	pool.AddCert(top)
	between.AddCert(signed)
	if _, err := leaf.Verify(x509.VerifyOptions{Roots: pool, Intermediates: between, DNSName: "x.example.com"}); err != nil {
		t.Error(err)
	}
	renewed, err := certs.NewInternal(src, certs.Authority{Certificate: top, Signer: key}, request.PublicKey, certs.DN{{Name: "commonName", Value: "other"}}, 500*time.Hour, certs.Constraints{})
	check(t, err)
	c.refused(http.StatusBadRequest, "/ext/accept", admintypes.AcceptBody{Chain: string(certs.EncodeCertificates(renewed, top))}, "would no longer verify")

	// No certificate of a named authority gives access to the cluster, whatever names it contains.
	for _, name := range []string{"inner", "self", "ext"} {
		conf, _ := c.certified(name, "client", "admin")
		if err := alive(timeout(t), conf, m.Config.Listen.Client[0].Host); err == nil {
			t.Errorf("a certificate of %s comes in", name)
		}
	}
	// The authorities exist after a restart.
	m.Stop()
	m.Start()
	_, leaf = m.authorities().certified("self", "client", "again")
	check(t, leaf.CheckSignatureFrom(chains["self"][0]))
}

func info(c caller, name string) (i pkitypes.Info) {
	c.m.t.Helper()
	c.must(http.MethodGet, "/"+name, nil, &i)
	return i
}

// TestSignTwice: for a short time the same request gets the same certificate, also if many send it at once; another request gets another one.
func TestSignTwice(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	var clock inprocess.Clock
	m.Env.Now = clock.Now
	m.Start()
	c := m.authorities()
	c.must(http.MethodPost, "", admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeSelfSigned}, nil)
	csr, _ := signingRequest(t, "x", "x.example.com")
	body := admintypes.SignBody{Profile: "server", CSR: csr}
	serials := make([]string, 8)
	var work sync.WaitGroup
	for i := range serials {
		work.Go(func() {
			var a admintypes.SignAnswer
			c.must(http.MethodPost, "/web/sign", body, &a)
			serials[i] = a.Serial
		})
	}
	work.Wait()
	for _, s := range serials {
		if s != serials[0] {
			t.Fatalf("%v", serials)
		}
	}
	sign := func(b admintypes.SignBody) admintypes.SignAnswer {
		t.Helper()
		var a admintypes.SignAnswer
		c.must(http.MethodPost, "/web/sign", b, &a)
		return a
	}
	if a := sign(body); !a.Repeated || a.Serial != serials[0] {
		t.Errorf("again: %+v", a)
	}
	for name, b := range map[string]admintypes.SignBody{
		"hosts":   {Profile: "server", CSR: csr, Hosts: []string{"y.example.com"}},
		"subject": {Profile: "server", CSR: csr, Subject: "/CN=y"},
		"profile": {Profile: "peer", CSR: csr},
		"life":    {Profile: "server", CSR: csr, Life: certs.Duration(time.Hour)},
	} {
		if a := sign(b); a.Repeated || a.Serial == serials[0] {
			t.Errorf("another %s: %+v", name, a)
		}
	}
	c.must(http.MethodPost, "/web/revoke", admintypes.RevokeBody{Serial: serials[0]}, nil)
	after := sign(body)
	if after.Repeated || after.Serial == serials[0] {
		t.Errorf("a revoked certificate is handed out again: %+v", after)
	}
	clock.Advance(2 * authority.RepeatWindow)
	if a := sign(body); a.Repeated || a.Serial == after.Serial {
		t.Errorf("after the window: %+v", a)
	}
	clock.Advance(2 * authority.RepeatWindow)
	testkit.Until(t, "requests are forgotten", func() bool { return m.Node.RowsForTest(timeout(t), "request/") == 0 })
}

// TestRevoke: by serial number, file and name; twice, unknown, foreign; and the list that follows.
func TestRevoke(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	var clock inprocess.Clock
	m.Env.Now = clock.Now
	m.Start()
	c := m.authorities()
	for _, name := range []string{"web", "other"} {
		c.must(http.MethodPost, "", admintypes.CreateBody{Name: name, Mode: pkitypes.ModeSelfSigned}, nil)
	}
	if list, _ := m.list("web"); list == nil || len(list.RevokedCertificateEntries) != 0 {
		t.Fatal("a new authority has no empty list")
	}
	_, a := c.certified("web", "client", "a")
	_, b1 := c.certified("web", "client", "b")
	_, b2 := c.certified("web", "client", "b")
	_, foreign := c.certified("other", "client", "f")
	serial := a.SerialNumber.Text(16)
	c.refused(http.StatusNotFound, "/web/revoke", admintypes.RevokeBody{Serial: "1234"}, "ca certs web")
	c.refused(http.StatusNotFound, "/web/revoke", admintypes.RevokeBody{Serial: foreign.SerialNumber.Text(16)}, "belongs to CA other")
	c.refused(http.StatusNotFound, "/web/revoke", admintypes.RevokeBody{Certificate: string(certs.EncodeCertificates(foreign))}, "not by CA web")
	c.refused(http.StatusNotFound, "/web/revoke", admintypes.RevokeBody{CommonName: "nobody"}, "nobody")
	c.refused(http.StatusNotFound, "/none/revoke", admintypes.RevokeBody{Serial: serial})
	c.refused(http.StatusBadRequest, "/web/revoke", admintypes.RevokeBody{})
	c.refused(http.StatusBadRequest, "/web/revoke", admintypes.RevokeBody{Serial: serial, CommonName: "a"})
	c.refused(http.StatusBadRequest, "/web/revoke", admintypes.RevokeBody{Serial: "xyz"}, "hexadecimal")
	c.refused(http.StatusBadRequest, "/web/revoke", admintypes.RevokeBody{Serial: serial, Reason: "certificateHold"}, "certificateHold")
	var out admintypes.RevokeAnswer
	c.must(http.MethodPost, "/web/revoke", admintypes.RevokeBody{Serial: "0x0" + strings.ToUpper(serial), Reason: "keycompromise"}, &out)
	if len(out.Revoked) != 1 || out.Revoked[0].Already || out.Revoked[0].Serial != serial || out.Revoked[0].Reason != "keyCompromise" {
		t.Errorf("%+v", out)
	}
	first := out.Revoked[0].At
	clock.Advance(5 * time.Second)
	c.must(http.MethodPost, "/web/revoke", admintypes.RevokeBody{Serial: a.SerialNumber.String()}, &out) // in decimal, as cfssl and step have it
	if len(out.Revoked) != 1 || !out.Revoked[0].Already || out.Revoked[0].Serial != serial {
		t.Errorf("in decimal: %+v", out)
	}
	c.must(http.MethodPost, "/web/revoke", admintypes.RevokeBody{Certificate: string(certs.EncodeCertificates(a)), Reason: "superseded"}, &out)
	if r := out.Revoked[0]; !r.Already || !r.At.Equal(first) || r.Reason != "keyCompromise" {
		t.Errorf("the second time: %+v", out)
	}
	list, _ := m.list("web")
	if list.Number.Cmp(big.NewInt(2)) != 0 || len(list.RevokedCertificateEntries) != 1 || list.RevokedCertificateEntries[0].ReasonCode != 1 {
		t.Errorf("number %v, %v", list.Number, list.RevokedCertificateEntries)
	}
	c.must(http.MethodPost, "/web/revoke", admintypes.RevokeBody{CommonName: "b"}, &out)
	if len(out.Revoked) != 2 {
		t.Errorf("by name: %+v", out)
	}
	c.must(http.MethodPost, "/web/revoke", admintypes.RevokeBody{CommonName: "b"}, &out)
	if len(out.Revoked) != 0 {
		t.Errorf("by name again: %+v", out)
	}
	list, data := m.list("web")
	var names []string
	for _, e := range list.RevokedCertificateEntries {
		names = append(names, e.SerialNumber.Text(16))
	}
	if list.Number.Cmp(big.NewInt(3)) != 0 || len(names) != 3 || !strings.Contains(fmt.Sprint(names), b1.SerialNumber.Text(16)) || !strings.Contains(fmt.Sprint(names), b2.SerialNumber.Text(16)) {
		t.Errorf("number %v, %v", list.Number, names)
	}
	own, err := certs.ParseCertificates([]byte(info(c, "web").Chain))
	check(t, err)
	check(t, list.CheckSignatureFrom(own[0]))
	if list, _ := m.list("other"); len(list.RevokedCertificateEntries) != 0 {
		t.Error("the list of one issuer holds another's")
	}
	var admin []byte
	c.must(http.MethodGet, "/web/crl", nil, &admin)
	if !bytes.Equal(admin, data) {
		t.Error("two lists of one number")
	}
	for _, path := range []string{"nobody", "..%2fx", "services"} {
		if list, _ := m.list(path); list != nil {
			t.Errorf("a list of %s", path)
		}
	}
	var page pkitypes.IssuedPage
	c.must(http.MethodGet, "/web/certs?pem=1", nil, &page)
	if len(page.Certificates) != 3 || page.Certificates[0].Status != "revoked" || page.Certificates[0].PEM == "" || page.Certificates[0].By != "admin" || page.Certificates[0].Profile != "client" {
		t.Errorf("index: %+v", page)
	}
	clock.Advance(4 * 24 * time.Hour) // more than half of a list's life
	testkit.Until(t, "the list is renewed", func() bool { list, _ := m.list("web"); return list.Number.Cmp(big.NewInt(4)) == 0 })
	m.Stop()
	clock.Advance(-4 * 24 * time.Hour) // that clock was wrong
	m.Start()
	testkit.Until(t, "a list of now follows one of the future", func() bool {
		list, _ := m.list("web")
		return list.Number.Cmp(big.NewInt(5)) == 0 && !list.ThisUpdate.After(clock.Now())
	})
}

// TestRevokeRoles: the last admin and the majority cannot be revoked without --force; afterwards a member's own host still has access.
func TestRevokeRoles(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	var clock inprocess.Clock
	m.Env.Now = clock.Now
	m.Start()
	c := m.authorities()
	only := leafOf(t, c.conf)
	c.refused(http.StatusConflict, "/admin/revoke", admintypes.RevokeBody{Serial: only.SerialNumber.Text(16)}, "the last valid admin certificate", "--force")
	var page pkitypes.IssuedPage
	c.must(http.MethodGet, "/member/certs", nil, &page)
	peer := ""
	for _, i := range page.Certificates {
		if i.Profile == "peer" {
			peer = i.Serial
		}
	}
	c.refused(http.StatusConflict, "/member/revoke", admintypes.RevokeBody{Serial: peer}, "would break quorum", "0 of 1")
	conf, second := c.certified("admin", "", "second")
	other := caller{m, conf}
	other.must(http.MethodPost, "/admin/revoke", admintypes.RevokeBody{Serial: only.SerialNumber.Text(16)}, nil)
	if err := alive(timeout(t), c.conf, m.Config.Listen.Client[0].Host); err == nil {
		t.Error("the first admin comes in again")
	}
	clock.Advance(2 * time.Minute)
	testkit.Until(t, "the member's own host has a new admin certificate", func() bool { return !leafOf(t, m.clientTLS()).Equal(only) })
	c = m.authorities()
	c.must(http.MethodPost, "/admin/revoke", admintypes.RevokeBody{Certificate: string(certs.EncodeCertificates(second))}, nil)
	c.refused(http.StatusConflict, "/admin/revoke", admintypes.RevokeBody{CommonName: "admin"}, "the last valid admin certificate")
	put(t, m.client(), "k", "v")
}

func leafOf(t *testing.T, conf *tls.Config) *x509.Certificate {
	t.Helper()
	own := conf.Certificates
	if len(own) == 0 {
		pair, err := conf.GetClientCertificate(&tls.CertificateRequestInfo{})
		check(t, err)
		own = []tls.Certificate{*pair}
	}
	leaf, err := x509.ParseCertificate(own[0].Certificate[0])
	check(t, err)
	return leaf
}

// TestEnrol: an edge can get certificates from a named authority but not from the cluster's own issuers. A principal with a revoked certificate
// gets none.
func TestEnrol(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Start()
	c := m.authorities()
	c.must(http.MethodPost, "", admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeSelfSigned}, nil)
	who := policy.Certificate{Issuer: "ab", Serial: "12"}
	csr, _ := signingRequest(t, "x", "x.example.com")
	r := authority.SignRequest{Authority: "web", Profile: "server", CSR: []byte(csr)}
	if _, err := m.Node.EnrolForTest(timeout(t), who, r); err != nil {
		t.Error(err)
	}
	for name := range map[string]bool{"admin": true, "client": true, "member": true, "agent": true} {
		r := r
		r.Authority, r.Profile = name, name
		if _, err := m.Node.EnrolForTest(timeout(t), who, r); err == nil {
			t.Errorf("%s enrols", name)
		}
	}
	check(t, m.Node.RevokeForTest(timeout(t), who))
	csr, _ = signingRequest(t, "y", "y.example.com")
	r.CSR = []byte(csr)
	if _, err := m.Node.EnrolForTest(timeout(t), who, r); err == nil || err.Error() != state.ErrRevoked.Error() {
		t.Errorf("a revoked principal: %v", err)
	}
}

// TestMemberRevocation: three members; the one whose certificates are revoked is cut off by its peers, the others go on; a
// member that is removed has its certificates revoked; and every member writes the same list.
func TestMemberRevocation(t *testing.T) {
	t.Parallel()
	members := []*testMember{server(t, "one"), server(t, "two"), server(t, "three")}
	formCluster(members...)
	one, two, three := members[0], members[1], members[2]
	c := one.authorities()
	c.must(http.MethodPost, "", admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeSelfSigned}, nil)
	_, leaf := c.certified("web", "client", "x")
	c.must(http.MethodPost, "/web/revoke", admintypes.RevokeBody{Certificate: string(certs.EncodeCertificates(leaf))}, nil)
	_, want := one.list("web")
	for _, m := range members[1:] {
		testkit.Until(t, "the same list on "+m.Config.Name, func() bool { _, got := m.list("web"); return bytes.Equal(got, want) })
	}
	held := func(name string) (serials []string) {
		t.Helper()
		var page pkitypes.IssuedPage
		c.must(http.MethodGet, "/member/certs", nil, &page)
		for _, i := range page.Certificates {
			if strings.Contains(i.Subject, "/CN="+name) && i.Profile == "peer" {
				serials = append(serials, i.Serial)
			}
		}
		return serials
	}
	c.must(http.MethodPost, "/member/revoke", admintypes.RevokeBody{Serial: held("three")[0]}, nil)
	c.refused(http.StatusConflict, "/member/revoke", admintypes.RevokeBody{Serial: held("two")[0]}, "would break quorum", "1 of 3")
	put(t, one.client(), "k", "v")
	wantKey(t, two.client(), "k", "v")
	lonely := connect(t, clientv3.Config{Endpoints: three.Config.Listen.Client.Strings(), TLS: three.clientTLS()})
	testkit.Until(t, "the revoked member is alone", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := lonely.Put(ctx, "k", "from three")
		return err != nil
	})
	wantKey(t, one.client(), "k", "v")

	list, err := one.client().MemberList(timeout(t))
	check(t, err)
	for _, m := range list.Members {
		if m.Name == "three" {
			_, err := one.client().MemberRemove(timeout(t), m.ID)
			check(t, err)
		}
	}
	testkit.Until(t, "the removed member's certificates are revoked", func() bool {
		var page pkitypes.IssuedPage
		c.must(http.MethodGet, "/member/certs", nil, &page)
		revoked := 0
		for _, i := range page.Certificates {
			if i.Status == "revoked" {
				if !strings.Contains(i.Subject, "/CN=three") {
					t.Fatalf("somebody else's: %+v", i)
				}
				revoked++
			}
		}
		return revoked == 2
	})
	if err := three.Wait(); !errors.Is(err, node.ErrRemoved) {
		t.Errorf("the removed member is told nothing: it ended with %v", err)
	}
	put(t, two.client(), "k2", "v2")
}

// stuck is a client that never reads.
type stuck struct {
	http.ResponseWriter
	reading, release chan struct{}
}

func (s *stuck) Write(b []byte) (int, error) {
	s.reading <- struct{}{}
	<-s.release
	return len(b), nil
}

// slowReaders checks that clients that request a list and do not read it cannot block others.
func slowReaders(t *testing.T, m *testMember) {
	t.Helper()
	ask := func(w http.ResponseWriter) {
		m.Node.PublicHandlerForTest().ServeHTTP(w, httptest.NewRequestWithContext(timeout(t), http.MethodGet, "/v1/crl/web.crl", nil))
	}
	reading, release := make(chan struct{}), make(chan struct{})
	var readers sync.WaitGroup
	for range 16 {
		readers.Go(func() { ask(&stuck{httptest.NewRecorder(), reading, release}) })
	}
	for range 16 {
		select {
		case <-reading:
		case <-time.After(10 * time.Second):
			t.Error("a list waits for somebody who does not take his")
		}
	}
	w := httptest.NewRecorder()
	ask(w)
	if list, err := x509.ParseRevocationList(w.Body.Bytes()); w.Code != http.StatusOK || err != nil || len(list.RevokedCertificateEntries) == 0 {
		t.Errorf("beside slow readers: %d, %v", w.Code, err)
	}
	close(release)
	readers.Wait()
}

// TestManyCertificates: more than one page of an index, more than one transaction of revocations, more than one page of a list.
func TestManyCertificates(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	m := server(t, "one")
	m.Start()
	c := m.authorities()
	c.must(http.MethodPost, "", admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeSelfSigned}, nil)
	const many = 620
	for i := range many {
		csr, _ := signingRequest(t, "many")
		who := policy.Certificate{Issuer: "ab", Serial: fmt.Sprintf("%x", i+1)}
		_, err := m.Node.EnrolForTest(timeout(t), who, authority.SignRequest{Authority: "web", Profile: "client", CSR: []byte(csr)})
		check(t, err)
	}
	_, spared := c.certified("web", "client", "spared")
	var out admintypes.RevokeAnswer
	c.must(http.MethodPost, "/web/revoke", admintypes.RevokeBody{CommonName: "many"}, &out)
	if len(out.Revoked) != many {
		t.Errorf("revoked %d", len(out.Revoked))
	}
	list, _ := m.list("web")
	// The first list is empty. What revokes takes 50 at a time and makes one list at its end, but the clock of the authority may
	// find the list stale in between: each list then has more lines than the one before.
	if n := list.Number.Int64(); len(list.RevokedCertificateEntries) != many || n < 2 || n > 1+(many+49)/50 {
		t.Errorf("number %v, %d lines", list.Number, len(list.RevokedCertificateEntries))
	}
	slowReaders(t, m)
	seen, revoked, pages := map[string]bool{}, 0, 0
	for from := "?"; from != ""; pages++ {
		var page pkitypes.IssuedPage
		c.must(http.MethodGet, "/web/certs"+from, nil, &page)
		for _, i := range page.Certificates {
			seen[i.Serial] = true
			if i.Status == "revoked" {
				revoked++
			}
		}
		if from = page.Next; from != "" {
			from = "?from=" + from
		}
	}
	if len(seen) != many+1 || revoked != many || pages != 2 || !seen[spared.SerialNumber.Text(16)] {
		t.Errorf("%d certificates, %d revoked, %d pages", len(seen), revoked, pages)
	}
}

// TestSigningPortTaken: an endpoint whose port is in use opens when the port is free. In the meantime it requests only one certificate.
func TestSigningPortTaken(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	taken, err := net.Listen("tcp", inprocess.Address(t))
	check(t, err)
	defer taken.Close()
	urls, err := config.ParseURLs("https://" + taken.Addr().String())
	check(t, err)
	m.Config.Listen.CFSSL = map[string]config.URLs{"swarm": urls}
	m.Start()
	c := m.authorities()
	c.must(http.MethodPost, "", admintypes.CreateBody{Name: "swarm", Mode: pkitypes.ModeSelfSigned}, nil)
	m.AwaitLog("address already in use")
	check(t, taken.Close())
	m.AwaitLog("serving a certificate authority over CFSSL")
	var page pkitypes.IssuedPage
	c.must(http.MethodGet, "/swarm/certs", nil, &page)
	if len(page.Certificates) != 1 {
		t.Errorf("%d certificates for one endpoint", len(page.Certificates))
	}
}
