package caimport

import (
	"crypto/rand"
	"crypto/x509"
	"fmt"
	"maps"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"software.sslmate.com/src/go-pkcs12"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

const (
	testConfig = `top = "/srv/our ca"  # where it was
[ ca ]
default_ca = own
[ own ]
dir = ${top}/issuing
database = $dir/db/\
index.txt
certificate = $(own::dir)/own.pem
private_key = $dir/own.pem
crlnumber = $dir/db/crlnumber
default_days = $ENV::DAYS
default_crl_days = 1
default_crl_hours = 12
policy = rules
x509_extensions = leaf
[ leaf ]
subjectAltName = $ENV::NOT_SET
crlDistributionPoints = URI:http://pki.example/a.crl
authorityInfoAccess = @access
[ access ]
OCSP;URI.0 = http://ocsp.example
[ rules ]
.include more/rules
`
	testIndex = "V\t491231235959Z\t\t00\tunknown\t/CN=J\\xC3\\xB6rg\n" +
		"R\t20510101000000Z\t990101000000Z,keyTime,19981201000000Z\t0A\tunknown\t/O=a\\/b/CN=b\n" +
		"R\t300101000000Z\t250101000000Z,holdInstruction,holdInstructionReject\t0B\tunknown\t\n"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func testSource() certs.Source { return certs.Source{Now: time.Unix(1.8e9, 0), Rand: rand.Reader} }

func newAuthority() certs.Authority {
	key := must(certs.GenerateKeyOf(testSource(), "p256"))
	return certs.Authority{Signer: key, Certificate: must(certs.NewSelfSigned(testSource(), key, certs.DN{{Name: "commonName", Value: "own"}}, time.Hour, certs.Constraints{}))}
}

func listOf(a certs.Authority, number int64) []byte {
	src := testSource()
	list := &x509.RevocationList{
		Number: big.NewInt(number), ThisUpdate: src.Now, NextUpdate: src.Now.Add(time.Hour),
		RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: big.NewInt(255), RevocationTime: src.Now, ReasonCode: 4}},
	}
	return must(x509.CreateRevocationList(src.Rand, list, a.Certificate, a.Signer))
}

// directory writes an authority, with some files changed; an empty one is left out.
func directory(t *testing.T, changed map[string]string) Options {
	a, dir := newAuthority(), t.TempDir()
	files := map[string]string{
		"openssl.cnf": testConfig, "more/rules": "O = match\ncommonName = supplied\ndomainComponent = match", "db/index.txt": testIndex, "db/crlnumber": "1000\n",
		"own.pem": string(certs.EncodeCertificates(a.Certificate)) + string(must(certs.EncodeKey(a.Signer))), "last.crl": string(listOf(a, 7)),
	}
	maps.Copy(files, changed)
	for name, text := range files {
		if name = filepath.Join(dir, name); text != "" {
			must(0, os.MkdirAll(filepath.Dir(name), 0o700))
			must(0, os.WriteFile(name, []byte(text), 0o600))
		}
	}
	return Options{
		From: dir, Lists: []string{filepath.Join(dir, "last.crl")}, Now: testSource().Now, Progress: func() {},
		Env: func(name string) (string, bool) { return "1000", name == "DAYS" },
	}
}

// TestDirectory: a directory that was copied from another host is read as openssl read it there, also after an editor of Windows.
func TestDirectory(t *testing.T) {
	t.Parallel()
	windows := func(text string) string { return "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n") + "\r\n" }
	for _, changed := range []map[string]string{nil, {"openssl.cnf": windows(testConfig), "db/index.txt": windows(testIndex), "db/crlnumber": windows("1000")}} {
		o := directory(t, changed)
		s := must(Open(t.Context(), o))
		p := s.Authority
		got := fmt.Sprintln(p.Policy.Subject, p.Policy.Life, p.CRLLife, p.ListNumber, p.CRLURLs, p.OCSPURLs, s.Records, authority.CheckPortable(&p, "a", o.Now))
		must(0, s.Each(func(r pkitypes.PortableRecord) error {
			got += fmt.Sprintln(r.Serial, r.CommonName, r.NotAfter.Year(), r.RevokedAt.Year(), r.Reason)
			return nil
		}))
		want := "map[commonName:supplied organizationName:match] 1000d 36h 4095 [http://pki.example/a.crl] [http://ocsp.example] 4 <nil>\n" +
			"0 Jörg 2049 1 0\na b 2051 1999 1\nb  2030 2025 0\nff  1 2027 4\n"
		if got != want {
			t.Errorf("got\n%swant\n%s", got, want)
		}
		for _, note := range []string{"domainComponent", "on hold: 1", "without a file: 3", "compromise: 1"} {
			if !strings.Contains(fmt.Sprint(s.Notes), note) {
				t.Errorf("no note of %q: %q", note, s.Notes)
			}
		}
		must(0, os.WriteFile(filepath.Join(o.From, "db/index.txt"), []byte(strings.Replace(testIndex, "0A", "0C", 1)), 0o600))
		if s.Each(func(pkitypes.PortableRecord) error { return nil }) == nil {
			t.Error("an index that has changed is taken")
		}
	}
}

