package node_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestAuthorities: the three modes, which callers have rights, and refused requests.
func TestAuthorities(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	c := m.CAs()
	for _, path := range []string{"", "/x/sign", "/x/revoke", "/x/accept"} {
		client, _ := c.Certified("client", "", "alice")
		stranger := inprocess.CAClient{Member: m, TLS: client}
		bodies := map[string]any{"": admintypes.CreateBody{Name: "x", Mode: pkitypes.ModeInternal}, "/x/sign": admintypes.SignBody{}, "/x/revoke": admintypes.RevokeBody{Serial: "1"}, "/x/accept": admintypes.AcceptBody{}}
		want := http.StatusForbidden
		if path == "/x/accept" {
			want = http.StatusBadRequest // its body is looked at first
		}
		stranger.Refused(want, path, bodies[path])
		for _, get := range []string{"", "/client", "/client/certs", "/client/crl"} {
			if code, _ := stranger.Do(http.MethodGet, get, nil); code != http.StatusForbidden {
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
		c.Refused(http.StatusBadRequest, "", b)
	}
	c.Refused(http.StatusForbidden, "", admintypes.CreateBody{Name: "x", Mode: pkitypes.ModeInternal, Key: "rsa1024"})
	c.Refused(http.StatusConflict, "", admintypes.CreateBody{Name: "member", Mode: pkitypes.ModeInternal})

	var inner, second, self, ext pkitypes.Info
	inner = inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "inner", Mode: pkitypes.ModeInternal})
	second = inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "second", Mode: pkitypes.ModeInternal, Key: "p384"})
	self = inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "self", Mode: pkitypes.ModeSelfSigned, Subject: "/O=Example/CN=Root"})
	ext = inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "ext", Mode: pkitypes.ModeExternal, Subject: "/CN=ext"})
	c.Refused(http.StatusConflict, "", admintypes.CreateBody{Name: "inner", Mode: pkitypes.ModeSelfSigned})
	chains := map[string][]*x509.Certificate{}
	for _, i := range []pkitypes.Info{inner, second, self} {
		chain, err := certs.ParseCertificates([]byte(i.Chain))
		testkit.Check(t, err)
		chains[i.Name] = chain
	}
	// Both internal ones have one root, which is not that of the members.
	member, err := certs.ParseCertificates([]byte(info(c, "member").Chain))
	testkit.Check(t, err)
	if root := chains["inner"][1]; !root.Equal(chains["second"][1]) || root.Equal(member[1]) || !certs.IsRoot(root) || len(chains["self"]) != 1 {
		t.Errorf("roots: %v, %v, %v", root.Subject, chains["second"][1].Subject, member[1].Subject)
	}
	csr, _ := inprocess.SigningRequest(t, "x", "x.example.com")
	c.Refused(http.StatusForbidden, "/member/sign", admintypes.SignBody{Profile: "server", CSR: csr}, "when a member joins")
	c.Refused(http.StatusForbidden, "/admin/sign", admintypes.SignBody{Profile: "server", CSR: csr}, "no profile")
	c.Refused(http.StatusForbidden, "/client/sign", admintypes.SignBody{CSR: csr}, "no alternative names")
	c.Refused(http.StatusNotFound, "/nobody/sign", admintypes.SignBody{Profile: "server", CSR: csr}, "ca list")
	c.Refused(http.StatusConflict, "/ext/sign", admintypes.SignBody{Profile: "server", CSR: csr}, "ca accept ext")
	c.Refused(http.StatusBadRequest, "/self/sign", admintypes.SignBody{Profile: "server", CSR: "x"})

	// An outside CA certifies ext.
	block, _ := pem.Decode([]byte(ext.CSR))
	request, err := x509.ParseCertificateRequest(block.Bytes)
	testkit.Check(t, err)
	src := certs.Source{Now: time.Now(), Rand: rand.Reader}
	key, err := certs.GenerateKey(rand.Reader)
	testkit.Check(t, err)
	top, err := certs.NewServicesRoot(src, key, 1, 1000*time.Hour)
	testkit.Check(t, err)
	signed, err := certs.NewInternal(src, certs.Authority{Certificate: top, Signer: key}, request.PublicKey, certs.DN{{Name: "commonName", Value: "ext"}}, 500*time.Hour, certs.Constraints{})
	testkit.Check(t, err)
	c.Refused(http.StatusBadRequest, "/ext/accept", admintypes.AcceptBody{Chain: string(certs.EncodeCertificates(top, signed))}, "does not match the key of the CSR")
	c.Refused(http.StatusBadRequest, "/self/accept", admintypes.AcceptBody{Chain: string(certs.EncodeCertificates(signed, top))}, "not an external")
	ext = inprocess.Call(t, c, api.AcceptCA.At("ext"), admintypes.AcceptBody{Chain: string(certs.EncodeCertificates(signed, top))})
	_, leaf := c.Certified("ext", "server", "x", "x.example.com")
	pool, between := x509.NewCertPool(), x509.NewCertPool()
	pool.AddCert(top)
	between.AddCert(signed)
	if _, err := leaf.Verify(x509.VerifyOptions{Roots: pool, Intermediates: between, DNSName: "x.example.com"}); err != nil {
		t.Error(err)
	}
	renewed, err := certs.NewInternal(src, certs.Authority{Certificate: top, Signer: key}, request.PublicKey, certs.DN{{Name: "commonName", Value: "other"}}, 500*time.Hour, certs.Constraints{})
	testkit.Check(t, err)
	c.Refused(http.StatusBadRequest, "/ext/accept", admintypes.AcceptBody{Chain: string(certs.EncodeCertificates(renewed, top))}, "would no longer verify")

	// No certificate of a named authority gives access to the cluster, whatever names it contains.
	for _, name := range []string{"inner", "self", "ext"} {
		conf, _ := c.Certified(name, "client", "admin")
		if err := alive(inprocess.Context(t), conf, m.Config.Listen.Client[0].Host); err == nil {
			t.Errorf("a certificate of %s comes in", name)
		}
	}
	// The authorities exist after a restart.
	m.Stop()
	m.Start()
	_, leaf = m.CAs().Certified("self", "client", "again")
	testkit.Check(t, leaf.CheckSignatureFrom(chains["self"][0]))
}

