package authority

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	actionRenew  = "certificate renew"
	noncePurpose = "renewal nonce"
	noncePlace   = "public port"
	// maxNonceAge is the maximum difference between a member's clock and the time in a nonce. The
	// value is half of RepeatWindow, so a request that is retried while its nonce is valid gets the
	// same certificate as the first attempt.
	maxNonceAge = RepeatWindow / 2
	// maxCertificateBytes is the maximum size of a presented certificate, which unauthenticated
	// clients can send. Certificates issued by this package have at most 100 names.
	maxCertificateBytes = 64 << 10
	// maxLive is the maximum number of valid certificates in one renewal chain. Any holder can renew
	// a certificate and every renewal is recorded, so a client that renews in a loop could
	// otherwise fill the store.
	maxLive = 100
)

// Renewals renews certificates for their holders.
type Renewals struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	signers   *signers
	records   *records
	grants    *Grants
	signing   *Signing
}

// RenewalNonce returns a nonce for a renewal. The nonce is this member's current time, encrypted
// with the cluster secret, so every member can verify it without storing it.
func (rn *Renewals) RenewalNonce() ([]byte, error) {
	if err := rn.own.ready(); err != nil {
		return nil, err
	}
	return rn.o.Secrets.Seal(noncePurpose, noncePlace, binary.BigEndian.AppendUint64(nil, uint64(rn.o.Now().UnixMilli())))
}

func (rn *Renewals) checkNonce(nonce []byte) error {
	at, err := rn.o.Secrets.Open(noncePurpose, noncePlace, nonce)
	if err != nil || len(at) != 8 {
		return pkitypes.ErrStaleNonce
	}
	if off := rn.o.Now().Sub(time.UnixMilli(int64(binary.BigEndian.Uint64(at)))); off.Abs() > maxNonceAge {
		return pkitypes.ErrStaleNonce.WithHint("the nonce is %s old; retry the request, and check for clock skew between the members if the error persists", off.Round(time.Second))
	}
	return nil
}

// Renew issues a replacement for the certificate that the sender holds. The new certificate has the
// same names, profile and lifetime, as far as the CA's current policy allows. The old certificate
// stays valid until it expires. An expired certificate can be renewed within the grace period set
// by the policy. Once a certificate is revoked, its renewals cannot be renewed either.
func (rn *Renewals) Renew(ctx context.Context, r pkitypes.RenewRequest) (*Signed, error) {
	issuer, old, err := rn.verifyHolder(ctx, r.Certificate, r.CSR, r.Nonce, r.Proof)
	if err != nil {
		return nil, err
	}
	csr, err := certs.ParseRequest(r.CSR)
	if err != nil {
		return nil, err
	}
	return rn.renewFor(ctx, issuer, old, csr)
}

// verifyHolder verifies that proof is a signature over message and a fresh nonce, made with the key
// of the DER-encoded certificate. It returns the issuer and the parsed certificate.
func (rn *Renewals) verifyHolder(ctx context.Context, der, message, nonce, proof []byte) (*CA, *x509.Certificate, error) {
	if err := rn.own.ready(); err != nil {
		return nil, nil, err
	}
	if len(der) > maxCertificateBytes {
		return nil, nil, pkitypes.ErrBadRequest.WithHint("the certificate is %d bytes long, but the limit is %d", len(der), maxCertificateBytes)
	}
	cert, parseErr := pemfile.ParseCertificate(der)
	if parseErr == nil {
		noteCertificate(ctx, cert, policy.Certificate{})
	}
	if err := rn.checkNonce(nonce); err != nil {
		return nil, nil, err
	}
	if parseErr != nil {
		return nil, nil, pkitypes.ErrBadRequest.WithHint("invalid certificate: %v", parseErr)
	}
	if err := certs.CheckRenewal(cert, message, nonce, proof); err != nil {
		return nil, nil, err
	}
	issuer, err := rn.issuerOf(ctx, cert)
	return issuer, cert, err
}

// renewFor issues a replacement for old. The caller must have verified that the requester holds the
// key of old.
func (rn *Renewals) renewFor(ctx context.Context, issuer *CA, old *x509.Certificate, csr *x509.CertificateRequest) (*Signed, error) {
	if err := rn.checkNotFailedOver(ctx); err != nil {
		return nil, err
	}
	for range 5 {
		out, again, err := rn.renewOnce(ctx, issuer, old, csr)
		if err != nil || !again {
			return out, err
		}
	}
	return nil, pkitypes.ErrConcurrentChange
}

