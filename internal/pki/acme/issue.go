package acme

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// issuedRecord records which account ordered a certificate.
type issuedRecord struct {
	Account  string `json:"account"`
	Replaced bool   `json:"replaced,omitempty"` // another order has replaced the certificate
}

func issuedKey(cert *x509.Certificate, n *authority.CA) string {
	return caspace.ACMEIssuedRows + timeKey(cert.NotAfter) + "/" + certs.KeyDigest(n.Certificate()) + "/" + cert.SerialNumber.Text(16)
}

func badCSR(detail string) error { return refusal(http.StatusBadRequest, "badCSR", detail) }

// finalize issues the certificate for an order whose authorizations are all valid.
func (s *Server) finalize(c *call, o *order) error {
	switch status := o.status(); {
	case status == statusValid:
		return s.answerOrder(c, http.StatusOK, o) // the client missed the first response
	case status != statusReady:
		return refusal(http.StatusForbidden, "orderNotReady", "the order is "+status+": all of its authorizations must be valid first")
	case !o.NotAfter.IsZero() && !o.NotAfter.After(s.o.Now()):
		return malformed("the order's notAfter is in the past; create a new order")
	}
	var req struct {
		CSR string `json:"csr"`
	}
	if err := c.decode(&req); err != nil {
		return err
	}
	der, err := encoding.DecodeString(req.CSR)
	if err != nil || bytes.HasPrefix(der, []byte("-----")) {
		return badCSR("csr must be base64url-encoded DER")
	}
	csr, err := certs.ParseRequest(der)
	if err != nil {
		return problemOf(err, "badCSR")
	}
	names := o.names()
	if err := checkNames(csr, names); err != nil {
		return err
	}
	if k, ok := csr.PublicKey.(interface{ Equal(crypto.PublicKey) bool }); ok && k.Equal(c.key.public) {
		return badCSR("the certificate key must differ from the account key")
	}
	n, err := s.o.Authority.Directory.Lookup(c.ctx, c.name)
	if err != nil {
		return err
	}
	if n.Certificate() == nil {
		return pkitypes.ErrAwaitingCertificate
	}
	dn, err := n.Policy.ProvenSubject(n.Certificate(), names)
	if err != nil {
		return problemOf(err, "badCSR")
	}
	profile := cmp.Or(o.Profile, "server")
	if !slices.Contains(c.settings.Offered(), profile) {
		return refusal(http.StatusBadRequest, "invalidProfile", "the order's profile is no longer offered")
	}
	out, err := s.o.Authority.Signing.Enrol(c.ctx, s.o.Account(c.account.id), authority.SignRequest{
		Authority: c.name, Profile: profile, CSR: der, Subject: dn, Hosts: names, Life: o.lifetime(s.o.Now()),
	})
	if err != nil {
		return problemOf(err, "badCSR")
	}
	chain := out.Chain
	if len(chain) == 1 { // certbot and curl need the issuer in the chain, even if it is a root
		chain = append(slices.Clone(chain), out.Named.Certificate())
	}
	o.Chain = string(certs.EncodeCertificates(chain...))
	made := row{key: issuedKey(chain[0], out.Named)}
	changes := []change{{o.row, o}}
	if existing, err := s.read(c.ctx, made.key, new(issuedRecord)); err != nil {
		return err
	} else if existing.revision == 0 { // a repeated request gets the same certificate
		changes = append(changes, change{made, issuedRecord{Account: c.account.id}})
	}
	if o.Replaces != "" {
		was := new(issuedRecord)
		r, err := s.read(c.ctx, o.Replaces, was)
		if err != nil {
			return err
		}
		if was.Replaced = true; r.revision != 0 && r.key != made.key {
			changes = append(changes, change{r, was})
		}
	}
	if err := s.write(c.ctx, changes...); errors.Is(err, errConcurrentUpdate) { // the client sent the request twice
		if o, err = s.findOrder(c, o.id); err != nil || o.Chain == "" {
			return errors.Join(err, errConcurrentUpdate)
		}
	} else if err != nil {
		return err
	}
	return s.answerOrder(c, http.StatusOK, o)
}

