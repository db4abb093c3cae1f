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
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Mover brings authorities into the cluster, and copies them out.
//
// An import has three steps, each of which any member takes, and may be asked for twice. Begin says how many records will come, Add writes them,
// and Finish writes the authority and its key once all are there. So nothing signs a revocation list from half of the revocations. An import only
// adds: it changes no record and takes back no revocation.
type Mover struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	signers   *signers
	records   *records
	lists     *CRLs
	lifecycle *Lifecycle
}

// importRow is the row of the last import under a name.
type importRow struct {
	pkitypes.Import
	Certificate []byte `json:"certificate"` // the authority's, DER

	revision int64
}

// listFloor is the last revocation list that an authority has made elsewhere.
type listFloor struct {
	Number int64     `json:"number"`
	This   time.Time `json:"thisUpdate,omitzero"`
}

// raise returns the higher number and the later date.
func (f listFloor) raise(number int64, this time.Time) listFloor {
	if f.Number = max(f.Number, number); this.After(f.This) {
		f.This = this
	}
	return f
}

const (
	actionImport = "authority import"
	// importLevel is the feature level from which every member goes on with the numbers of lists, and signs lists for a certificate without keyUsage.
	importLevel = state.SecretLevel
)

var errImport = fault.New(fault.Conflict, "the import cannot go on")

func importKey(name string) []byte { return []byte("import/" + name) }

// CheckPortable returns an error unless p can become an authority of that name in some cluster.
func CheckPortable(p *pkitypes.Portable, name string, now time.Time) error {
	_, _, err := openPortable(p, name, now)
	return err
}

func openPortable(p *pkitypes.Portable, name string, now time.Time) ([]*x509.Certificate, crypto.Signer, error) {
	settings := CreateRequest{Name: name, Mode: pkitypes.ModeExternal, CRLURLs: p.CRLURLs, IssuerURLs: p.IssuerURLs, OCSPURLs: p.OCSPURLs, CRLLife: time.Duration(p.CRLLife)}
	if err := cmp.Or(settings.check(), p.Policy.Check()); err != nil {
		return nil, nil, err
	}
	if p.ListNumber < 0 || p.ListNumber >= pkitypes.MaxListNumber {
		return nil, nil, pkitypes.ErrBadRequest.WithHint("the number of a revocation list is between 1 and 2^62")
	}
	chain, err := certs.ParseCertificates([]byte(p.Chain))
	if err != nil {
		return nil, nil, pkitypes.ErrBadRequest.WithHint("the chain: %v", err)
	}
	key, err := certs.ParseKey([]byte(p.Key))
	if err != nil {
		return nil, nil, pkitypes.ErrBadRequest.WithHint("the key is not PKCS #8 in PEM")
	}
	return chain, key, certs.CheckAdopted(now, chain, key.Public())
}

// Begin begins an import of so many records. One that was not finished under that name ends; what it has written stays.
func (m Mover) Begin(ctx context.Context, who policy.Principal, name string, p *pkitypes.Portable, records int64) (*pkitypes.Import, error) {
	if err := cmp.Or(m.mayAdminister(who, actionImport), m.own.ready()); err != nil {
		return nil, err
	}
	s, err := m.o.Core.Status(ctx, m.o.System)
	if err != nil {
		return nil, err
	}
	if s.FeatureLevel < importLevel {
		return nil, errImport.WithHint("it needs every member on this release, and a finished upgrade: holdfast upgrade status")
	}
	if records < 0 || records > pkitypes.MaxImport {
		return nil, pkitypes.ErrBadRequest.WithHint("an import has at most %d records", pkitypes.MaxImport)
	}
	chain, _, err := openPortable(p, name, m.o.Now())
	if err != nil {
		return nil, err
	}
	if _, err := m.present(ctx, name, chain[0]); err != nil {
		return nil, err
	}
	var id [8]byte
	if _, err := io.ReadFull(m.o.Rand, id[:]); err != nil {
		return nil, err
	}
	if err := m.o.Core.RecordControl(who, actionImport, fmt.Sprintf("%s begins: %v, issuer %s, %d records", name, chain[0].Subject, certs.KeyDigest(chain[0]), records)); err != nil {
		return nil, err
	}
	r := importRow{Import: pkitypes.Import{ID: hex.EncodeToString(id[:]), Since: m.o.Now().UTC(), By: who.String(), Records: records}, Certificate: chain[0].Raw}
	row, err := putJSON(importKey(name), r)
	if err == nil {
		_, err = m.commit(ctx, who, nil, row)
	}
	return &r.Import, err
}