func info(c inprocess.CAClient, name string) (i pkitypes.Info) {
	c.Member.T.Helper()
	i = inprocess.Call(c.Member.T, c, api.ShowCA.At(name), api.None{})
	return i
}

// TestSignTwice: for a short time the same request gets the same certificate, also if many send it at once; another request gets another one.
func TestSignTwice(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	var clock inprocess.Clock
	m.Env.Now = clock.Now
	m.Start()
	c := m.CAs()
	inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeSelfSigned})
	csr, _ := inprocess.SigningRequest(t, "x", "x.example.com")
	body := admintypes.SignBody{Profile: "server", CSR: csr}
	serials := make([]string, 8)
	var work sync.WaitGroup
	for i := range serials {
		work.Go(func() {
			a := inprocess.Call(t, c, api.Sign.At("web"), body)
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
		a := inprocess.Call(t, c, api.Sign.At("web"), b)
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
	inprocess.Call(t, c, api.Revoke.At("web"), admintypes.RevokeBody{Serial: serials[0]})
	after := sign(body)
	if after.Repeated || after.Serial == serials[0] {
		t.Errorf("a revoked certificate is handed out again: %+v", after)
	}
	clock.Advance(2 * authority.RepeatWindow)
	if a := sign(body); a.Repeated || a.Serial == after.Serial {
		t.Errorf("after the window: %+v", a)
	}
	clock.Advance(2 * authority.RepeatWindow)
	testkit.Until(t, "requests are forgotten", func() bool { return m.CARows(inprocess.Context(t), "request/") == 0 })
}

// TestRevoke: by serial number, file and name; twice, unknown, foreign; and the list that follows.
func TestRevoke(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	var clock inprocess.Clock
	m.Env.Now = clock.Now
	m.Start()
	c := m.CAs()
	for _, name := range []string{"web", "other"} {
		inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: name, Mode: pkitypes.ModeSelfSigned})
	}
	if list, _ := m.CRL("web"); list == nil || len(list.RevokedCertificateEntries) != 0 {
		t.Fatal("a new authority has no empty list")
	}
	_, a := c.Certified("web", "client", "a")
	_, b1 := c.Certified("web", "client", "b")
	_, b2 := c.Certified("web", "client", "b")
	_, foreign := c.Certified("other", "client", "f")
	serial := a.SerialNumber.Text(16)
	c.Refused(http.StatusNotFound, "/web/revoke", admintypes.RevokeBody{Serial: "1234"}, "cert list web")
	c.Refused(http.StatusNotFound, "/web/revoke", admintypes.RevokeBody{Serial: foreign.SerialNumber.Text(16)}, "belongs to CA other")
	c.Refused(http.StatusNotFound, "/web/revoke", admintypes.RevokeBody{Certificate: string(certs.EncodeCertificates(foreign))}, "not by CA web")
	c.Refused(http.StatusNotFound, "/web/revoke", admintypes.RevokeBody{CommonName: "nobody"}, "nobody")
	c.Refused(http.StatusNotFound, "/none/revoke", admintypes.RevokeBody{Serial: serial})
	c.Refused(http.StatusBadRequest, "/web/revoke", admintypes.RevokeBody{})
	c.Refused(http.StatusBadRequest, "/web/revoke", admintypes.RevokeBody{Serial: serial, CommonName: "a"})
	c.Refused(http.StatusBadRequest, "/web/revoke", admintypes.RevokeBody{Serial: "xyz"}, "hexadecimal")
	c.Refused(http.StatusBadRequest, "/web/revoke", admintypes.RevokeBody{Serial: serial, Reason: "certificateHold"}, "certificateHold")
	out := inprocess.Call(t, c, api.Revoke.At("web"), admintypes.RevokeBody{Serial: "0x0" + strings.ToUpper(serial), Reason: "keycompromise"})
	if len(out.Revoked) != 1 || out.Revoked[0].Already || out.Revoked[0].Serial != serial || out.Revoked[0].Reason != "keyCompromise" {
		t.Errorf("%+v", out)
	}
	first := out.Revoked[0].At
	clock.Advance(5 * time.Second)
	out = inprocess.Call(t, c, api.Revoke.At("web"), admintypes.RevokeBody{Serial: a.SerialNumber.String()}) // in decimal, as cfssl and step have it
	if len(out.Revoked) != 1 || !out.Revoked[0].Already || out.Revoked[0].Serial != serial {
		t.Errorf("in decimal: %+v", out)
	}
	out = inprocess.Call(t, c, api.Revoke.At("web"), admintypes.RevokeBody{Certificate: string(certs.EncodeCertificates(a)), Reason: "superseded"})
	if r := out.Revoked[0]; !r.Already || !r.At.Equal(first) || r.Reason != "keyCompromise" {
		t.Errorf("the second time: %+v", out)
	}
	list, _ := m.CRL("web")
	if list.Number.Cmp(big.NewInt(2)) != 0 || len(list.RevokedCertificateEntries) != 1 || list.RevokedCertificateEntries[0].ReasonCode != 1 {
		t.Errorf("number %v, %v", list.Number, list.RevokedCertificateEntries)
	}
	out = inprocess.Call(t, c, api.Revoke.At("web"), admintypes.RevokeBody{CommonName: "b"})
	if len(out.Revoked) != 2 {
		t.Errorf("by name: %+v", out)
	}
	out = inprocess.Call(t, c, api.Revoke.At("web"), admintypes.RevokeBody{CommonName: "b"})
	if len(out.Revoked) != 0 {
		t.Errorf("by name again: %+v", out)
	}
	list, data := m.CRL("web")
	var names []string
	for _, e := range list.RevokedCertificateEntries {
		names = append(names, e.SerialNumber.Text(16))
	}
	if list.Number.Cmp(big.NewInt(3)) != 0 || len(names) != 3 || !strings.Contains(fmt.Sprint(names), b1.SerialNumber.Text(16)) || !strings.Contains(fmt.Sprint(names), b2.SerialNumber.Text(16)) {
		t.Errorf("number %v, %v", list.Number, names)
	}
	own, err := certs.ParseCertificates([]byte(info(c, "web").Chain))
	testkit.Check(t, err)
	testkit.Check(t, list.CheckSignatureFrom(own[0]))
	if list, _ := m.CRL("other"); len(list.RevokedCertificateEntries) != 0 {
		t.Error("the list of one issuer holds another's")
	}
	admin := inprocess.Call(t, c, api.FreshCRL.At("web"), api.None{})
	if !bytes.Equal(admin, data) {
		t.Error("two lists of one number")
	}
	for _, path := range []string{"nobody", "..%2fx", "services"} {
		if list, _ := m.CRL(path); list != nil {
			t.Errorf("a list of %s", path)
		}
	}
	page := inprocess.Call(t, c, api.ListIssued.At("web"), api.IssuedQuery{PEM: true})
	if len(page.Certificates) != 3 || page.Certificates[0].Status != "revoked" || page.Certificates[0].PEM == "" || page.Certificates[0].By != "admin" || page.Certificates[0].Profile != "client" {
		t.Errorf("index: %+v", page)
	}
	clock.Advance(4 * 24 * time.Hour) // more than half of a list's life
	testkit.Until(t, "the list is renewed", func() bool { list, _ := m.CRL("web"); return list.Number.Cmp(big.NewInt(4)) == 0 })
	m.Stop()
	clock.Advance(-4 * 24 * time.Hour) // that clock was wrong
	m.Start()
	testkit.Until(t, "a list of now follows one of the future", func() bool {
		list, _ := m.CRL("web")
		return list.Number.Cmp(big.NewInt(5)) == 0 && !list.ThisUpdate.After(clock.Now())
	})
}

