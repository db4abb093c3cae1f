//go:build openapi

// Package openapi tests the documents about the HTTP API with public tools. It compiles only together
// with the client that `make verify ONLY=openapi` generates from docs/reference/openapi.yaml.
package openapi

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	_ "github.com/oapi-codegen/runtime" // keeps the generated client's dependency in go.mod

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestDocumentIsValid(t *testing.T) {
	document, err := openapi3.NewLoader().LoadFromFile("../../../docs/reference/openapi.yaml")
	testkit.Check(t, err)
	testkit.Check(t, document.Validate(t.Context()))
}

func TestGeneratedClientIssuesAndRevokesCertificate(t *testing.T) {
	c, ctx := clustertest.Start(t, clustertest.Server, 1), t.Context()
	conf, err := c.Admin.TLS()
	testkit.Check(t, err)
	client, err := NewClientWithResponses(c.Admin.URL(clustertest.Client), WithHTTPClient(&http.Client{Transport: &http.Transport{TLSClientConfig: conf}}))
	testkit.Check(t, err)

	created, err := client.CreateCAWithResponse(ctx, AdminCreateBody{Name: new("web"), Mode: new("self-signed")})
	wantStatus(t, http.StatusOK, created, err)
	ca := parseCertificate(t, *created.JSON200.Ca)

	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: "db"}}, testca.NewKey(t))
	testkit.Check(t, err)
	signed, err := client.SignWithResponse(ctx, "web", AdminSignBody{
		Profile: new("server"), Hosts: &[]string{"db.example.com"}, Life: new("12h"),
		Csr: new(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr}))),
	})
	wantStatus(t, http.StatusOK, signed, err)
	cert := parseCertificate(t, signed.JSON200.Certificate)
	testkit.Check(t, cert.CheckSignatureFrom(ca))
	testkit.Check(t, cert.VerifyHostname("db.example.com"))

	revoked, err := client.RevokeWithResponse(ctx, "web", AdminRevokeBody{Serial: &signed.JSON200.Serial, Reason: new("keyCompromise")})
	wantStatus(t, http.StatusOK, revoked, err)
	fetched, err := client.FreshCRLWithResponse(ctx, "web", nil)
	wantStatus(t, http.StatusOK, fetched, err)
	crl, err := x509.ParseRevocationList(fetched.Body)
	testkit.Check(t, err)
	testkit.Check(t, crl.CheckSignatureFrom(ca))
	if list := crl.RevokedCertificateEntries; len(list) != 1 || list[0].SerialNumber.Cmp(cert.SerialNumber) != 0 {
		t.Errorf("the CRL contains %v, want the serial number %v", list, cert.SerialNumber)
	}
	fetched, err = client.FreshCRLWithResponse(ctx, "web", &FreshCRLParams{IfNoneMatch: new(fetched.HTTPResponse.Header.Get("ETag"))})
	wantStatus(t, http.StatusNotModified, fetched, err)

	missing, err := client.ShowCAWithResponse(ctx, "missing")
	wantStatus(t, http.StatusNotFound, missing, err)
	if missing.JSONDefault == nil || missing.JSONDefault.Kind != 2 {
		t.Errorf("got the error %s, want the kind 2", missing.Body)
	}
}

func TestCurlExampleIssuesAndRevokesCertificate(t *testing.T) {
	c := clustertest.Start(t, clustertest.Server, 1)
	page, err := os.ReadFile("../../../docs/reference/http-api.md")
	testkit.Check(t, err)
	script := `holdfast() { "$0" "$@"; }` + "\n"
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		script += block[1]
	}
	script = strings.NewReplacer("localhost:2379", c.Admin.Address(clustertest.Client), "localhost:2378", c.Admin.Address(clustertest.Public)).Replace(script)
	shell := exec.Command("bash", "-euo", "pipefail", "-c", script, clustertest.Binary(t))
	shell.Dir, shell.Env = c.Dir, c.Admin.Command().Env
	out, err := testkit.Output(shell)
	testkit.Check(t, err)
	if !strings.Contains(out, "Superseded") {
		t.Errorf("the CRL does not contain the revocation:\n%s", out)
	}
}

func wantStatus(t *testing.T, want int, response interface{ StatusCode() int }, err error) {
	t.Helper()
	testkit.Check(t, err)
	if got := response.StatusCode(); got != want {
		t.Fatalf("got status %d, want %d", got, want)
	}
}

func parseCertificate(t *testing.T, text string) *x509.Certificate {
	t.Helper()
	block, _ := pem.Decode([]byte(text))
	if block == nil {
		t.Fatalf("got %q, want PEM", text)
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	testkit.Check(t, err)
	return cert
}
