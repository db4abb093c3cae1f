package lifecycle

import (
	"bytes"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"golang.org/x/crypto/acme"

	"holdfast.dev/holdfast/internal/security/certs"
)

// This file uses credentials as their holders do. It starts no process, because every check uses
// every revoked credential.

type object = map[string]any

// certain ends the seed if a step fails that does not depend on the cluster.
func certain[T any](value T, err error) T {
	if err != nil {
		failf("%v", err)
	}
	return value
}

func newKey() *ecdsa.PrivateKey { return certain(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

// publicTransport gives a holder a loopback address of its own, because members limit the requests
// of an address.
func publicTransport(number int) *http.Transport {
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(1+number%250))}}
	return &http.Transport{TLSClientConfig: anyServer(), DialContext: dialer.DialContext}
}

// ask sends a request to the public port: a GET if body is nil, and otherwise a POST.
func (c *credential) ask(h *host, path string, body object) ([]byte, error) {
	client, url := &http.Client{Transport: c.public, Timeout: requestLimit}, "https://"+h.public+path
	if body == nil {
		return readAnswer(client.Get(url))
	}
	return readAnswer(client.Post(url, "application/json", bytes.NewReader(certain(json.Marshal(body)))))
}

// secret returns a field of what the admin's command has printed.
func (c *credential) secret(field string) string {
	var printed object
	err := json.Unmarshal([]byte(c.printed), &printed)
	value, ok := printed[field].(string)
	if !ok {
		failf("%s has no %s (%v): %s", c, field, err, c.printed)
	}
	return value
}

// csr returns a CSR in DER. Each signature differs, so no request counts as a repetition.
func (c *credential) csr() []byte {
	return certain(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: c.name}}, c.key))
}

func (c *credential) csrText() string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: c.csr()}))
}

func (c *credential) newest() *tls.Certificate { return &c.line[len(c.line)-1] }

// keep adds the certificate in an answer to the credential's line.
func (c *credential) keep(body []byte, err error) error {
	if err != nil {
		return err
	}
	var answer struct {
		Certificate string
		Result      struct{ Certificate string } // of cfssl
	}
	if err := json.Unmarshal(body, &answer); err != nil {
		return err
	}
	key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: certain(x509.MarshalPKCS8PrivateKey(c.key))})
	c.line = append(c.line, certain(tls.X509KeyPair([]byte(answer.Certificate+answer.Result.Certificate), key)))
	return nil
}

// obtained keeps the first certificate that a grant has obtained. Its renewal ends with the grant.
func (c *credential) obtained(body []byte, err error) error {
	if len(c.line) > 0 {
		return err
	}
	return c.keep(body, err)
}

// renew renews a certificate with its key, as `holdfast cert renew` does.
func (c *credential) renew(h *host, cert *tls.Certificate) error {
	var fresh struct{ Nonce []byte }
	body, err := c.ask(h, "/v1/renew", nil)
	if err != nil || json.Unmarshal(body, &fresh) != nil {
		return fmt.Errorf("%s sends no nonce: %v", h, err)
	}
	csr := c.csr()
	proof := certain(certs.SignRenewal(rand.Reader, cert.PrivateKey.(crypto.Signer), cert.Leaf, csr, fresh.Nonce))
	return c.keep(c.ask(h, "/v1/renew", object{"certificate": cert.Leaf.Raw, "csr": csr, "nonce": fresh.Nonce, "proof": proof}))
}

// checkCRL decides on a certificate as a relying party does that trusts the current key of the CA.
func checkCRL(_ *world, c *credential, h *host) error {
	der, err := c.ask(h, "/v1/crl/web.crl?present", nil)
	if err != nil {
		return fmt.Errorf("%s sends no CRL: %v", h, err)
	}
	crl, cert := certain(x509.ParseRevocationList(der)), c.newest().Leaf
	switch {
	case !bytes.Equal(crl.AuthorityKeyId, cert.AuthorityKeyId):
		return fmt.Errorf("%w: the CA has another key", errRefused)
	case slices.ContainsFunc(crl.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool { return e.SerialNumber.Cmp(cert.SerialNumber) == 0 }):
		return fmt.Errorf("%w: it is on the CRL", errRefused)
	case c.revoked: // a member may need a moment for the next CRL
		return fmt.Errorf("it was revoked in step %d, but is not on the CRL", c.changed)
	}
	return nil
}

// useJoinToken asks to join with the peer URL of a member. The cluster accepts the token before it
// notices the conflict, so the membership stays, and the same key can use the token again.
func useJoinToken(_ *world, c *credential, h *host) error {
	body, err := c.ask(h, "/v1/join", object{
		"token": strings.TrimSpace(c.printed), "name": c.name, "peerURLs": []string{"https://" + h.peer}, "peerCSR": c.csr(), "serveCSR": c.csr(),
	})
	if bytes.Contains(body, []byte("Peer URLs already exists")) {
		return nil
	}
	return err
}