// TestRevokeRoles: the last admin and the majority cannot be revoked without --force; afterwards a member's own host still has access.
func TestRevokeRoles(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	var clock inprocess.Clock
	m.Env.Now = clock.Now
	m.Start()
	c := m.CAs()
	only := leafOf(t, c.TLS)
	c.Refused(http.StatusConflict, "/admin/revoke", admintypes.RevokeBody{Serial: only.SerialNumber.Text(16)}, "the last valid admin certificate", "--force")
	page := inprocess.Call(t, c, api.ListIssued.At("member"), api.IssuedQuery{})
	peer := ""
	for _, i := range page.Certificates {
		if i.Profile == "peer" {
			peer = i.Serial
		}
	}
	c.Refused(http.StatusConflict, "/member/revoke", admintypes.RevokeBody{Serial: peer}, "would break quorum", "0 of 1")
	conf, second := c.Certified("admin", "", "second")
	other := inprocess.CAClient{Member: m, TLS: conf}
	inprocess.Call(t, other, api.Revoke.At("admin"), admintypes.RevokeBody{Serial: only.SerialNumber.Text(16)})
	if err := alive(inprocess.Context(t), c.TLS, m.Config.Listen.Client[0].Host); err == nil {
		t.Error("the first admin comes in again")
	}
	clock.Advance(2 * time.Minute)
	testkit.Until(t, "the member's own host has a new admin certificate", func() bool { return !leafOf(t, m.ClientTLS()).Equal(only) })
	c = m.CAs()
	inprocess.Call(t, c, api.Revoke.At("admin"), admintypes.RevokeBody{Certificate: string(certs.EncodeCertificates(second))})
	c.Refused(http.StatusConflict, "/admin/revoke", admintypes.RevokeBody{CommonName: "admin"}, "the last valid admin certificate")
	inprocess.Put(t, m.Client(), "k", "v")
}

