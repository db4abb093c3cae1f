package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// Describer reports the state, issued certificates and trust anchors of CAs to admins and hosts.
type Describer struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	crls      *CRLs

	knownStandbys atomic.Pointer[standbyList]
}

// Describe returns the description of a CA.
func (d *Describer) Describe(ctx context.Context, n *CA) (*pkitypes.Info, error) {
	return d.describe(ctx, n, false)
}

// List describes all CAs except the roots, because scripts expect every listed CA to be able to
// issue.
func (d *Describer) List(ctx context.Context) (list []pkitypes.Info, err error) {
	all, err := d.directory.All(ctx)
	if err != nil {
		return nil, err
	}
	for _, n := range all {
		if n.Mode == pkitypes.ModeRoot {
			continue
		}
		i, err := d.describe(ctx, n, true) // the member has caught up in All
		if err != nil {
			return nil, err
		}
		list = append(list, *i)
	}
	return list, nil
}

func (d *Describer) describe(ctx context.Context, n *CA, serializable bool) (*pkitypes.Info, error) {
	i := &pkitypes.Info{
		Name: n.Name, Mode: n.Mode, Created: n.Created, Ended: n.Ended, Issues: n.certify && n.Ended == nil, Revision: n.revision, Policy: n.Policy, CRLURLs: n.CRLURLs, CRLLife: certs.Duration(n.CRLLife),
		IssuerURLs: n.IssuerURLs, OCSPURLs: n.OCSPURLs, Waiting: n.Certificate() == nil,
	}
	if end := n.CopiesExpire(d.o.Now()); !end.IsZero() {
		i.CopiesExpire = &end
	}
	if n.Request != nil {
		i.CSR = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: n.Request}))
	}
	c := n.Certificate()
	if c == nil {
		csr, err := x509.ParseCertificateRequest(n.Request)
		if err != nil {
			return nil, err
		}
		dn, err := certs.SubjectOf(&x509.Certificate{RawSubject: csr.RawSubject})
		if i.Subject = dn.String(); err == nil {
			i.Names, err = certs.RequestedConstraints(csr)
		}
		return i, err
	}
	subject, err := certs.SubjectOf(c)
	if err != nil {
		return nil, err
	}
	i.Subject, i.Issuer, i.Serial, i.NotBefore, i.NotAfter = subject.String(), c.Issuer.String(), c.SerialNumber.Text(16), &c.NotBefore, &c.NotAfter
	if i.Names, err = certs.ConstraintsOf(c); err != nil {
		return nil, err
	}
	i.Chain, i.Renew = string(certs.EncodeCertificates(n.Chain...)), d.Origin(n)
	if n.Mode != pkitypes.ModeRoot || n.Name == servicesName || n.Name == rootName {
		anchors, err := d.directory.Anchors(ctx, n)
		if err != nil {
			return nil, err
		}
		i.CA = string(certs.EncodeCertificates(anchors...))
	}
	if n.Name == rootName {
		i.Public = string(certs.EncodeCertificates(d.own.PublicRoots()...))
	}
	if i.Importing, err = d.directory.unfinishedImport(ctx, n.Name, c); err != nil {
		return nil, err
	}
	if i.Above, err = d.crls.parentWithCRL(ctx, n); err != nil {
		return nil, err
	}
	generations, err := d.directory.generations(ctx, n)
	if err != nil {
		return nil, err
	}
	switch {
	case n.Name != n.baseName() || n.Mode == pkitypes.ModeRoot:
	case n.Mode == pkitypes.ModeRole:
		i.Generation = d.own.current().rotation.Generation
	default:
		i.Generation = n.rotation.Generation
	}
	if len(generations) > 1 {
		i.Former = generations[1].Name
	}
	if err := d.crls.deltas(n).describe(ctx, i); err != nil {
		return nil, err
	}
	list, _, err := d.crls.readRecord(ctx, certs.KeyDigest(c), serializable)
	if err == nil && list != nil {
		i.CRL = &pkitypes.CRLInfo{Number: list.Number, ThisUpdate: list.This, NextUpdate: list.Next, Revoked: list.Count}
	}
	return i, err
}

// Search selects certificates. The zero value selects all.
type Search struct {
	Before time.Time // currently valid certificates that expire before this time
	Name   string    // certificates with this common name, host name, IP address, email address or URI
	By     string    // certificates requested by this principal, or with the grant that has this ID

	page int // number of certificates examined per call; default: searchPage
}

