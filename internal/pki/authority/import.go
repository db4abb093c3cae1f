package authority

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Mover imports CAs into the cluster and exports them.
//
// An import has three steps. Any member can perform each step, and each step can be retried. Begin
// announces the number of records, Add writes them, and Finish stores the CA and its key once all
// records have arrived. This order ensures that no CRL is signed from an incomplete set of
// revocations. An import only adds data: it never modifies a record or undoes a revocation.
type Mover struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	signers   *signers
	records   *records
	crls      *CRLs
	lifecycle *Lifecycle
}

// importRow is the row of the most recent import under a name.
type importRow struct {
	pkitypes.Import
	Certificate []byte `json:"certificate"` // the CA certificate, DER

	revision int64
}

// crlFloor holds the number and date of the last CRL that a CA signed outside this cluster.
type crlFloor struct {
	Number int64     `json:"number"`
	This   time.Time `json:"thisUpdate,omitzero"`
}

// raise returns f with its number and date raised to at least the given values.
func (f crlFloor) raise(number int64, this time.Time) crlFloor {
	if f.Number = max(f.Number, number); this.After(f.This) {
		f.This = this
	}
	return f
}

const (
	actionImport = "authority import"
	// importLevel is the feature level from which all members continue the CRL numbering of an
	// imported CA, and can sign CRLs for a CA certificate without keyUsage.
	importLevel = state.SecretLevel
)

var errImport = fault.New(fault.Conflict, "the import cannot continue")

func importKey(name string) []byte { return []byte(caspace.ImportRows + name) }

// CheckPortable returns an error unless p is valid for import under the given name. It performs
// only the checks that do not depend on a cluster.
func CheckPortable(p *pkitypes.Portable, name string, now time.Time) error {
	_, _, err := openPortable(p, name, now)
	return err
}

func openPortable(p *pkitypes.Portable, name string, now time.Time) ([]*x509.Certificate, crypto.Signer, error) {
	settings := CreateRequest{Name: name, Mode: pkitypes.ModeExternal, CRLURLs: p.CRLURLs, IssuerURLs: p.IssuerURLs, OCSPURLs: p.OCSPURLs, CRLLife: time.Duration(p.CRLLife)}
	if err := cmp.Or(settings.Check(), p.Policy.Check()); err != nil {
		return nil, nil, err
	}
	if p.ListNumber < 0 || p.ListNumber >= pkitypes.MaxCRLNumber {
		return nil, nil, pkitypes.ErrBadRequest.WithHint("the CRL number must be between 1 and 2^62")
	}
	chain, err := certs.ParseCertificates([]byte(p.Chain))
	if err != nil {
		return nil, nil, pkitypes.ErrBadRequest.WithHint("invalid certificate chain: %v", err)
	}
	key, err := certs.ParseKey([]byte(p.Key))
	if err != nil {
		return nil, nil, pkitypes.ErrBadRequest.WithHint("the key must be in PEM-encoded PKCS #8 format")
	}
	return chain, key, certs.CheckImported(now, chain, key.Public())
}

// Begin starts an import of the given number of records. It aborts any unfinished import under the
// same name, but keeps the records that the aborted import has written.
func (m Mover) Begin(ctx context.Context, who policy.Principal, name string, p *pkitypes.Portable, records int64) (*pkitypes.Import, error) {
	if err := cmp.Or(m.o.Core.Require(who, policy.CATransfer, actionImport), m.own.ready()); err != nil {
		return nil, err
	}
	s, err := m.o.Core.Status(ctx, m.o.System)
	if err != nil {
		return nil, err
	}
	if s.FeatureLevel < importLevel {
		return nil, errImport.WithHint("upgrade all members to this release and finish the upgrade; see: holdfast upgrade status")
	}
	if records < 0 || records > pkitypes.MaxImport {
		return nil, pkitypes.ErrBadRequest.WithHint("an import can contain at most %d records", pkitypes.MaxImport)
	}
	chain, _, err := openPortable(p, name, m.o.Now())
	if err != nil {
		return nil, err
	}
	if _, err := m.findExisting(ctx, name, chain[0]); err != nil {
		return nil, err
	}
	var id [8]byte
	if _, err := io.ReadFull(m.o.Rand, id[:]); err != nil {
		return nil, err
	}
	if err := m.o.Core.RecordControl(who, actionImport, fmt.Sprintf("%s begins: %v, issuer %s, %d records", name, chain[0].Subject, certs.KeyDigest(chain[0]), records)); err != nil {
		return nil, err
	}
	r := importRow{ID: hex.EncodeToString(id[:]), Since: m.o.Now().UTC(), By: who.String(), Records: records, Certificate: chain[0].Raw}
	_, err = m.commitJSON(ctx, who, importKey(name), r)
	return &r.Import, err
}