func leafOf(t *testing.T, conf *tls.Config) *x509.Certificate {
	t.Helper()
	own := conf.Certificates
	if len(own) == 0 {
		pair, err := conf.GetClientCertificate(&tls.CertificateRequestInfo{})
		testkit.Check(t, err)
		own = []tls.Certificate{*pair}
	}
	leaf, err := x509.ParseCertificate(own[0].Certificate[0])
	testkit.Check(t, err)
	return leaf
}

// TestEnrol: an edge can get certificates from a named authority but not from the cluster's own issuers. A principal with a revoked certificate
// gets none.
func TestEnrol(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	c := m.CAs()
	inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeSelfSigned})
	who := policy.Certificate{Issuer: "ab", Serial: "12"}
	csr, _ := inprocess.SigningRequest(t, "x", "x.example.com")
	r := authority.SignRequest{Authority: "web", Profile: "server", CSR: []byte(csr)}
	if _, err := enrol(m, inprocess.Context(t), who, r); err != nil {
		t.Error(err)
	}
	for name := range map[string]bool{"admin": true, "client": true, "member": true, "agent": true} {
		r := r
		r.Authority, r.Profile = name, name
		if _, err := enrol(m, inprocess.Context(t), who, r); err == nil {
			t.Errorf("%s enrols", name)
		}
	}
	testkit.Check(t, commitRevocation(m, inprocess.Context(t), who))
	csr, _ = inprocess.SigningRequest(t, "y", "y.example.com")
	r.CSR = []byte(csr)
	if _, err := enrol(m, inprocess.Context(t), who, r); err == nil || err.Error() != state.ErrRevoked.Error() {
		t.Errorf("a revoked principal: %v", err)
	}
}

