package certs

import (
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func limited(t *testing.T, limits Constraints) Authority {
	t.Helper()
	k := key(t)
	c, err := NewSelfSigned(source(), k, DN{{fieldCommon, "limited"}}, 1000*day, limits)
	if err != nil {
		t.Fatal(err)
	}
	return Authority{Certificate: c, Signer: k}
}

// TestConstraints: a policy refuses a name outside the constraints before anything is signed, and OpenSSL and crypto/x509 refuse it too, whoever
// signs it.
func TestConstraints(t *testing.T) {
	t.Parallel()
	limits := Constraints{
		Permitted: []string{"dns:corp.example", "ip:10.0.0.0/8", "ip:fd00::/8", "email:corp.example", "uri:corp.example"},
		Excluded:  []string{"dns:secret.corp.example", "ip:10.9.0.0/16"},
	}
	by := limited(t, limits)
	if got, err := ConstraintsOf(by.Certificate); err != nil || !reflect.DeepEqual(got, limits) {
		t.Errorf("the certificate has %v (%v)", got, err)
	}
	p := DefaultPolicy()
	p.SANs, p.Wildcards = []string{"dns:**", "ip:0.0.0.0/0", "ip:::/0", "email:*@corp.example", "email:*@x.corp.example", "uri:spiffe://corp.example/**", "uri:spiffe://other.example/**"}, true
	k, dir := key(t), t.TempDir()
	anchor := filepath.Join(dir, "ca")
	if err := os.WriteFile(anchor, EncodeCertificates(by.Certificate), 0o600); err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(by.Certificate)
	for name, says := range map[string]string{
		"corp.example": "", "a.b.corp.example": "", "*.b.corp.example": "", "10.1.2.3": "", "fd00::1": "", "ann@corp.example": "", "spiffe://corp.example/x": "",
		"other.example": "outside", "notcorp.example": "outside", "secret.corp.example": "excluded", "x.secret.corp.example": "excluded", "*.corp.example": "excluded",
		"192.168.0.1": "outside", "10.9.1.1": "excluded", "2001:db8::1": "outside", "ann@x.corp.example": "outside", "spiffe://other.example/x": "outside",
	} {
		leaf := leafOf(t, by, k.Public(), "/CN=a b", name)
		csr := ask(t, k, x509.CertificateRequest{DNSNames: leaf.DNSNames, IPAddresses: leaf.IPAddresses, EmailAddresses: leaf.EmailAddresses, URIs: leaf.URIs})
		_, err := p.Certify(source(), by, Order{Form: form(t, "client"), Request: csr, Subject: DN{{fieldCommon, "a b"}}})
		if says == "" && err != nil {
			t.Errorf("%s: %v", name, err)
		} else if says != "" {
			refusal(t, name, err, ErrPolicy, says)
		}
		file := filepath.Join(dir, "leaf")
		if err := os.WriteFile(file, EncodeCertificates(leaf), 0o600); err != nil {
			t.Fatal(err)
		}
		// For OpenSSL *.corp.example is not secret.corp.example, and Go permits mailboxes of hosts below.
		if _, err := leaf.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: now(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}); (err == nil) != (says == "") && name != "ann@x.corp.example" {
			t.Errorf("%s: crypto/x509 says %v", name, err)
		}
		if _, err := exec.LookPath("openssl"); err == nil && name != "*.corp.example" {
			said, err := exec.Command("openssl", "verify", "-attime", fmt.Sprint(now().Unix()), "-CAfile", anchor, file).CombinedOutput()
			if (err == nil) != (says == "") {
				t.Errorf("%s: OpenSSL says %s", name, said)
			}
		}
	}
}

// TestBadConstraints: what cannot be a constraint, or means something else than its writer thinks, is an error that says what to write.
func TestBadConstraints(t *testing.T) {
	t.Parallel()
	for text, says := range map[string]string{
		"corp.example": "expected dns:", "dns:": "expected dns:", "mail:corp.example": "email:", "dns:.corp.example": "use dns:corp.example", "dns:*.corp.example": "use dns:corp.example",
		"dns:a_b c": "not a valid host name", "dns:10.0.0.1": "not a valid host name", "ip:10.1.2.3/8": "the network is 10.0.0.0/8", "ip:10.0.0.0/255.0.255.0": "not a valid network mask", "ip:corp.example": "10.0.0.0/8", "ip:::ffff:10.0.0.1": "10.0.0.0/8",
		"email:*@corp.example": "use email:corp.example", "uri:spiffe://corp.example/x": "use uri:corp.example", "uri:corp.example/x": "not a valid host name",
		"dns:.": "not a valid host name", "uri:.": "not a valid host name", "email:ann@": "not a valid host name",
	} {
		err := Constraints{Excluded: []string{text}}.Check()
		refusal(t, text, err, ErrBadName, says)
	}
	for text, want := range map[string]string{"DNS:Corp.Example": "dns:corp.example", "IP:10.0.0.0/255.0.0.0": "ip:10.0.0.0/8", "ip:10.1.2.3": "ip:10.1.2.3/32", "email:Ann@Corp.example": "email:Ann@corp.example", "URI:.corp.example": "uri:.corp.example"} {
		got, err := ConstraintsOf(limited(t, Constraints{Permitted: []string{text}}).Certificate)
		if err != nil || !reflect.DeepEqual(got, Constraints{Permitted: []string{want}}) {
			t.Errorf("%s became %v (%v)", text, got, err)
		}
	}
	if got := (Constraints{Permitted: []string{"dns:a.example", "ip:10.0.0.0/8"}, Excluded: []string{"ip:::/0"}}).OpenSSL(); got != "excluded;IP:::/::,permitted;DNS:a.example,permitted;IP:10.0.0.0/255.0.0.0" {
		t.Errorf("for openssl: %s", got)
	}
	if err := AllowNames([]*x509.Certificate{limited(t, Constraints{Permitted: []string{"dns:a.example"}}).Certificate}, []string{"b.example"}); !errors.Is(err, ErrPolicy) || strings.Contains(err.Error(), "%!") {
		t.Errorf("another host: %v", err)
	}
}

// FuzzConstraint: what is taken for a constraint comes back from a certificate as something that is taken and means the same.
func FuzzConstraint(f *testing.F) {
	for _, s := range []string{"dns:corp.example", "ip:10.0.0.0/8", "ip:fd00::/255.0.0.0", "IP:10.0.0.0/255.0.0.0", "email:ann@corp.example", "email:.corp.example", "uri:corp.example", "uri:spiffe://x"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		extensions, err := Constraints{Permitted: []string{text}}.extensions()
		if _, alone := encodeConstraint(text); (alone == nil) != (err == nil) {
			t.Fatalf("%q: %v, but in a list %v", text, alone, err)
		}
		if err != nil {
			fuzztest.Hinted(t, err)
			return
		}
		got, err := constraintsIn(extensions)
		if err != nil || len(got.Permitted) != 1 {
			t.Fatalf("%q comes back as %+v (%v)", text, got, err)
		}
		again, err := got.extensions()
		if err != nil || !reflect.DeepEqual(again, extensions) {
			t.Errorf("%q comes back as %+v, which is another one (%v)", text, got, err)
		}
	})
}
