package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// Describer tells admins and hosts about authorities: their state, their index, and what to trust.
type Describer struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	lists     *CRLs
}

// Describe returns the description of an authority.
func (d *Describer) Describe(ctx context.Context, n *Named) (*pkitypes.Info, error) {
	i := &pkitypes.Info{
		Name: n.Name, Mode: n.Mode, Created: n.Created, Ended: n.Ended, Issues: n.certify && n.Ended == nil, Revision: n.revision, Policy: n.Policy, CRLURLs: n.CRLURLs, CRLLife: certs.Duration(n.CRLLife),
		IssuerURLs: n.IssuerURLs, OCSPURLs: n.OCSPURLs, Waiting: n.Certificate() == nil,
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
	if i.Above, err = d.lists.listedAbove(ctx, n); err != nil {
		return nil, err
	}
	generations, err := d.directory.generations(ctx, n)
	if err != nil {
		return nil, err
	}
	switch {
	case n.Name != n.successor() || n.Mode == pkitypes.ModeRoot:
	case n.Mode == pkitypes.ModeRole:
		i.Generation = d.own.current().rotation.Generation
	default:
		i.Generation = n.rotation.Generation
	}
	if len(generations) > 1 {
		i.Former = generations[1].Name
	}
	if err := d.lists.deltas(n).describe(ctx, i); err != nil {
		return nil, err
	}
	list, _, err := d.lists.list(ctx, certs.KeyDigest(c), false)
	if err == nil && list != nil {
		i.CRL = &pkitypes.CRLInfo{Number: list.Number, ThisUpdate: list.This, NextUpdate: list.Next, Revoked: list.Count}
	}
	return i, err
}

// Search selects certificates. The zero value selects all.
type Search struct {
	Before time.Time // those that are valid now and end before this time
	Name   string    // those with this common name, host name, address, mail address or URI
	By     string    // those that this one has asked for, or the holder of the grant with this id

	page int // how many certificates one call looks at; 0: searchPage
}

func (s *Search) selects(r *issuedRecord, now time.Time) bool {
	named := func(name string) bool { return strings.EqualFold(name, s.Name) }
	return (s.Before.IsZero() || now.Before(r.NotAfter) && r.NotAfter.Before(s.Before)) &&
		(s.Name == "" || named(r.Subject) || slices.ContainsFunc(r.Hosts, named)) &&
		(s.By == "" || r.By == s.By || strings.HasPrefix(r.By, s.By+" (") || r.Grant == s.By)
}

// searchPage is how many certificates one call looks at. So no call takes long, however few are selected among a million.
const searchPage = 20_000

// Index returns a page of the certificates that an authority has issued, from a serial number on. A page can be empty although others follow.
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

// issuedPage reads a page of the index, with its revocations.
func (d *Describer) issuedPage(ctx context.Context, issuer, from string, withPEM bool, s *Search) (*pkitypes.IssuedPage, error) {
	out, seen := &pkitypes.IssuedPage{Certificates: []pkitypes.IssuedInfo{}}, 0
	prefix := string(issuedKey(issuer, ""))
	err := d.scan(ctx, issuedSpan(issuer, from), false, func(kv *mvcc.KV) error {
		serial := strings.TrimPrefix(string(kv.Key), prefix)
		if seen++; len(out.Certificates) == scanPage || seen > cmp.Or(s.page, searchPage) {
			out.Next = serial
			return errStop
		}
		var r issuedRecord
		if err := json.Unmarshal(kv.Value, &r); err != nil {
			return fmt.Errorf("the row %s: %w", kv.Key, err)
		}
		if !s.selects(&r, d.o.Now()) {
			return nil
		}
		i := pkitypes.IssuedInfo{
			Serial: serial, Status: "valid", Subject: r.DN, Names: r.Hosts, Profile: r.Profile, Member: r.Member, NotBefore: r.NotBefore, NotAfter: r.NotAfter, By: r.By, Grant: r.Grant,
		}
		if d.o.Now().After(r.NotAfter) {
			i.Status = "expired"
		}
		if withPEM && r.DER != nil {
			i.PEM = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: r.DER}))
		}
		out.Certificates = append(out.Certificates, i)
		return nil
	})
	if errors.Is(err, errStop) {
		err = nil
	}
	if err != nil || len(out.Certificates) == 0 {
		return out, err
	}
	err = d.markRevoked(ctx, issuer, out.Certificates)
	if !s.Before.IsZero() {
		out.Certificates = slices.DeleteFunc(out.Certificates, func(i pkitypes.IssuedInfo) bool { return i.RevokedAt != nil })
	}
	return out, err
}

// markRevoked adds the revocations to a page of the index. Both are sorted by serial number.
func (d *Describer) markRevoked(ctx context.Context, issuer string, page []pkitypes.IssuedInfo) error {
	at := map[string]int{}
	for k := range page {
		at[page[k].Serial] = k
	}
	span := revokedSpan(issuer, page[0].Serial)
	span.End = append(revokedSpan(issuer, page[len(page)-1].Serial).Start, 0)
	prefix := string(revokedSpan(issuer, "").Start)
	return d.scan(ctx, span, true, func(kv *mvcc.KV) error {
		k, ok := at[strings.TrimPrefix(string(kv.Key), prefix)]
		if !ok {
			return nil
		}
		r, err := parseRevocation(kv)
		if err == nil {
			page[k].Status, page[k].RevokedAt, page[k].Reason, page[k].RevokedBy = "revoked", &r.At, certs.Reasons()[r.Reason], r.By
		}
		return err
	})
}