// present returns the authority of that name if it has the key of own; nil if neither the name nor the key is in use. Records and lists belong
// to a key, so no two authorities may share one.
func (m Mover) present(ctx context.Context, name string, own *x509.Certificate) (same *Named, err error) {
	err = m.scan(ctx, storage.Span{Start: rootKey(""), End: []byte("root0")}, false, func(kv *mvcc.KV) error {
		if bytes.Contains(kv.Value, own.RawSubjectPublicKeyInfo) {
			return pkitypes.ErrBadRequest.WithHint("that key is one of the cluster's own")
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	var taken error
	err = m.scan(ctx, storage.Span{Start: []byte(authorityPrefix), End: []byte(authorityEnd)}, false, func(kv *mvcc.KV) error {
		n, err := parseNamed(kv)
		if err != nil {
			return err
		}
		c := n.Certificate()
		switch sameKey := c != nil && certs.KeyDigest(c) == certs.KeyDigest(own); {
		case sameKey && n.former:
			return errImport.WithHint("that key was the one of %s, and has been replaced", n.successor())
		case sameKey && n.Name != name:
			return errImport.WithHint("the authority %s has that key: import under that name to add what it lacks", n.Name)
		case sameKey && bytes.Equal(c.RawSubject, own.RawSubject):
			same = n
		case n.Name == name:
			taken = pkitypes.ErrAuthorityExists.WithHint("%s has another key or subject: choose another name", name)
		}
		return nil
	})
	return same, cmp.Or(err, taken)
}

// step commits what plan returns, with the changes that it makes in the row of the import. plan returns errStop for a step that was taken before.
func (m Mover) step(ctx context.Context, who policy.Principal, name, id string, plan func(*importRow) ([]state.Compare, []*state.Put, error)) (*pkitypes.Import, error) {
	if err := m.mayAdminister(who, actionImport); err != nil {
		return nil, err
	}
	for range 20 {
		r, err := m.directory.importOf(ctx, name, false)
		if err != nil {
			return nil, err
		}
		if r == nil || r.ID != id {
			return nil, errImport.WithHint("it has not begun, or another one has begun under that name since")
		}
		conditions, puts, err := plan(r)
		if errors.Is(err, errStop) {
			return &r.Import, nil
		}
		if err != nil {
			return nil, err
		}
		row, err := putJSON(importKey(name), r)
		if err != nil {
			return nil, err
		}
		if done, err := m.commit(ctx, who, append(conditions, unchanged(row.Key, r.revision)), append(puts, row)...); err != nil || done {
			return &r.Import, err
		}
	}
	return nil, pkitypes.ErrMoved
}

// Finish ends an import whose records have all come. From then on the authority is there.
func (m Mover) Finish(ctx context.Context, who policy.Principal, name, id string, p *pkitypes.Portable) (*pkitypes.Import, error) {
	out, err := m.step(ctx, who, name, id, func(r *importRow) ([]state.Compare, []*state.Put, error) { return m.finish(ctx, who, name, p, r) })
	if err != nil {
		return nil, err
	}
	m.o.Log.Info("imported an authority", "name", name, "certificates", out.Issued, "revocations", out.Revoked, "by", who.String())
	n, err := m.lifecycle.anchored(ctx, name)
	if err == nil {
		m.lists.tryRenewCRL(ctx, n)
	}
	return out, err
}

func (m Mover) finish(ctx context.Context, who policy.Principal, name string, p *pkitypes.Portable, r *importRow) ([]state.Compare, []*state.Put, error) {
	chain, key, err := openPortable(p, name, m.o.Now())
	switch {
	case err != nil:
		return nil, nil, err
	case !bytes.Equal(chain[0].Raw, r.Certificate):
		return nil, nil, errImport.WithHint("it has begun with another certificate")
	case r.Finished:
		return nil, nil, errStop
	case r.Done != r.Records:
		return nil, nil, errImport.WithHint("%d of %d records have come: import again", r.Done, r.Records)
	}
	changed := changedKey(certs.KeyDigest(chain[0]))
	before, err := m.kv(ctx, changed) // read first: of two imports of one key under two names, the second must see the first
	if err != nil {
		return nil, nil, err
	}
	n, err := m.present(ctx, name, chain[0])
	if err != nil {
		return nil, nil, err
	}
	puts := []*state.Put{put(changed, nil)}
	if r.Finished, r.Existed = true, n != nil; n == nil {
		n = new(Named)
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
	return []state.Compare{unchanged(row.Key, n.revision), unchanged(changed, revisionOf(before))}, append(puts, row), err
}

// record returns the row of an imported authority. One that was internal in another cluster is external here: the root above it has stayed there.
func (m Mover) record(ctx context.Context, who policy.Principal, p *pkitypes.Portable, chain []*x509.Certificate, key crypto.Signer) (authorityRecord, error) {
	src := certs.Source{Now: m.o.Now(), Rand: m.o.Rand}
	r := authorityRecord{
		Mode: pkitypes.ModeExternal, Created: src.Now, By: who.String(), Chain: ders(chain), Policy: p.Policy, Imported: true,
		CRLURLs: p.CRLURLs, IssuerURLs: p.IssuerURLs, OCSPURLs: p.OCSPURLs, CRLLife: cmp.Or(p.CRLLife, certs.Duration(defaultCRLLife)),
	}
	if p.Ended != nil {
		r.Ended, r.Policy.Profiles = &endRecord{At: *p.Ended, By: who.String(), Profiles: p.Policy.Profiles}, nil
	}
	if p.Anchor != nil {
		anchor, err := x509.ParseCertificate(p.Anchor)
		if err != nil || !certs.IsRoot(anchor) || !certs.AnchorFits(anchor, chain[0]) {
			return r, pkitypes.ErrBadRequest.WithHint("the anchor is not one of this authority")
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
		r.Request, err = certs.RequestAgain(src, key, chain[0])
	}
	return r, err
}
