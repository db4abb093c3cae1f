package node_test

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestListsOfChain: an internal authority and the root above it each have a list. Hosts whose clock is behind accept it, it is newer than the
// previous one, and it has the same issuer name as the certificates.
func TestListsOfChain(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	c := m.CAs()
	if list, _ := m.CRL("services"); list != nil {
		t.Error("a list of the services root before there is one")
	}
	inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeInternal, CRLLife: certs.Duration(time.Hour)})
	web := info(c, "web")
	chain, err := certs.ParseCertificates([]byte(web.Chain))
	testkit.Check(t, err)
	if web.Above != "services" || info(c, "services").Above != "" {
		t.Errorf("above web is %q", web.Above)
	}
	csr, _ := inprocess.SigningRequest(t, "x", "x.example.com")
	c.Refused(http.StatusForbidden, "/services/sign", admintypes.SignBody{Profile: "server", CSR: csr}, "ca create")
	_, leaf := c.Certified("web", "client", "a")
	for i, name := range []string{"web", "services"} {
		inprocess.Call(t, c, api.FreshCRL.At(name), api.None{})
		list, _ := m.CRL(name)
		if list == nil {
			t.Fatalf("no list of %s", name)
		}
		testkit.Check(t, list.CheckSignatureFrom(chain[i]))
		below := append(chain[:0:0], leaf, chain[0])[i]
		if !bytes.Equal(list.AuthorityKeyId, below.AuthorityKeyId) || len(list.AuthorityKeyId) == 0 {
			t.Errorf("the list of %s names its issuer %x, the certificates below name it %x", name, list.AuthorityKeyId, below.AuthorityKeyId)
		}
		if back := time.Since(list.ThisUpdate); back < 50*time.Minute {
			t.Errorf("the list of %s begins %s ago", name, back)
		}
		if left := time.Until(list.NextUpdate); left < 50*time.Minute {
			t.Errorf("the list of %s ends in %s", name, left)
		}
	}
	// The role issuers have another root, whose list expires with it.
	client := info(c, "client")
	chain, err = certs.ParseCertificates([]byte(client.Chain))
	testkit.Check(t, err)
	list, _ := m.CRL("root")
	if list == nil || client.Above != "root" {
		t.Fatalf("above client is %q, with the list %v", client.Above, list)
	}
	testkit.Check(t, list.CheckSignatureFrom(chain[1]))
	if !list.NextUpdate.Equal(chain[1].NotAfter) || time.Since(list.ThisUpdate) < 50*time.Minute {
		t.Errorf("the root's list is good from %s to %s", list.ThisUpdate, list.NextUpdate)
	}
	inprocess.Call(t, c, api.FreshCRL.At("root"), api.None{})
	before, _ := m.CRL("web")
	fetched := time.Now().Truncate(time.Second)
	inprocess.Call(t, c, api.Revoke.At("web"), admintypes.RevokeBody{Serial: leaf.SerialNumber.Text(16)})
	after, _ := m.CRL("web")
	if after.Number.Int64() != before.Number.Int64()+1 || !after.ThisUpdate.After(before.ThisUpdate) || len(after.RevokedCertificateEntries) != 1 {
		t.Errorf("number %v of %s after number %v of %s", after.Number, after.ThisUpdate, before.Number, before.ThisUpdate)
	}
	w := httptest.NewRecorder()
	m.Node.PublicHandlerForTest().ServeHTTP(w, httptest.NewRequestWithContext(inprocess.Context(t), http.MethodGet, "/v1/crl/web.crl", nil))
	if at, err := http.ParseTime(w.Header().Get("Last-Modified")); err != nil || at.Before(fetched) {
		t.Errorf("who has the list of before (curl -z) hears that the new one is from %s, %s earlier (%v)", at, fetched.Sub(at), err)
	}
}