func useRequestToken(_ *world, c *credential, h *host) error {
	return c.obtained(c.ask(h, "/v1/sign", object{"token": c.secret("token"), "profile": "client", "csr": c.csrText()}))
}

func useClientGrant(_ *world, c *credential, h *host) error {
	body := certain(json.Marshal(object{"profile": "client", "csr": c.csrText()}))
	r := &request{method: http.MethodPost, path: "/holdfast/v1/ca/authorities/web/sign", body: string(body)}
	conn, err := r.connect(h, c.client)
	if err != nil {
		return err
	}
	defer conn.Close()
	return c.obtained(r.send(conn))
}

func useCFSSLKey(_ *world, c *credential, h *host) error {
	request := certain(json.Marshal(object{"certificate_request": c.csrText()}))
	mac := hmac.New(sha256.New, certain(hex.DecodeString(c.secret("authKey"))))
	mac.Write(request)
	return c.obtained(c.ask(h, "/api/v1/cfssl/authsign", object{"token": mac.Sum(nil), "request": request}))
}

// oidcIssuer is an OpenID Connect (OIDC) issuer on loopback. The file issuer.pem has its CA.
type oidcIssuer struct {
	server *httptest.Server
	signer jose.Signer
}

// oidcIssuer returns the world's issuer, and starts it at the first call.
func (w *world) oidcIssuer() *oidcIssuer {
	if w.issuer != nil {
		return w.issuer
	}
	key := jose.JSONWebKey{Key: newKey(), KeyID: "1", Algorithm: string(jose.ES256), Use: "sig"}
	signer := certain(jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, nil))
	w.issuer = &oidcIssuer{signer: signer, server: httptest.NewTLSServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		var answer any = object{"issuer": "https://" + r.Host, "jwks_uri": "https://" + r.Host + "/keys", "id_token_signing_alg_values_supported": []string{key.Algorithm}}
		if r.URL.Path == "/keys" {
			answer = jose.JSONWebKeySet{Keys: []jose.JSONWebKey{key.Public()}}
		}
		out.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(out).Encode(answer) // the member may have crashed
	}))}
	root := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: w.issuer.server.Certificate().Raw})
	if err := os.WriteFile(filepath.Join(w.dir, "issuer.pem"), root, 0o600); err != nil {
		failf("%v", err)
	}
	return w.issuer
}

func useOIDCGrant(w *world, c *credential, h *host) error {
	issuer, now := w.oidcIssuer(), time.Now()
	token := certain(jwt.Signed(issuer.signer).Claims(jwt.Claims{
		Issuer: issuer.server.URL, Subject: c.name, Audience: jwt.Audience{"holdfast"},
		IssuedAt: jwt.NewNumericDate(now), Expiry: jwt.NewNumericDate(now.Add(10 * time.Minute)),
	}).Serialize())
	_, err := c.ask(h, "/v1/sign", object{"oidcToken": token, "authority": "web", "profile": "client", "csr": c.csrText()})
	return err
}

func (c *credential) acmeClient(h *host, key crypto.Signer) *acme.Client {
	return &acme.Client{
		Key: key, DirectoryURL: "https://" + h.public + "/acme/web/directory", HTTPClient: &http.Client{Transport: c.public, Timeout: requestLimit},
		RetryBackoff: func(int, *http.Request, *http.Response) time.Duration { return 0 }, // attempt retries
	}
}

// acmeOutcome marks the errors that refuse an account or its key. A restored cluster can be from
// before the account, or from before ACME was turned on.
func acmeOutcome(err error) error {
	problem, ok := errors.AsType[*acme.Error](err)
	if ok && (problem.StatusCode == http.StatusNotFound || strings.HasSuffix(problem.ProblemType, ":unauthorized") || strings.HasSuffix(problem.ProblemType, ":accountDoesNotExist")) {
		return fmt.Errorf("%w: %w", errRefused, err)
	}
	return err
}

// register creates an ACME account with the external account key that the admin has printed.
func (c *credential) register(h *host, key crypto.Signer) error {
	binding := &acme.ExternalAccountBinding{KID: c.secret("id"), Key: certain(base64.RawURLEncoding.DecodeString(c.secret("key")))}
	_, err := c.acmeClient(h, key).Register(context.Background(), &acme.Account{ExternalAccountBinding: binding}, acme.AcceptTOS)
	return acmeOutcome(err)
}

func useACMEKey(_ *world, c *credential, h *host) error { return c.register(h, newKey()) }

// useACMEAccount begins an order. It answers no challenge, so the member connects to no host.
func useACMEAccount(_ *world, c *credential, h *host) error {
	client := c.acmeClient(h, c.key)
	client.KID = acme.KeyID("https://" + h.public + "/acme/web/account/" + path.Base(c.id))
	_, err := client.AuthorizeOrder(context.Background(), acme.DomainIDs(c.name+".test"))
	return acmeOutcome(err)
}