// checkNames checks that the CSR contains exactly the names of the order.
func checkNames(csr *x509.CertificateRequest, want []string) error {
	var has []string
	for _, h := range csr.DNSNames {
		has = append(has, strings.ToLower(h))
	}
	for _, ip := range csr.IPAddresses {
		has = append(has, ip.String())
	}
	if len(csr.EmailAddresses)+len(csr.URIs) > 0 {
		return badCSR("the CSR must not contain email or URI names")
	}
	if cn := strings.ToLower(csr.Subject.CommonName); cn != "" && !slices.Contains(has, cn) {
		has = append(has, cn)
	}
	slices.Sort(has)
	want = slices.Sorted(slices.Values(want))
	if has = slices.Compact(has); !slices.Equal(has, want) {
		return badCSR(fmt.Sprintf("the CSR is for %q, but the order is for %q", has, want))
	}
	return nil
}

func (s *Server) serveCertificate(c *call, id string) error {
	o, err := s.findOrder(c, id)
	if err != nil {
		return err
	}
	if o.Chain == "" || !c.isPostAsGet() {
		return refusal(http.StatusNotFound, "malformed", "the order has no certificate yet")
	}
	c.w.Header().Set("Content-Type", "application/pem-certificate-chain")
	_, err = c.w.Write([]byte(o.Chain))
	return err
}

// revoke revokes a certificate. The request must be signed by the account that ordered the
// certificate or by the certificate's key.
func (s *Server) revoke(c *call, _ string) error {
	var req struct {
		Certificate string `json:"certificate"`
		Reason      int    `json:"reason"`
	}
	if err := c.decode(&req); err != nil {
		return err
	}
	der, err := encoding.DecodeString(req.Certificate)
	if err != nil {
		return malformed("the certificate must be base64url-encoded DER")
	}
	cert, err := pemfile.ParseCertificate(der)
	if err != nil {
		return malformed("invalid certificate: " + err.Error())
	}
	reason, ok := certs.Reasons()[req.Reason]
	if !ok {
		return refusal(http.StatusBadRequest, "badRevocationReason", "unsupported revocation reason; only reasons for permanent revocation are accepted")
	}
	n, err := s.issuerOf(c, cert.AuthorityKeyId)
	if err != nil {
		return err
	}
	issued, err := s.o.Authority.Responder.IssuedCertificate(c.ctx, n, cert.SerialNumber)
	if err != nil {
		return err
	}
	if issued == nil || !issued.Equal(cert) {
		return refusal(http.StatusNotFound, "malformed", "the certificate was not issued by this CA")
	}
	if c.account != nil {
		by := new(issuedRecord)
		if _, err := s.read(c.ctx, issuedKey(cert, n), by); err != nil {
			return err
		}
		if by.Account != c.account.id {
			return refusal(http.StatusForbidden, "unauthorized", "the certificate was ordered by another account; sign the request with that account or with the certificate's key")
		}
	} else if k, ok := cert.PublicKey.(interface{ Equal(crypto.PublicKey) bool }); !ok || !k.Equal(c.key.public) {
		return refusal(http.StatusForbidden, "unauthorized", "the request is not signed with the certificate's key")
	}
	who := s.o.Account("by the key of the certificate")
	if c.account != nil {
		who = s.o.Account(c.account.id)
	}
	done, err := s.o.Authority.Revoker.Revoke(c.ctx, who, authority.RevokeRequest{Authority: n.Name, Certificate: cert, Reason: reason})
	if err != nil {
		return err
	}
	if len(done) > 0 && done[0].Already {
		return refusal(http.StatusBadRequest, "alreadyRevoked", "the certificate was revoked at "+done[0].At.UTC().Format(time.RFC3339))
	}
	c.w.WriteHeader(http.StatusOK)
	return nil
}