// TestListsApart: if the list of one authority cannot be created, the others still get theirs.
func TestListsApart(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	var clock inprocess.Clock
	m.Env.Now = clock.Now
	m.Start()
	c := m.CAs()
	for _, name := range []string{"broken", "web"} {
		inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: name, Mode: pkitypes.ModeSelfSigned})
	}
	chain, err := certs.ParseCertificates([]byte(info(c, "broken").Chain))
	testkit.Check(t, err)
	testkit.Check(t, commitRevocation(m, inprocess.Context(t), policy.Certificate{Issuer: certs.KeyDigest(chain[0]), Serial: "no number"}))
	clock.Advance(4 * 24 * time.Hour) // more than half of a list's life
	testkit.Until(t, "the list of the other is renewed", func() bool { list, _ := m.CRL("web"); return list.Number.Int64() == 2 })
}

// requestedKey is the key of a CSR. It can be certified, but cannot sign.
type requestedKey struct {
	crypto.Signer
	public crypto.PublicKey
}

func (k requestedKey) Public() crypto.PublicKey { return k.public }

// TestAcceptAnew: a renewed certificate of an external authority is accepted only if earlier certificates still verify; its revocation list is
// always available.
func TestAcceptAnew(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	c := m.CAs()
	ext := inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "ext", Mode: pkitypes.ModeExternal, Subject: "/C=DE/ST=Bayern/O=Corp/CN=ext/emailAddress=a@corp.example"})
	if ext.Subject != "/C=DE/ST=Bayern/O=Corp/CN=ext/emailAddress=a@corp.example" {
		t.Errorf("the request is for %s", ext.Subject)
	}
	block, _ := pem.Decode([]byte(ext.CSR))
	request, err := x509.ParseCertificateRequest(block.Bytes)
	testkit.Check(t, err)
	src := certs.Source{Now: time.Now(), Rand: rand.Reader}
	key, err := certs.GenerateKey(rand.Reader)
	testkit.Check(t, err)
	top, err := certs.NewServicesRoot(src, key, 1, 1000*time.Hour)
	testkit.Check(t, err)
	serial := int64(0)
	accept := func(id string, change func(*x509.Certificate)) (int, string) {
		t.Helper()
		serial++
		template := &x509.Certificate{
			SerialNumber: big.NewInt(serial), RawSubject: request.RawSubject, NotBefore: src.Now.Add(-time.Hour), NotAfter: src.Now.Add(500 * time.Hour),
			BasicConstraintsValid: true, IsCA: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign, SubjectKeyId: []byte(id),
		}
		change(template)
		own := testca.Sign(t, template, requestedKey{public: request.PublicKey}, &testca.Pair{Cert: top, Key: key}).Cert
		return c.Do(http.MethodPost, "/ext/accept", admintypes.AcceptBody{Chain: string(certs.EncodeCertificates(own, top))})
	}
	same := func(*x509.Certificate) {}
	var leaf *x509.Certificate
	for _, step := range []struct {
		what, id string
		change   func(*x509.Certificate)
		refused  string
	}{
		{"the first", "one", same, ""},
		{"another before anything was issued", "two", same, ""},
		{"another key identifier", "one", same, "subjectKeyIdentifier=74776F"},
		{"for servers only", "two", func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} }, "clientAuth"},
		{"renewed", "two", same, ""},
		{"another after everything is revoked", "one", same, ""},
	} {
		if step.what == "another after everything is revoked" {
			inprocess.Call(t, c, api.Revoke.At("ext"), admintypes.RevokeBody{Serial: leaf.SerialNumber.Text(16)})
		}
		code, text := accept(step.id, step.change)
		if step.refused == "" && code != http.StatusOK || step.refused != "" && (code != http.StatusBadRequest || !strings.Contains(text, step.refused)) {
			t.Errorf("%s: %d %s", step.what, code, text)
		}
		if list, answer := m.CRL("ext"); list == nil {
			t.Errorf("%s: no list: %s", step.what, answer)
		}
		if step.id == "two" && leaf == nil {
			_, leaf = c.Certified("ext", "client", "a")
		}
	}
}