// TestMemberRevocation: three members; the one whose certificates are revoked is cut off by its peers, the others go on; a
// member that is removed has its certificates revoked; and every member writes the same list.
func TestMemberRevocation(t *testing.T) {
	t.Parallel()
	members := []*inprocess.Member{inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two"), inprocess.NewServer(t, "three")}
	inprocess.FormCluster(members...)
	one, two, three := members[0], members[1], members[2]
	c := one.CAs()
	inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeSelfSigned})
	_, leaf := c.Certified("web", "client", "x")
	inprocess.Call(t, c, api.Revoke.At("web"), admintypes.RevokeBody{Certificate: string(certs.EncodeCertificates(leaf))})
	_, want := one.CRL("web")
	for _, m := range members[1:] {
		testkit.Until(t, "the same list on "+m.Config.Name, func() bool { _, got := m.CRL("web"); return bytes.Equal(got, want) })
	}
	held := func(name string) (serials []string) {
		t.Helper()
		page := inprocess.Call(t, c, api.ListIssued.At("member"), api.IssuedQuery{})
		for _, i := range page.Certificates {
			if strings.Contains(i.Subject, "/CN="+name) && i.Profile == "peer" {
				serials = append(serials, i.Serial)
			}
		}
		return serials
	}
	inprocess.Call(t, c, api.Revoke.At("member"), admintypes.RevokeBody{Serial: held("three")[0]})
	c.Refused(http.StatusConflict, "/member/revoke", admintypes.RevokeBody{Serial: held("two")[0]}, "would break quorum", "1 of 3")
	inprocess.Put(t, one.Client(), "k", "v")
	inprocess.WantKey(t, two.Client(), "k", "v")
	lonely := inprocess.Connect(t, clientv3.Config{Endpoints: three.Config.Listen.Client.Strings(), TLS: three.ClientTLS()})
	testkit.Until(t, "the revoked member is alone", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := lonely.Put(ctx, "k", "from three")
		return err != nil
	})
	inprocess.WantKey(t, one.Client(), "k", "v")

	list, err := one.Client().MemberList(inprocess.Context(t))
	testkit.Check(t, err)
	for _, m := range list.Members {
		if m.Name == "three" {
			_, err := one.Client().MemberRemove(inprocess.Context(t), m.ID)
			testkit.Check(t, err)
		}
	}
	testkit.Until(t, "the removed member's certificates are revoked", func() bool {
		page := inprocess.Call(t, c, api.ListIssued.At("member"), api.IssuedQuery{})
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
	inprocess.Put(t, two.Client(), "k2", "v2")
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
func slowReaders(t *testing.T, m *inprocess.Member) {
	t.Helper()
	ask := func(w http.ResponseWriter) {
		m.Node.PublicHandlerForTest().ServeHTTP(w, httptest.NewRequestWithContext(inprocess.Context(t), http.MethodGet, "/v1/crl/web.crl", nil))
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
	m := inprocess.NewServer(t, "one")
	m.Start()
	c := m.CAs()
	inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeSelfSigned})
	const many = 620
	for i := range many {
		csr, _ := inprocess.SigningRequest(t, "many")
		who := policy.Certificate{Issuer: "ab", Serial: fmt.Sprintf("%x", i+1)}
		_, err := enrol(m, inprocess.Context(t), who, authority.SignRequest{Authority: "web", Profile: "client", CSR: []byte(csr)})
		testkit.Check(t, err)
	}
	_, spared := c.Certified("web", "client", "spared")
	out := inprocess.Call(t, c, api.Revoke.At("web"), admintypes.RevokeBody{CommonName: "many"})
	if len(out.Revoked) != many {
		t.Errorf("revoked %d", len(out.Revoked))
	}
	list, _ := m.CRL("web")
	// The first list is empty. What revokes takes 50 at a time and makes one list at its end, but the clock of the authority may
	// find the list stale in between: each list then has more lines than the one before.
	if n := list.Number.Int64(); len(list.RevokedCertificateEntries) != many || n < 2 || n > 1+(many+49)/50 {
		t.Errorf("number %v, %d lines", list.Number, len(list.RevokedCertificateEntries))
	}
	slowReaders(t, m)
	seen, revoked, pages := map[string]bool{}, 0, 0
	for from := ""; pages == 0 || from != ""; pages++ {
		page := inprocess.Call(t, c, api.ListIssued.At("web"), api.IssuedQuery{From: from})
		for _, i := range page.Certificates {
			seen[i.Serial] = true
			if i.Status == "revoked" {
				revoked++
			}
		}
		from = page.Next
	}
	if len(seen) != many+1 || revoked != many || pages != 2 || !seen[spared.SerialNumber.Text(16)] {
		t.Errorf("%d certificates, %d revoked, %d pages", len(seen), revoked, pages)
	}
}

// TestSigningPortTaken: an endpoint whose port is in use opens when the port is free. In the meantime it requests only one certificate.
func TestSigningPortTaken(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	taken, err := net.Listen("tcp", inprocess.Address(t))
	testkit.Check(t, err)
	defer taken.Close()
	urls, err := config.ParseURLs("https://" + taken.Addr().String())
	testkit.Check(t, err)
	m.Config.Listen.CFSSL = map[string]config.URLs{"swarm": urls}
	m.Start()
	c := m.CAs()
	inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "swarm", Mode: pkitypes.ModeSelfSigned})
	m.AwaitLog("address already in use")
	testkit.Check(t, taken.Close())
	m.AwaitLog("serving a certificate authority over CFSSL")
	page := inprocess.Call(t, c, api.ListIssued.At("swarm"), api.IssuedQuery{})
	if len(page.Certificates) != 1 {
		t.Errorf("%d certificates for one endpoint", len(page.Certificates))
	}
}

// commitRevocation commits the row that revokes cert.
func commitRevocation(m *inprocess.Member, ctx context.Context, cert policy.Certificate) error {
	_, err := m.Node.Core.Put(ctx, member.Self, &state.Put{Space: mvcc.SpaceCA, Key: state.RevokedKey(cert), Value: []byte(`{"at":"2026-01-01T00:00:00Z"}`)})
	return err
}

// enrol requests a certificate as an edge does, for the holder of cert.
func enrol(m *inprocess.Member, ctx context.Context, cert policy.Certificate, r authority.SignRequest) (*authority.Signed, error) {
	return m.Node.Authority.Signing.Enrol(ctx, policy.NewHolder("somebody", cert, policy.RoleNone, false), r)
}
