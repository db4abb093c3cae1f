package certs

import (
	"crypto"
	"crypto/mldsa"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"net"
	"testing"
)

// TestRequestSaysWhy: requests that crypto/x509 has no good word for. Both are made with openssl req.
func TestRequestSaysWhy(t *testing.T) {
	t.Parallel()
	const writtenOut = `-----BEGIN CERTIFICATE REQUEST-----
MIIBvDCCAWICAQAwDDEKMAgGA1UEAwwBeDCCAUswggEDBgcqhkjOPQIBMIH3AgEB
MCwGByqGSM49AQECIQD/////AAAAAQAAAAAAAAAAAAAAAP///////////////zBb
BCD/////AAAAAQAAAAAAAAAAAAAAAP///////////////AQgWsY12Ko6k+ez671V
dpiGvGUdBrDMU7D2O848PifSYEsDFQDEnTYIhucEk2pmeOETnSa3gZ9+kARBBGsX
0fLhLEJH+Lzm5WOkQPJ3A32BLeszoPShOUXYmMKWT+NC4v4af5uO5+tKfA+eFivO
M1drMV7Oy7ZAaDe/UfUCIQD/////AAAAAP//////////vOb6racXnoTzucrC/GMl
UQIBAQNCAATtMpj2MLj4g8wzMTsjHuJvUGh2vi7vf/KiT/VuRKfg4HliCmVojmyo
uxBOkCKumYDlpbALB3RqiMzG0K5lsffIoAAwCgYIKoZIzj0EAwIDSAAwRQIhAKH1
FZPOKe7yyKAetF2ICVflCA74dxUQsZUQX3nUXzwIAiBcWrKh3crIxpxPtcbFBdEY
TJ2OBU90mEyfmBKFHS7ElQ==
-----END CERTIFICATE REQUEST-----
`
	const umlaut = `-----BEGIN CERTIFICATE REQUEST-----
MIH0MIGcAgEAMAwxCjAIBgNVBAMMAXgwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNC
AAT6QTTjz3JS8HhIQmxmuPFa+8tpAMkxdIAzQanQZghHV+4AzZXXYQkiJeSyadCE
ZVIyYQU2V6vVpsNueFofJ9PmoC4wLAYJKoZIhvcNAQkOMR8wHTAbBgNVHREEFDAS
ghBtw7xuY2hlbi5leGFtcGxlMAoGCCqGSM49BAMCA0cAMEQCIByRrpQo4ocP39o+
VyY3E50VInTcoudGcpky/FyarLsdAiBgdCuKi2Yn7I9HM+n/SZfiWxxgmWCOgB9p
OHz9tmuZwg==
-----END CERTIFICATE REQUEST-----
`
	_, err := ParseRequest([]byte(writtenOut))
	refusal(t, "a curve that is not named", err, ErrWeakKey, "explicit curve parameters")
	_, err = ParseRequest([]byte(umlaut))
	refusal(t, "an umlaut in a host name", err, ErrRequest, "xn--")

	parseNew := func(key crypto.Signer, extensions ...pkix.Extension) error {
		der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{ExtraExtensions: extensions}, key)
		if err != nil {
			t.Fatal(err)
		}
		_, err = ParseRequest(der)
		return err
	}
	mapped := pkix.Extension{Id: extensionID(17), Value: append([]byte{0x30, 18, 0x87, 16}, net.ParseIP("::ffff:10.0.0.1")...)}
	refusal(t, "an IPv4-mapped address", parseNew(rsaKey(t, 2048), mapped), ErrRequest, "without ::ffff:")
	postQuantum, err := mldsa.GenerateKey(mldsa.MLDSA44())
	if err != nil {
		t.Fatal(err)
	}
	refusal(t, "an ML-DSA key", parseNew(postQuantum), ErrWeakKey, "neither RSA")

	var csr struct {
		TBS, Algorithm, Signature asn1.RawValue
	}
	if _, err := asn1.Unmarshal(sha1Request(t, rsaKey(t, 2048)), &csr); err != nil {
		t.Fatal(err)
	}
	pss, err := asn1.Marshal(struct{ Algorithm asn1.ObjectIdentifier }{asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, 10}})
	if err != nil {
		t.Fatal(err)
	}
	csr.Algorithm = asn1.RawValue{FullBytes: pss}
	der, err := asn1.Marshal(csr)
	if err != nil {
		t.Fatal(err)
	}
	_, err = ParseRequest(der)
	refusal(t, "RSA-PSS with other parameters than usual", err, ErrRequest, "rsa_pss_saltlen:digest")
}

// TestHostAdvice: what people give for a host name is refused with what makes one of it.
func TestHostAdvice(t *testing.T) {
	t.Parallel()
	p := Policy{SANs: []string{"dns:**"}}
	for host, hint := range map[string]string{"münchen.example": "xn--", "db.example.": "trailing dot", "db.example:8443": "port", "a..b": "not a valid host name"} {
		refusal(t, host, p.allow(altNames{dns: []string{host}}), ErrBadName, hint)
	}
	for host, hint := range map[string]string{"https://db.example": "scheme", "10.0.0.0/24": "network", "münchen.example": "xn--"} {
		_, err := parseHosts([]string{host})
		refusal(t, host, err, ErrBadName, hint)
	}
	if n, err := parseHosts([]string{"db.example", " 10.0.0.1"}); err != nil || len(n.dns) != 1 || len(n.ips) != 1 {
		t.Errorf("a blank behind the comma: %v, %v", n, err)
	}
}
