package authority

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/testca"
)

// TestNameConstraints: an authority's constraints are in its certificate, in what relying parties trust, and in the certificates that replace it.
func TestNameConstraints(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	limits := certs.Constraints{Permitted: []string{"dns:corp.example"}, Excluded: []string{"ip:0.0.0.0/0", "ip:::/0"}}
	has := func(what string, certificates ...*x509.Certificate) {
		t.Helper()
		for _, c := range certificates {
			if got, err := certs.ConstraintsOf(c); err != nil || !reflect.DeepEqual(got, limits) {
				t.Errorf("%s: %v (%v)", what, got, err)
			}
		}
	}
	for _, mode := range []pkitypes.Mode{pkitypes.ModeInternal, pkitypes.ModeSelfSigned} {
		name := string(mode)
		n, err := h.Lifecycle.Create(t.Context(), h.admin, CreateRequest{Name: name, Mode: mode, Names: limits})
		h.check(err)
		h.sign(name, "a.corp.example")
		_, err = h.Signing.Sign(t.Context(), h.admin, SignRequest{Authority: name, Profile: "server", CSR: h.request("a.other.example")})
		if !errors.Is(err, certs.ErrPolicy) || !strings.Contains(fault.From(err).Hint, "dns:corp.example") {
			t.Errorf("%s: another domain: %v", name, err)
		}
		for _, to := range []pkitypes.Phase{pkitypes.Staged, pkitypes.Applied} {
			_, err := h.NamedRotation.Rotate(t.Context(), h.admin, pkitypes.RotationStep{Name: name, To: to})
			h.check(err)
			h.check(h.Maintain(t.Context()))
			n, err = h.Directory.Lookup(t.Context(), name)
			h.check(err)
			anchors, err := h.Directory.Anchors(t.Context(), n)
			h.check(err)
			has(name+" "+string(to), append(anchors, n.Certificate())...)
		}
		info, err := h.Describer.Describe(t.Context(), n)
		if h.check(err); !reflect.DeepEqual(info.Names, limits) {
			t.Errorf("%s is described with %v", name, info.Names)
		}
	}
}

// TestRequestedConstraints: an external authority asks the CA above it for its constraints, and a certificate without them is refused.
func TestRequestedConstraints(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	limits := certs.Constraints{Permitted: []string{"dns:corp.example"}}
	n, err := h.Lifecycle.Create(t.Context(), h.admin, CreateRequest{Name: "ext", Mode: pkitypes.ModeExternal, Names: limits})
	h.check(err)
	info, err := h.Describer.Describe(t.Context(), n)
	if h.check(err); !reflect.DeepEqual(info.Names, limits) {
		t.Errorf("it asks for %v", info.Names)
	}
	request, err := x509.ParseCertificateRequest(n.Request)
	h.check(err)
	above, err := certs.GenerateKey(rand.Reader)
	h.check(err)
	src := certs.Source{Now: h.now, Rand: rand.Reader}
	house, err := certs.NewServicesRoot(src, above, 7, 1000*time.Hour)
	h.check(err)
	signed := func(names certs.Constraints) []*x509.Certificate {
		own, err := certs.NewInternal(src, certs.Authority{Certificate: house, Signer: above}, request.PublicKey, certs.DN{{Name: "commonName", Value: "ext"}}, 500*time.Hour, names)
		h.check(err)
		return []*x509.Certificate{own, house}
	}
	_, err = h.Lifecycle.Accept(t.Context(), h.admin, "ext", signed(certs.Constraints{}))
	if !errors.Is(err, certs.ErrBadChain) || !strings.Contains(fault.From(err).Hint, "nameConstraints=critical,permitted;DNS:corp.example") {
		t.Errorf("a certificate without constraints: %v (%s)", err, fault.From(err).Hint)
	}
	n, err = h.Lifecycle.Accept(t.Context(), h.admin, "ext", signed(limits))
	h.check(err)
	if got, err := certs.ConstraintsOf(n.trustAnchor()); err != nil || !reflect.DeepEqual(got, limits) {
		t.Errorf("its anchor has %v (%v)", got, err)
	}
}

// TestForeignConstraintsReplaced: an imported authority may have constraints that cannot be asked for here. The next one has the same.
func TestForeignConstraintsReplaced(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	own := &x509.Certificate{
		Subject: pkix.Name{CommonName: "corp"}, NotBefore: h.now.Add(-time.Hour), NotAfter: h.now.Add(yearOff),
		IsCA: true, BasicConstraintsValid: true, PermittedDNSDomains: []string{".corp.example"},
	}
	ca := testca.Sign(t, own, nil, nil)
	h.moveIn("corp", &pkitypes.Portable{Chain: string(ca.CertPEM()), Key: string(ca.KeyPEM()), Policy: certs.DefaultPolicy()}, nil)
	h.replace("corp", pkitypes.Staged, pkitypes.Applied)
	n, err := h.Directory.Lookup(t.Context(), "corp")
	if h.check(err); !reflect.DeepEqual(n.Certificate().PermittedDNSDomains, own.PermittedDNSDomains) {
		t.Errorf("the next one permits %q", n.Certificate().PermittedDNSDomains)
	}
}
