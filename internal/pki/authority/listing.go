package authority

import (
	"cmp"
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"maps"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/pki/certindex"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// indexStep is the number of rows after which a request stops building the expiry index.
const indexStep = 10_000

// Listing lists the certificates of all CAs in the order of their expiry times.
type Listing struct {
	*base
	directory *Directory
	records   *records
	inventory *Inventory
	uses      *Usage
	index     *certindex.Expiry
}

// indexed decodes the record of a certificate for the expiry index.
func (rs *records) indexed(c policy.Certificate, kv *mvcc.KV) (certindex.Certificate, error) {
	var row struct {
		issuedRecord
		DER json.RawMessage `json:"der"` // not needed, so not decoded
	}
	err := caspace.Decode(kv, &row)
	r := &row.issuedRecord
	return certindex.Certificate{
		DN: r.DN, CommonName: r.Subject, Hosts: r.Hosts, NotAfter: r.NotAfter, WarnFrom: warnFrom(r),
		Chain: r.RenewalChain, Sequence: sequenceOf(kv, r), Names: append(latestKey(c.Issuer, r), r.Member...),
		Automatic: r.Member != "" || r.By == rs.o.System.String(),
	}, err
}

// Page returns a page of certificates.
func (l *Listing) Page(ctx context.Context, q pkitypes.CertificateQuery) (*pkitypes.CertificatePage, error) {
	serial, _ := cleanSerial(strings.TrimSpace(q.Search)) // a search need not be a serial number
	query, err := certindex.NewQuery(q, serial, l.o.Now())
	if err != nil {
		return nil, err
	}
	issuers, err := l.directory.issuers(ctx, q.Authority)
	if err != nil {
		return nil, err
	}
	page, found, err := l.index.Page(ctx, query, slices.Collect(maps.Keys(issuers)))
	if err != nil {
		return nil, err
	}
	list, err := l.describeAll(ctx, issuers, found)
	page.Certificates = slices.DeleteFunc(list, func(c pkitypes.ListedCertificate) bool { return !query.Matches(c) })
	return &page, cmp.Or(err, ctx.Err())
}

// issuerSet maps the digests of issuer keys to their CAs.
type issuerSet map[string]*CA

// issuers returns all generations of the CA with the given name, or of all CAs except the roots if
// name is empty. It includes the generations that have been retired.
func (d *Directory) issuers(ctx context.Context, name string) (issuerSet, error) {
	all, err := d.all(ctx, false)
	if err != nil {
		return nil, err
	}
	retired, err := d.retiredIssuers(ctx, "")
	if err != nil {
		return nil, err
	}
	for i, n := range retired {
		former := *n
		former.keyless, retired[i] = true, &former
	}
	name, _, _ = strings.Cut(name, ".")
	set, known := issuerSet{}, name == ""
	for _, n := range slices.Concat(retired, all) {
		if n.baseName() != name && (name != "" || n.Mode == pkitypes.ModeRoot) {
			continue
		}
		if known = true; n.Certificate() != nil {
			set[certs.KeyDigest(n.Certificate())] = n
		}
	}
	if !known {
		return nil, pkitypes.ErrNoSuchAuthority.WithHint("list the CAs with `holdfast ca list`")
	}
	return set, nil
}

// listed describes a certificate from this member's local state. n is its issuer.
func (rs *records) listed(ctx context.Context, n *CA, c policy.Certificate, r *issuedRecord) (pkitypes.ListedCertificate, error) {
	out := pkitypes.ListedCertificate{IssuedInfo: r.info(c.Serial, rs.o.Now()), CommonName: r.Subject, Via: r.via()}
	if n != nil {
		out.Authority, out.Retired = n.Name, n.keyless
	}
	switch {
	case r.Imported:
		out.Via = "import"
	case r.By == rs.o.System.String():
		out.Via = viaHost
	}
	var revoked *revokedRecord
	_, err := rs.space.Load(ctx, state.RevokedKey(c), true, &revoked)
	if err == nil && revoked != nil {
		revoked.mark(&out.IssuedInfo)
	}
	return out, err
}

// describeCost is the cost of reading and parsing one certificate, for package turns.
const describeCost = 8 * turns.Row

func (l *Listing) describeAll(ctx context.Context, issuers issuerSet, found []certindex.Match) ([]pkitypes.ListedCertificate, error) {
	if err := turns.From(ctx).Expect(ctx, describeCost*int64(len(found))); err != nil {
		return nil, err
	}
	list := make([]pkitypes.ListedCertificate, len(found))
	for i, m := range found {
		r, err := l.records.issued(ctx, m.Name, true)
		if err != nil {
			return nil, err
		}
		if list[i], err = l.records.listed(ctx, issuers[m.Name.Issuer], m.Name, r); err != nil {
			return nil, err
		}
		list[i].Renewal = m.Renewal
	}
	return list, nil
}

// locate returns the record of a certificate of any generation of its CA.
func (l *Listing) locate(ctx context.Context, issuers issuerSet, name pkitypes.CertificateName) (policy.Certificate, *issuedRecord, error) {
	serial, err := cleanSerial(name.Serial)
	if err != nil {
		return policy.Certificate{}, nil, err
	}
	ca, _, _ := strings.Cut(name.Authority, ".")
	var digests []string
	for digest, n := range issuers {
		switch {
		case n.Name == name.Authority: // imported serial numbers may repeat in another generation
			digests = slices.Insert(digests, 0, digest)
		case n.baseName() == ca:
			digests = append(digests, digest)
		}
	}
	for _, digest := range digests {
		c := policy.Certificate{Issuer: digest, Serial: serial}
		if r, err := l.records.issued(ctx, c, true); !errors.Is(err, pkitypes.ErrNoSuchCertificate) {
			return c, r, err
		}
	}
	return policy.Certificate{}, nil, pkitypes.ErrNoSuchCertificate.WithHint("list the certificates with `holdfast cert list`")
}

// Find describes the named certificates, and omits those that have no record. It does not use the
// index, so the results have no Renewal.
func (l *Listing) Find(ctx context.Context, names []pkitypes.CertificateName) (*pkitypes.CertificatePage, error) {
	if len(names) > pkitypes.MaxListed {
		return nil, pkitypes.ErrBadRequest.WithHint("name at most %d certificates per request", pkitypes.MaxListed)
	}
	issuers, err := l.directory.issuers(ctx, "")
	if err != nil {
		return nil, err
	}
	out := &pkitypes.CertificatePage{Certificates: []pkitypes.ListedCertificate{}}
	for _, name := range names {
		c, r, err := l.locate(ctx, issuers, name)
		if errors.Is(err, pkitypes.ErrNoSuchCertificate) {
			continue
		}
		if err != nil {
			return nil, err
		}
		listed, err := l.records.listed(ctx, issuers[c.Issuer], c, r)
		if err != nil {
			return nil, err
		}
		out.Certificates = append(out.Certificates, listed)
	}
	return out, nil
}

// renewable reports whether the holder of a certificate of the named CA can still renew it.
func (l *Listing) renewable(ctx context.Context, ca string, c policy.Certificate, r *issuedRecord) (bool, error) {
	if revoked, err := l.records.isRevoked(ctx, c, renewalChainOf(c, r)); err != nil || revoked {
		return false, err
	}
	n, err := l.directory.Lookup(ctx, ca)
	if err != nil {
		return false, err
	}
	return l.inventory.renews(ctx, n, r)
}

// Details describes a certificate and its renewal chain.
func (l *Listing) Details(ctx context.Context, name pkitypes.CertificateName) (*pkitypes.CertificateDetails, error) {
	issuers, err := l.directory.issuers(ctx, name.Authority)
	if err != nil {
		return nil, err
	}
	c, r, err := l.locate(ctx, issuers, name)
	if err != nil {
		return nil, err
	}
	out := new(pkitypes.CertificateDetails)
	if out.Renewable, err = l.renewable(ctx, issuers[c.Issuer].baseName(), c, r); err != nil {
		return nil, err
	}
	if out.ListedCertificate, err = l.records.listed(ctx, issuers[c.Issuer], c, r); err != nil {
		return nil, err
	}
	if r.DER != nil {
		out.PEM = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: r.DER}))
	}
	if out.LastUsed, err = l.uses.lastUse(ctx, string(issuedKey(c.Issuer, c.Serial))); err != nil {
		return nil, err
	}
	chain, replacement, err := l.index.Lineage(ctx, c, out)
	if err != nil {
		return nil, err
	}
	list, err := l.describeAll(ctx, issuers, append(chain, replacement...))
	if err != nil {
		return nil, err
	}
	if out.Line = list[:len(chain)]; replacement != nil {
		out.ReplacedBy = &list[len(chain)]
	}
	return out, nil
}