// TestRefused: what could hide a revocation, or change the policy, is an error that names its place.
func TestRefused(t *testing.T) {
	t.Parallel()
	other := newAuthority()
	for _, c := range []struct{ file, text, want string }{
		{"db/index.txt", "", "index.txt"},
		{"db/index.txt", strings.ReplaceAll(testIndex, "\t", "  "), "line 1: found 1 fields"},
		{"db/index.txt", strings.ReplaceAll(testIndex, "\n", "\r"), "line 1: found 16 fields"},
		{"db/index.txt", testIndex + "R\t3001", "line 4"},
		{"db/index.txt", strings.Replace(testIndex, "R\t", "V\t", 1), "line 2: the status is V"},
		{"db/index.txt", strings.Replace(testIndex, "V\t", "R\t", 1), "line 1: invalid revocation time"},
		{"db/index.txt", strings.Replace(testIndex, "keyTime", "whim", 1), "whim"},
		{"db/index.txt", strings.Repeat("x", 2*maxLine), "line exceeds"},
		{"db/crlnumber", strings.Repeat("f", 32), "--crl-number"},
		{"last.crl", string(listOf(other, 1)), "contains no CRL signed by"},
		{"newcerts/0A.pem", string(certs.EncodeCertificates(other.Certificate)), "has signed none"},
		{"own.pem", string(certs.EncodeCertificates(newAuthority().Certificate)) + string(must(certs.EncodeKey(other.Signer))), "is not the key"},
		{"more/rules", "O = mtach", "mtach"},
		{"more/rules", "O = $ENV::RULE", `line 1: the variable "ENV::RULE"`},
		{"more/rules", ".include more/rules", "include cycle"},
		{"more/rules", "a = xx\n" + strings.Repeat("a = $a$a\n", 60), "more than"},
		{"second.cnf", testConfig, "--config"},
	} {
		if _, err := Open(t.Context(), directory(t, map[string]string{c.file: c.text})); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.file, err, c.want)
		}
	}
}

// TestRenewedAuthority: of two certificates for the key the valid one is taken, and a password that openssl has read with its CR opens the key.
func TestRenewedAuthority(t *testing.T) {
	t.Parallel()
	a, earlier := newAuthority(), testSource()
	earlier.Now = earlier.Now.AddDate(-1, 0, 0)
	ended := must(certs.NewSelfSigned(earlier, a.Signer, must(certs.SubjectOf(a.Certificate)), time.Hour, certs.Constraints{}))
	file := must(pkcs12.Modern2023.Encode(a.Signer, a.Certificate, []*x509.Certificate{ended}, "word\r"))
	o, asked := directory(t, map[string]string{"own.pem": string(file), "last.crl": string(listOf(a, 1))}), 0
	o.Password = func(string) (string, error) { asked++; return "word", nil }
	if s, err := Open(t.Context(), o); err != nil || !s.Certificate.Equal(a.Certificate) || asked != 1 {
		t.Errorf("%v, asked %d times", err, asked)
	}
}

// FuzzConfig: a configuration is refused, or gives a policy that is valid.
func FuzzConfig(f *testing.F) {
	f.Add(testConfig + "CN = supplied\n.pragma dollarid:on\na = '$b' $c\\t")
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		c := newConfig(func(string) (string, bool) { return "1", true })
		c.include = func(string) error { return nil }
		s := &Source{Authority: pkitypes.Portable{Policy: certs.DefaultPolicy()}}
		if c.parse("f", text) == nil && s.importSettings(&section{c: c, name: "own"}) == nil {
			must(0, s.Authority.Policy.Check())
		}
	})
}

// FuzzIndex: an index that is taken has lost no revocation.
func FuzzIndex(f *testing.F) {
	f.Add(testIndex)
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Bounded(t, len(text), func() {
			missing := strings.Count("\n"+text, "\nR\t")
			err := scanIndex("f", strings.NewReader(text), func(e entry) error {
				if !e.RevokedAt.IsZero() {
					missing--
				}
				return nil
			})
			if err == nil && missing > 0 {
				t.Errorf("%d revocations are lost", missing)
			}
		})
	})
}

// FuzzFiles: keys, lists and the lines of a copy are read or refused, and a list of another key never counts.
func FuzzFiles(f *testing.F) {
	a, other := newAuthority(), newAuthority()
	f.Add(must(certs.EncodeKey(a.Signer)))
	f.Add(must(x509.MarshalPKCS8PrivateKey(a.Signer)))
	f.Add([]byte("\x30\x03\x02\x01\x03"))
	f.Add([]byte("-----BEGIN EC PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: DES-CBC,0011223344556677\n\nAAAAAAAAAAA=\n-----END EC PRIVATE KEY-----\n"))
	f.Add(listOf(a, 1))
	f.Add([]byte(`{"chain":""}` + "\n" + `{"serial":"1"}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		if key, _, err := parseKey(data, func() (string, error) { return "x", nil }); err == nil && key == nil {
			t.Error("neither a key nor an error")
		}
		if l, _ := parseCRL(data, other.Certificate); l != nil {
			t.Error("a list of another key is taken")
		}
		records := 0
		err := decodeExport(strings.NewReader(string(data)), new(pkitypes.Portable), func(pkitypes.PortableRecord) error { records++; return nil })
		if err == nil && records != strings.Count(strings.TrimSuffix(string(data), "\n"), "\n") {
			t.Errorf("lines of a copy are lost: %d records", records)
		}
	})
}