// issuerOf returns the CA that issued cert. The requester must already have proven possession of
// the certificate's key.
func (rn *Renewals) issuerOf(ctx context.Context, cert *x509.Certificate) (*CA, error) {
	all, err := rn.directory.all(ctx, true)
	if err != nil {
		return nil, err
	}
	retired, err := rn.directory.retiredIssuers(ctx, "")
	if err != nil {
		return nil, err
	}
	for _, n := range append(all, retired...) {
		if c := n.Certificate(); c != nil && bytes.Equal(c.RawSubject, cert.RawIssuer) && cert.CheckSignatureFrom(c) == nil {
			noteCertificate(ctx, cert, certs.Name(cert, c))
			return n, nil
		}
	}
	return nil, pkitypes.ErrUnknownIssuer.WithHint("the certificate was issued by %q; renew it with that CA", cert.Issuer)
}

func (rn *Renewals) renewOnce(ctx context.Context, issuer *CA, old *x509.Certificate, csr *x509.CertificateRequest) (out *Signed, again bool, err error) {
	name := issuer.Name
	if issuer.former { // the current generation issues the renewal
		name = issuer.baseName()
	}
	n, err := rn.directory.Lookup(ctx, name)
	if err != nil {
		return nil, false, err
	}
	current := certs.Name(old, issuer.Certificate())
	record, err := rn.records.issued(ctx, current, false)
	if err != nil {
		return nil, false, err
	}
	form, err := rn.mayRenew(ctx, n, issuer, old, record)
	if err != nil {
		return nil, false, err
	}
	repeatKey := renewalKey(current, csr)
	known, err := rn.space.Get(ctx, repeatKey, false)
	if err != nil {
		return nil, false, err
	}
	if out, err := rn.signing.repeated(ctx, n, known); err != nil || out != nil {
		return out, false, err
	}
	full, err := rn.fullLifetime(ctx, n, form, record)
	if err != nil {
		return nil, false, err
	}
	made, life, err := rn.certifyRenewal(ctx, n, form, old, csr, full)
	if err != nil {
		return nil, false, err
	}
	i := newIssuance(made.Leaf, n.Certificate(), record.Profile, "", policy.Principal{})
	i.record.Subject, i.record.DN, i.record.Hosts, i.record.Renewable = made.Subject.CommonName(), made.Subject.String(), made.Names, new(true)
	// The record keeps the original lifetime, so that a limit shortens renewals only while it applies.
	original := cmp.Or(time.Duration(record.Life), old.NotAfter.Sub(certs.IssuedAt(old)))
	i.record.Life = certs.Duration(max(life, original))
	i.add([]state.Compare{caspace.Absent(compromisedKey(old))})
	if err := rn.records.recordRenewal(ctx, i, current, record); err != nil {
		return nil, false, err
	}
	if err := rn.grants.inherit(ctx, i, form); err != nil {
		return nil, false, err
	}
	if err := rn.checkRoleUnchanged(ctx, n, i); err != nil {
		return nil, false, err
	}
	if err := rn.signing.remember(i, n, repeatKey, known); err != nil {
		return nil, false, err
	}
	// The holder has no authenticated connection here, so the audit event identifies it by its
	// certificate.
	done, err := rn.records.keep(ctx, policy.Principal{}, i, actionRenew,
		fmt.Sprintf("%s certificate %s of %v by the authority %s, for the holder of %s", form.Name, nameText(i.name), made.Subject, n.Name, current.Serial))
	if err != nil || !done {
		return nil, !done, err
	}
	return &Signed{Chain: rn.signing.chainOf(n).after(made.Leaf), Subject: made.Subject, Notes: made.Notes, Named: n, Renewable: true}, false, nil
}

