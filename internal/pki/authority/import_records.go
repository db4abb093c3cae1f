package authority

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// profileImported is the profile recorded for an imported certificate that matches no profile.
const profileImported = "imported"

// Add writes a batch of records for an import. from is the number of records sent before this
// batch.
func (m Mover) Add(ctx context.Context, who policy.Principal, name, id string, from int64, records []pkitypes.PortableRecord) (*pkitypes.Import, error) {
	return m.step(ctx, who, name, id, func(r *importRow) ([]state.Compare, []*state.Put, error) {
		switch end := from + int64(len(records)); {
		case len(records) > pkitypes.MaxBatch:
			return nil, nil, pkitypes.ErrBadRequest.WithHint("send at most %d records per request", pkitypes.MaxBatch)
		case end == r.Done:
			return nil, nil, caspace.ErrStop
		case from != r.Done || end > r.Records:
			return nil, nil, errImport.WithHint("%d of %d records were received, but this batch has %d records at offset %d; run the import again", r.Done, r.Records, len(records), from)
		}
		own, err := pemfile.ParseCertificate(r.Certificate)
		if err != nil {
			return nil, nil, fmt.Errorf("failed to decode the import record of %s: %w", name, err)
		}
		b := &importBatch{base: m.base, records: m.records, name: name, own: own, issuer: certs.KeyDigest(own), count: &r.Import, rows: map[string]*state.Put{}, chains: map[string]*renewalChainRecord{}}
		revoked := r.Revoked
		for i := range records {
			if err := b.add(ctx, &records[i]); err != nil {
				return nil, nil, err
			}
		}
		if r.Done += int64(len(records)); r.Revoked > revoked {
			err = m.o.Core.RecordControl(who, actionImport, fmt.Sprintf("%s: %d new revocations among the records up to %d", name, r.Revoked-revoked, r.Done))
		}
		if err == nil && b.compromised > 0 {
			err = m.o.Core.RecordControl(who, actionImport, fmt.Sprintf("%s: %d new compromised keys among the records up to %d", name, b.compromised, r.Done))
		}
		return b.conditions, slices.Collect(maps.Values(b.rows)), err
	})
}

// importBatch collects the conditions and rows of one import transaction.
type importBatch struct {
	*base
	records *records

	name, issuer string
	own          *x509.Certificate
	count        *pkitypes.Import
	compromised  int // the number of listed compromised keys that were new to the cluster

	conditions []state.Compare
	rows       map[string]*state.Put // indexed by key, because a transaction cannot write a key twice
	chains     map[string]*renewalChainRecord
}

func (b *importBatch) put(rows ...*state.Put) {
	for _, row := range rows {
		b.rows[string(row.Key)] = row
	}
}

// load decodes a row of the batch, or else the stored row, into v. If neither exists, v is unchanged.
func (b *importBatch) load(ctx context.Context, key []byte, v any) error {
	if row := b.rows[string(key)]; row != nil {
		return caspace.Decode(&mvcc.KV{Key: row.Key, Value: row.Value}, v)
	}
	_, err := b.space.Load(ctx, key, true, v)
	return err
}

// create adds a row to the batch unless the row already exists.
func (b *importBatch) create(ctx context.Context, key []byte, v any) (bool, error) {
	existing, err := b.space.Get(ctx, key, true)
	if err != nil || existing != nil || b.rows[string(key)] != nil {
		return false, err
	}
	row, err := putJSON(key, v)
	if err != nil {
		return false, pkitypes.ErrBadRequest.WithHint("invalid record %s: %v", key, err)
	}
	b.put(row)
	b.conditions = append(b.conditions, caspace.Absent(key))
	return true, nil
}

func (b *importBatch) add(ctx context.Context, p *pkitypes.PortableRecord) error {
	if p.CompromisedKey != "" {
		return b.addCompromisedKey(ctx, p)
	}
	serial, err := cleanSerial(p.Serial)
	if err != nil {
		return err
	}
	c := policy.Certificate{Issuer: b.issuer, Serial: serial}
	issued, revoked := p.DER != nil || !p.NotAfter.IsZero(), !p.RevokedAt.IsZero()
	if !issued && !revoked || certs.Reasons()[p.Reason] == "" || revoked && (p.RevokedAt.Year() < 1970 || p.RevokedAt.Year() > 9000) || !revoked && p.Reason != 0 {
		return pkitypes.ErrBadRequest.WithHint("record %s is empty, or has an invalid revocation time or reason", serial)
	}
	if revoked {
		if err := b.addRevocation(ctx, c, p); err != nil {
			return err
		}
	}
	if !issued {
		return nil
	}
	return b.addIssued(ctx, c, p)
}

