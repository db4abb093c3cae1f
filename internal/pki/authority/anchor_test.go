package authority

import (
	"crypto/rand"
	"crypto/x509"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestAnchor: a relying party that wants a root takes what a host gets as ca.pem, and accepts this authority's certificates and no other's, neither
// one below the same root nor one below the same external CA.
func TestAnchor(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	h := newHouse(t)
	above, err := certs.GenerateKey(rand.Reader)
	h.check(err)
	src := certs.Source{Now: h.now, Rand: rand.Reader}
	house, err := certs.NewServicesRoot(src, above, 7, 1000*time.Hour)
	h.check(err)
	accept := func(name string, life time.Duration) *CA {
		t.Helper()
		n, err := h.Directory.Lookup(t.Context(), name)
		h.check(err)
		request, err := x509.ParseCertificateRequest(n.Request)
		h.check(err)
		own, err := certs.NewInternal(src, certs.Authority{Certificate: house, Signer: above}, request.PublicKey, certs.DN{{Name: "commonName", Value: name}}, life, certs.Constraints{})
		h.check(err)
		n, err = h.Lifecycle.Accept(t.Context(), h.admin, name, []*x509.Certificate{own, house})
		h.check(err)
		return n
	}
	for _, mode := range []pkitypes.Mode{pkitypes.ModeInternal, pkitypes.ModeExternal} {
		var leaves [2]*x509.Certificate
		var all [2]*CA
		for i, name := range []string{"one-" + string(mode), "two-" + string(mode)} {
			n, err := h.Lifecycle.Create(t.Context(), h.admin, CreateRequest{Name: name, Mode: mode})
			h.check(err)
			if mode == pkitypes.ModeExternal {
				n = accept(name, 500*time.Hour)
			}
			all[i], leaves[i] = n, h.sign(name, "a.example")
		}
		trusted := func(n *CA) *x509.Certificate {
			t.Helper()
			anchors, err := h.Directory.Anchors(t.Context(), n)
			h.check(err)
			if len(anchors) != 1 || !certs.IsRoot(anchors[0]) || !anchors[0].NotAfter.Equal(n.Certificate().NotAfter) {
				t.Fatalf("%s: %d anchors, the first by %v", n.Name, len(anchors), anchors[0].Issuer)
			}
			return anchors[0]
		}
		for i, n := range all {
			anchor := trusted(n)
			for j, leaf := range leaves {
				roots, between := x509.NewCertPool(), x509.NewCertPool()
				roots.AddCert(anchor)
				between.AddCert(all[j].Certificate())
				_, err := leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: between, CurrentTime: h.now, DNSName: "a.example"})
				if (err == nil) != (i == j) {
					t.Errorf("%s and a certificate of %s: %v", n.Name, all[j].Name, err)
				}
				if got := openssl(t, anchor, leaf, all[j].Certificate()); got != (i == j) {
					t.Errorf("%s and a certificate of %s: OpenSSL says %v", n.Name, all[j].Name, got)
				}
			}
		}

		// It stays the same, or hosts would write their files again and again.
		before := trusted(all[0])
		_, err := h.Lifecycle.ChangePolicy(t.Context(), h.admin, all[0].Name, *onlyP384(), 0)
		h.check(err)
		h.check(h.Maintain(t.Context()))
		now, err := h.Directory.Lookup(t.Context(), all[0].Name)
		h.check(err)
		if !trusted(now).Equal(before) {
			t.Error("the anchor has changed")
		}
		if mode == pkitypes.ModeExternal && trusted(accept(now.Name, 900*time.Hour)).Equal(before) {
			t.Error("the anchor ends with the former certificate")
		}
	}
}

// openssl reports whether OpenSSL accepts a certificate with one trusted CA.
func openssl(t *testing.T, anchor, leaf, between *x509.Certificate) bool {
	t.Helper()
	program, err := exec.LookPath("openssl")
	if err != nil {
		t.Skip("no openssl")
	}
	var files []string
	for _, c := range []*x509.Certificate{anchor, between, leaf} {
		files = append(files, filepath.Join(t.TempDir(), "c.pem"))
		if err := os.WriteFile(files[len(files)-1], certs.EncodeCertificates(c), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	at := strconv.FormatInt(leaf.NotBefore.Add(2*time.Hour).Unix(), 10)
	return exec.Command(program, "verify", "-x509_strict", "-attime", at, "-CAfile", files[0], "-untrusted", files[1], files[2]).Run() == nil
}