// issuerOf returns the generation of the CA that has the given key identifier.
func (s *Server) issuerOf(c *call, id []byte) (*authority.CA, error) {
	all, err := s.o.Authority.Directory.AllApplied(c.ctx)
	if err != nil {
		return nil, err
	}
	for _, n := range all {
		name, _, _ := strings.Cut(n.Name, ".") // previous generations are named NAME.0 and so on
		if name == c.name && n.Certificate() != nil && len(id) > 0 && bytes.Equal(n.Certificate().SubjectKeyId, id) {
			return n, nil
		}
	}
	return nil, refusal(http.StatusNotFound, "malformed", "the certificate was issued by a different CA")
}

// certificateByID looks up a certificate by its RFC 9773 identifier, which consists of the issuer's
// key identifier and the serial number.
func (s *Server) certificateByID(c *call, id string) (*authority.CA, *x509.Certificate, error) {
	issuer, serial, ok := strings.Cut(id, ".")
	keyID, err := encoding.DecodeString(issuer)
	number, err2 := encoding.DecodeString(serial)
	if !ok || err != nil || err2 != nil || len(keyID) == 0 || len(number) == 0 || len(number) > 21 {
		return nil, nil, malformed("a certificate identifier must be the issuer's key identifier and the serial number, each base64url-encoded, separated by a dot")
	}
	n, err := s.issuerOf(c, keyID)
	if err != nil {
		return nil, nil, err
	}
	cert, err := s.o.Authority.Responder.IssuedCertificate(c.ctx, n, new(big.Int).SetBytes(number))
	if err == nil && cert == nil {
		err = refusal(http.StatusNotFound, "malformed", "the certificate was not issued by this CA")
	}
	return n, cert, err
}

// maxRenewalRetryAfter is the maximum Retry-After value in renewal information.
const maxRenewalRetryAfter = 6 * time.Hour

// serveRenewalInfo serves the suggested renewal window of a certificate. The window is in the last
// third of the lifetime, or in the past if the certificate is revoked or its CA has been rotated.
func (s *Server) serveRenewalInfo(c *call, id string) error {
	n, cert, err := s.certificateByID(c, id)
	if err != nil {
		return err
	}
	certStatus, err := s.o.Authority.Responder.Status(c.ctx, n, cert.SerialNumber)
	if err != nil {
		return err
	}
	life := cert.NotAfter.Sub(certs.IssuedAt(cert))
	start, end := cert.NotAfter.Add(-life/3), cert.NotAfter.Add(-life/4)
	if n.Name != c.name || !certStatus.RevokedAt.IsZero() {
		end = s.o.Now().Add(-time.Hour)
		start = end.Add(-time.Hour)
	}
	c.w.Header().Set("Retry-After", strconv.Itoa(int(min(maxRenewalRetryAfter, max(life/12, time.Minute))/time.Second)))
	return c.answer(http.StatusOK, map[string]any{"suggestedWindow": map[string]time.Time{"start": start.UTC().Truncate(time.Second), "end": end.UTC().Truncate(time.Second)}})
}

// replaceable returns the row key of the certificate that an order asks to replace, or "" unless
// this account ordered that certificate from this CA. An empty result is not an error. A client
// that passes a new challenge can always place an order, even if its previous certificate has
// expired, predates a rotation, or came from another CA.
func (s *Server) replaceable(c *call, id string) (string, error) {
	n, cert, err := s.certificateByID(c, id)
	if errors.As(err, new(*problem)) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	by := new(issuedRecord)
	r, err := s.read(c.ctx, issuedKey(cert, n), by)
	switch {
	case err != nil || r.revision == 0 || by.Account != c.account.id:
		return "", err
	case by.Replaced:
		return "", refusal(http.StatusConflict, "alreadyReplaced", "the certificate has already been replaced by another order")
	}
	return r.key, nil
}