func (b *importBatch) addCompromisedKey(ctx context.Context, p *pkitypes.PortableRecord) error {
	digest := p.CompromisedKey
	if len(digest) != 2*sha256.Size || strings.Trim(digest, "0123456789abcdef") != "" || !reflect.DeepEqual(*p, pkitypes.PortableRecord{CompromisedKey: digest}) {
		return pkitypes.ErrBadRequest.WithHint("the record of a compromised key must contain only its SHA-256 digest, in lowercase hexadecimal")
	}
	key := []byte(caspace.CompromisedRows + digest)
	existing, err := b.space.Get(ctx, key, true)
	if err == nil && existing == nil {
		b.put(caspace.Put(key, nil))
		b.compromised++
	}
	return err
}

func (b *importBatch) addRevocation(ctx context.Context, c policy.Certificate, p *pkitypes.PortableRecord) error {
	// If c is already revoked here, the imported reason may still have more consequences.
	_, err := b.revoke(ctx, c, revokedRecord{At: p.RevokedAt, Reason: p.Reason, By: p.RevokedBy})
	if err != nil || p.Reason == reasonSuperseded {
		return err
	}
	var r *issuedRecord
	if err := b.load(ctx, issuedKey(c.Issuer, c.Serial), &r); err != nil || r == nil {
		return err
	}
	return b.applyRevocation(ctx, c, r, p.Reason)
}

// applyRevocation does what a regular revocation does beyond the certificate c itself: it revokes the
// renewal chain, which this cluster may have continued, and blocks compromised keys.
func (b *importBatch) applyRevocation(ctx context.Context, c policy.Certificate, r *issuedRecord, reason int) error {
	l, err := b.chain(ctx, renewalChainOf(c, r))
	if err != nil {
		return err
	}
	certificates, others := [][]byte{r.DER}, l.certificates()
	// If there were no renewals, a revocation row with this reason is sufficient.
	if l.revision != 0 || r.RenewalChain != "" || !l.hasEnded(reason) {
		l.end(reason)
		for _, other := range others {
			var record *issuedRecord
			if err := b.load(ctx, issuedKey(other.Issuer, other.Serial), &record); err != nil {
				return err
			}
			if record == nil || b.o.Now().After(record.NotAfter) {
				continue
			}
			if _, err := b.revoke(ctx, other, revokedRecord{At: b.o.Now(), Reason: reason}); err != nil {
				return err
			}
			certificates = append(certificates, record.DER)
		}
		row, err := putJSON(renewalChainKey(l.name), l)
		if err != nil {
			return err
		}
		b.put(row)
	}
	if reason != reasonCompromised {
		return nil
	}
	return b.blockKeys(ctx, certificates...)
}

func (b *importBatch) blockKeys(ctx context.Context, certificates ...[]byte) error {
	rows, err := b.records.compromisedKeyRows(ctx, certificates...)
	b.put(rows...)
	return err
}

func (b *importBatch) revoke(ctx context.Context, c policy.Certificate, r revokedRecord) (bool, error) {
	r.At, r.By = r.At.UTC().Truncate(time.Second), printable(cmp.Or(r.By, b.by()))
	fresh, err := b.create(ctx, state.RevokedKey(c), r)
	if fresh {
		b.count.Revoked++
		b.put(caspace.Put(changedKey(c.Issuer), nil))
	}
	return fresh, err
}

// by returns the actor to record for certificates that were issued or revoked outside this cluster.
// `holdfast cert list --by import` matches it.
func (b *importBatch) by() string { return "import (" + b.count.By + ")" }

func (b *importBatch) addIssued(ctx context.Context, c policy.Certificate, p *pkitypes.PortableRecord) error {
	r, err := b.record(c, p)
	if err != nil {
		return err
	}
	if err := b.addToGrant(ctx, c, r.Grant); err != nil {
		return err
	}
	fresh, err := b.create(ctx, issuedKey(c.Issuer, c.Serial), r)
	if err != nil {
		return err
	}
	if fresh {
		b.count.Issued++
		reminder, err := reminderRows(b.name, c, r)
		if err != nil {
			return err
		}
		b.put(reminder[:min(1, len(reminder))]...) // omit the latestRecord row, because records arrive in any order
	}
	var revoked *revokedRecord // by this cluster, or by this or an earlier record
	if err := b.load(ctx, state.RevokedKey(c), &revoked); err != nil {
		return err
	}
	if p.Reason == reasonCompromised {
		revoked.Reason = p.Reason
	}
	if fresh && !b.o.Now().After(r.NotAfter) {
		if err := b.addToChain(ctx, c, r); err != nil {
			return err
		}
	}
	if revoked == nil || revoked.Reason == reasonSuperseded {
		return nil
	}
	return b.applyRevocation(ctx, c, r, revoked.Reason)
}