// mayRenew returns the profile with which n renews a certificate from issuer, or an error if the
// certificate cannot be renewed.
func (rn *Renewals) mayRenew(ctx context.Context, n, issuer *CA, old *x509.Certificate, record *issuedRecord) (form certs.Form, err error) {
	if record.Imported && !record.renewable(n) {
		return form, certs.ErrPolicy.WithHint("the certificate was imported as non-renewable; ask an admin for a new certificate (holdfast cert issue %s)", n.Name)
	}
	if err := cmp.Or(record.checkPresented(old, issuer), record.needsProof()); err != nil {
		return form, err
	}
	if form, err = n.profile(record.Profile); errors.Is(err, pkitypes.ErrMembersOnly) {
		return form, pkitypes.ErrMembersOnly.WithHint("members renew their own certificates automatically")
	} else if err != nil {
		return form, err
	}
	if !record.renewable(n) {
		return form, certs.ErrPolicy.WithHint("the certificate was issued with a shorter lifetime than the CA's default, so it cannot be renewed; ask an admin for a new certificate (holdfast cert issue %s)", n.Name)
	}
	if err := n.Policy.CheckRenewable(old, rn.o.Now()); err != nil && !rn.Premature(old, n.Certificate()) {
		return form, err
	}
	current := certs.Name(old, issuer.Certificate())
	over, err := rn.records.isRevoked(ctx, current, renewalChainOf(current, record))
	if err != nil {
		return form, err
	}
	if over {
		return form, pkitypes.ErrRenewRevoked.WithHint("ask an admin for a new certificate: holdfast cert issue %s", n.Name)
	}
	return form, rn.records.refuseCompromised(ctx, old)
}

// checkRoleUnchanged rejects the renewal of a swarm node's certificate if the node's role has
// changed.
func (rn *Renewals) checkRoleUnchanged(ctx context.Context, n *CA, i *issuance) error {
	if i.record.Profile != profileSwarmNode {
		return nil
	}
	_, newest, err := rn.records.newestOfNode(ctx, n, i.record.Subject, i)
	if err == nil && newest != nil && newest.DN != i.record.DN {
		err = certs.ErrPolicy.WithHint("the node has a newer certificate with a different role; the swarm renews the newer certificate")
	}
	return err
}

// fullLifetime returns the lifetime that a certificate would have had if its issuer had lasted longer,
// within the current limits. It returns 0 if that lifetime is unknown.
func (rn *Renewals) fullLifetime(ctx context.Context, n *CA, form certs.Form, r *issuedRecord) (time.Duration, error) {
	p, life := n.Policy.For(form.Name), r.Life
	if life == 0 && !r.Imported { // a renewable certificate was requested with at least the default
		life = p.Life
	}
	if r.Grant != "" {
		g, err := rn.grants.findGrant(ctx, r.Grant)
		if errors.Is(err, pkitypes.ErrNoSuchGrant) {
			return 0, nil // inherit reports it
		} else if err != nil {
			return 0, err
		}
		life = min(life, cmp.Or(g.Limits.MaxLife, life))
	}
	return time.Duration(min(life, p.MaxLife)), nil
}

// certifyRenewal signs the renewal of old. It also returns the lifetime that the certificate has
// unless its issuer expires sooner, which is at least full.
func (rn *Renewals) certifyRenewal(ctx context.Context, n *CA, form certs.Form, old *x509.Certificate, csr *x509.CertificateRequest, full time.Duration) (*certs.Certificate, time.Duration, error) {
	order, err := n.Policy.Renewal(old, csr, form, n.CRLURLs)
	if err != nil {
		return nil, 0, err
	}
	order.IssuerURLs, order.OCSPURLs = n.IssuerURLs, n.OCSPURLs
	now, life := rn.o.Now(), max(order.Life, full)
	order.Life = min(life, n.Certificate().NotAfter.Sub(now)) // Certify rejects a lifetime beyond the CA's, and reports an expired CA
	key, err := rn.signers.signer(ctx, n)
	if err != nil {
		return nil, 0, err
	}
	made, err := n.Policy.Certify(certs.Source{Now: now, Rand: rn.o.Rand}, rn.signing.chainOf(n).authority(key), order)
	return made, life, n.withPolicyHint(err)
}

// renewable reports whether the holder can renew the certificate. A certificate that was requested
// with a shorter lifetime than the default is considered temporary and is not renewable.
func (r *issuedRecord) renewable(n *CA) bool {
	if r.needsProof() != nil {
		return false
	}
	if r.Renewable != nil {
		return *r.Renewable
	}
	return r.NotAfter.Sub(r.NotBefore) >= time.Duration(n.Policy.Life)-time.Second
}

// renewalKey returns the key of the row that lets a retried renewal return the same certificate.
func renewalKey(current policy.Certificate, csr *x509.CertificateRequest) []byte {
	return digestKey(caspace.RequestRows, actionRenew, current.Issuer, current.Serial, string(csr.Raw))
}