func (s *Search) selects(r *issuedRecord, now time.Time) bool {
	named := func(name string) bool { return strings.EqualFold(name, s.Name) }
	return (s.Before.IsZero() || now.Before(r.NotAfter) && r.NotAfter.Before(s.Before)) &&
		(s.Name == "" || named(r.Subject) || slices.ContainsFunc(r.Hosts, named)) &&
		(s.By == "" || r.By == s.By || strings.HasPrefix(r.By, s.By+" (") || r.Grant == s.By)
}

// searchPage is the maximum number of certificates that one call examines. The limit keeps each
// call short even if a search matches only a few of a million certificates.
const searchPage = 20_000

// Index returns a page of the certificates that a CA has issued, starting at the serial number
// from. A page can be empty even if more pages follow.
func (d *Describer) Index(ctx context.Context, name, from string, withPEM bool, s Search) (*pkitypes.IssuedPage, error) {
	n, err := d.directory.lookupRetired(ctx, name)
	if err != nil {
		return nil, err
	}
	if n.Certificate() == nil {
		return &pkitypes.IssuedPage{Certificates: []pkitypes.IssuedInfo{}}, nil
	}
	if from != "" {
		if from, err = cleanSerial(from); err != nil {
			return nil, err
		}
	}
	return d.issuedPage(ctx, certs.KeyDigest(n.Certificate()), from, withPEM, &s)
}

// issuedPage reads a page of issued certificates, including their revocation status.
func (d *Describer) issuedPage(ctx context.Context, issuer, from string, withPEM bool, s *Search) (*pkitypes.IssuedPage, error) {
	out, seen := &pkitypes.IssuedPage{Certificates: []pkitypes.IssuedInfo{}}, 0
	prefix := string(issuedKey(issuer, ""))
	err := d.space.Scan(ctx, issuedSpan(issuer, from), false, caspace.JSON(func(kv *mvcc.KV, r issuedRecord) error {
		serial := strings.TrimPrefix(string(kv.Key), prefix)
		if seen++; len(out.Certificates) == scanPage || seen > cmp.Or(s.page, searchPage) {
			out.Next = serial
			return caspace.ErrStop
		}
		if !s.selects(&r, d.o.Now()) {
			return nil
		}
		i := r.info(serial, d.o.Now())
		if withPEM && r.DER != nil {
			i.PEM = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: r.DER}))
		}
		out.Certificates = append(out.Certificates, i)
		return nil
	}))
	if err != nil || len(out.Certificates) == 0 {
		return out, err
	}
	err = d.markRevoked(ctx, issuer, out.Certificates)
	if !s.Before.IsZero() {
		out.Certificates = slices.DeleteFunc(out.Certificates, func(i pkitypes.IssuedInfo) bool { return i.RevokedAt != nil })
	}
	return out, err
}

// markRevoked fills in the revocation status of a page of certificates. The page must be sorted by
// serial number, like the revocations.
func (d *Describer) markRevoked(ctx context.Context, issuer string, page []pkitypes.IssuedInfo) error {
	at := map[string]int{}
	for k := range page {
		at[page[k].Serial] = k
	}
	span := revokedSpan(issuer, page[0].Serial)
	span.End = append(revokedSpan(issuer, page[len(page)-1].Serial).Start, 0)
	prefix := string(revokedSpan(issuer, "").Start)
	return d.space.Scan(ctx, span, true, func(kv *mvcc.KV) error {
		k, ok := at[strings.TrimPrefix(string(kv.Key), prefix)]
		if !ok {
			return nil
		}
		r, err := parseRevocation(kv)
		if err == nil {
			r.mark(&page[k])
		}
		return err
	})
}

// info describes the certificate, regardless of its revocation.
func (r *issuedRecord) info(serial string, now time.Time) pkitypes.IssuedInfo {
	i := pkitypes.IssuedInfo{
		Serial: serial, Status: "valid", Subject: r.DN, Names: r.Hosts, Profile: r.Profile, Member: r.Member, NotBefore: r.NotBefore, NotAfter: r.NotAfter, By: r.By, Grant: r.Grant,
	}
	if now.After(r.NotAfter) {
		i.Status = "expired"
	}
	return i
}

// mark adds the revocation to the description of its certificate.
func (r *revokedRecord) mark(i *pkitypes.IssuedInfo) {
	i.Status, i.RevokedAt, i.Reason, i.RevokedBy = "revoked", &r.At, certs.Reasons()[r.Reason], r.By
}