// findExisting returns the CA with the given name if it has the same key as own, or nil if neither
// the name nor the key is in use. Records and CRLs are stored by key, so two CAs must never share a
// key.
func (m Mover) findExisting(ctx context.Context, name string, own *x509.Certificate) (same *CA, err error) {
	err = m.space.Scan(ctx, caspace.Prefix(caspace.RootRows), false, func(kv *mvcc.KV) error {
		if bytes.Contains(kv.Value, own.RawSubjectPublicKeyInfo) {
			return pkitypes.ErrBadRequest.WithHint("the key belongs to a built-in CA of this cluster")
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	var taken error
	err = m.space.Scan(ctx, caspace.Prefix(caspace.AuthorityRows), false, func(kv *mvcc.KV) error {
		n, err := parseCA(kv)
		if err != nil {
			return err
		}
		c := n.Certificate()
		switch sameKey := c != nil && certs.KeyDigest(c) == certs.KeyDigest(own); {
		case sameKey && n.former:
			return errImport.WithHint("the key belonged to CA %s and has been rotated out", n.baseName())
		case sameKey && n.Name != name:
			return errImport.WithHint("CA %s already has this key; import under that name to add the missing records", n.Name)
		case sameKey && bytes.Equal(c.RawSubject, own.RawSubject):
			same = n
		case n.Name == name:
			taken = pkitypes.ErrAuthorityExists.WithHint("%s has a different key or subject; choose another name", name)
		}
		return nil
	})
	return same, cmp.Or(err, taken)
}

// step commits the conditions and rows that plan returns, together with plan's changes to the
// import row. plan returns caspace.ErrStop if the step has already been performed.
func (m Mover) step(ctx context.Context, who policy.Principal, name, id string, plan func(*importRow) ([]state.Compare, []*state.Put, error)) (*pkitypes.Import, error) {
	if err := m.o.Core.Require(who, policy.CATransfer, actionImport); err != nil {
		return nil, err
	}
	for range 20 {
		r, err := m.directory.importOf(ctx, name, false)
		if err != nil {
			return nil, err
		}
		if r == nil || r.ID != id {
			return nil, errImport.WithHint("the import was never started, or a newer import under the same name has replaced it")
		}
		conditions, puts, err := plan(r)
		if errors.Is(err, caspace.ErrStop) {
			return &r.Import, nil
		}
		if err != nil {
			return nil, err
		}
		row, err := putJSON(importKey(name), r)
		if err != nil {
			return nil, err
		}
		if done, err := m.commit(ctx, who, append(conditions, caspace.Unchanged(row.Key, r.revision)), append(puts, row)...); err != nil || done {
			return &r.Import, err
		}
	}
	return nil, pkitypes.ErrConcurrentChange
}

// Finish completes an import after all of its records have arrived, and makes the CA available.
func (m Mover) Finish(ctx context.Context, who policy.Principal, name, id string, p *pkitypes.Portable) (*pkitypes.Import, error) {
	out, err := m.step(ctx, who, name, id, func(r *importRow) ([]state.Compare, []*state.Put, error) { return m.finish(ctx, who, name, p, r) })
	if err != nil {
		return nil, err
	}
	m.o.Log.Info("imported a CA", "name", name, "certificates", out.Issued, "revocations", out.Revoked, "by", who.String())
	_, err = m.lifecycle.activate(ctx, name)
	return out, err
}

func (m Mover) finish(ctx context.Context, who policy.Principal, name string, p *pkitypes.Portable, r *importRow) ([]state.Compare, []*state.Put, error) {
	chain, key, err := openPortable(p, name, m.o.Now())
	switch {
	case err != nil:
		return nil, nil, err
	case !bytes.Equal(chain[0].Raw, r.Certificate):
		return nil, nil, errImport.WithHint("the import was started with a different certificate")
	case r.Finished:
		return nil, nil, caspace.ErrStop
	case r.Done != r.Records:
		return nil, nil, errImport.WithHint("only %d of %d records were received; run the import again", r.Done, r.Records)
	}
	changed := changedKey(certs.KeyDigest(chain[0]))
	before, err := m.space.Get(ctx, changed, false) // read first, so that concurrent imports of one key under two names conflict
	if err != nil {
		return nil, nil, err
	}
	n, err := m.findExisting(ctx, name, chain[0])
	if err != nil {
		return nil, nil, err
	}
	puts := []*state.Put{caspace.Put(changed, nil)}
	if r.Finished, r.Existed = true, n != nil; n == nil {
		n = new(CA)
		if n.record, err = m.record(ctx, who, p, chain, key); err != nil {
			return nil, nil, err
		}
		secret, err := m.signers.sealKey("authority/"+name, key)
		if err != nil {
			return nil, nil, err
		}
		puts = append(puts, secret)
	}
	n.record.Lists = n.record.Lists.raise(p.ListNumber, p.ListDate)
	row, err := putJSON(authorityKey(name), n.record)
	if err != nil {
		return nil, nil, err
	}
	err = m.o.Core.RecordControl(who, actionImport, fmt.Sprintf("%s ends: %d new certificates, %d new revocations", name, r.Issued, r.Revoked))
	return []state.Compare{caspace.Unchanged(row.Key, n.revision), caspace.Unchanged(changed, caspace.Revision(before))}, append(puts, row), err
}

// record returns the row for an imported CA. A CA that was internal in another cluster becomes
// external, because its services root remains in that cluster.
func (m Mover) record(ctx context.Context, who policy.Principal, p *pkitypes.Portable, chain []*x509.Certificate, key crypto.Signer) (authorityRecord, error) {
	src := m.source()
	r := authorityRecord{
		Mode: pkitypes.ModeExternal, Created: src.Now, By: who.String(), Chain: ders(chain), Policy: p.Policy, Imported: true,
		CRLURLs: p.CRLURLs, IssuerURLs: p.IssuerURLs, OCSPURLs: p.OCSPURLs, CRLLife: cmp.Or(p.CRLLife, certs.Duration(defaultCRLLife)),
	}
	if p.Ended != nil {
		r.Ended, r.Policy.Profiles = &disabledRecord{At: *p.Ended, By: who.String(), Profiles: p.Policy.Profiles}, nil
	}
	if p.Anchor != nil {
		anchor, err := pemfile.ParseCertificate(p.Anchor)
		if err != nil || !certs.IsRoot(anchor) || !certs.AnchorMatches(anchor, chain[0]) {
			return r, pkitypes.ErrBadRequest.WithHint("the trust anchor does not belong to this CA")
		}
		r.Anchor = p.Anchor
	}
	services, err := m.row(ctx, rootKey(servicesName))
	switch {
	case err != nil:
	case certs.IsRoot(chain[0]):
		r.Mode = pkitypes.ModeSelfSigned
	case len(chain) == 2 && bytes.Equal(chain[1].Raw, services):
		r.Mode = pkitypes.ModeInternal
	default:
		r.Request, err = certs.NewRenewalRequest(src, key, chain[0])
	}
	return r, err
}