// addToGrant indexes a certificate under its grant, which a restore may have kept without the
// certificate.
func (b *importBatch) addToGrant(ctx context.Context, c policy.Certificate, id string) error {
	if id == "" {
		return nil
	}
	grant, err := b.space.Get(ctx, grantKey(id), true)
	if grant != nil {
		b.put(caspace.Put(grantedKey(id, c), nil))
	}
	return err
}

// addToChain adds an unexpired certificate to its renewal chain.
func (b *importBatch) addToChain(ctx context.Context, c policy.Certificate, r *issuedRecord) error {
	l, err := b.chain(ctx, renewalChainOf(c, r))
	if err != nil {
		return err
	}
	if l.Ended { // this cluster revoked the chain before it knew of this certificate
		revoked := revokedRecord{At: b.o.Now()}
		if l.Compromised {
			revoked.Reason, err = reasonCompromised, b.blockKeys(ctx, r.DER)
		}
		if err == nil {
			_, err = b.revoke(ctx, c, revoked)
		}
	}
	if err != nil || r.RenewalChain == "" {
		return err
	}
	l.Live = append(l.Live, liveCertificate{c.Issuer, c.Serial, r.NotAfter})
	row, err := putJSON(renewalChainKey(r.RenewalChain), l)
	b.put(row)
	return err
}

// chain returns the batch's copy of a renewal chain.
func (b *importBatch) chain(ctx context.Context, name string) (*renewalChainRecord, error) {
	if l := b.chains[name]; l != nil {
		return l, nil
	}
	l, err := b.records.chain(ctx, name, true)
	if err != nil {
		return nil, err
	}
	b.chains[name], b.conditions = l, append(b.conditions, caspace.Unchanged(renewalChainKey(name), l.revision))
	if l.revision != 0 && !l.Ended {
		return l, nil
	}
	// The revocation of a certificate that had no known renewal has not recorded its reason in the chain.
	var revoked *revokedRecord
	first := state.RevokedKey(parseName(name))
	if err = b.load(ctx, first, &revoked); revoked == nil {
		b.conditions = append(b.conditions, caspace.Absent(first))
	}
	l.endWith(revoked)
	return l, err
}

// record returns the row for an imported certificate. Values in the certificate take precedence
// over the values in p.
func (b *importBatch) record(c policy.Certificate, p *pkitypes.PortableRecord) (*issuedRecord, error) {
	r := &issuedRecord{
		Profile: p.Profile, DN: p.DN, Subject: p.CommonName, NotAfter: p.NotAfter, By: cmp.Or(p.By, b.by()), RenewalChain: p.Line, Grant: p.Grant, Renewable: new(bool), Imported: true, DER: p.DER,
	}
	if p.DER != nil {
		leaf, err := pemfile.ParseCertificate(p.DER)
		if err != nil || len(p.DER) > maxCertificateBytes || leaf.SerialNumber.Text(16) != c.Serial || !certs.SignedBy(leaf, b.own) {
			return nil, pkitypes.ErrBadRequest.WithHint("record %s does not contain a certificate issued by this CA with that serial number", c.Serial)
		}
		profile, names := certs.Classify(leaf)
		r.Profile, r.Hosts, r.NotBefore, r.NotAfter = cmp.Or(p.Profile, profile), names, leaf.NotBefore, leaf.NotAfter
		r.DN, r.Subject = leaf.Subject.String(), leaf.Subject.CommonName
		if dn, err := certs.SubjectOf(leaf); err == nil {
			r.DN, r.Subject = dn.String(), dn.CommonName()
		}
		// Imported certificates that have expired are not renewable. CRLs omit expired
		// certificates, so a revocation could go unnoticed.
		*r.Renewable = p.Renewable && r.Profile != "" && !leaf.IsCA && b.o.Now().Before(leaf.NotAfter)
	}
	r.Profile, r.DN, r.By = printable(cmp.Or(r.Profile, profileImported)), printable(r.DN), printable(r.By)
	for i := range r.Hosts {
		r.Hosts[i] = printable(r.Hosts[i])
	}
	return r, nil
}

// printable escapes control characters. Imported names have not been checked by a policy, and they
// are printed in listings.
func printable(s string) string {
	if !strings.ContainsFunc(s, unicode.IsControl) {
		return s
	}
	s = strconv.Quote(s)
	return s[1 : len(s)-1]
}
