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

// Portable is an authority outside a cluster, without its records. It is a secret.
type Portable struct {
	Chain      string         `json:"chain"`            // PEM, its own certificate first
	Key        string         `json:"key"`              // PKCS #8, PEM
	Anchor     []byte         `json:"anchor,omitempty"` // DER: see ca.NewAnchor
	Policy     certs.Policy   `json:"policy"`
	CRLURLs    []string       `json:"crlURLs,omitempty"`
	IssuerURLs []string       `json:"issuerURLs,omitempty"`
	OCSPURLs   []string       `json:"ocspURLs,omitempty"`
	CRLLife    certs.Duration `json:"crlLife,omitempty"`
	Ended      *time.Time     `json:"ended,omitempty"`
	ListNumber int64          `json:"listNumber"`        // its next revocation list has a higher number
	ListDate   time.Time      `json:"listDate,omitzero"` // and a later date
}

// Import says how far an import has come.
type Import struct {
	ID       string    `json:"id"`
	Since    time.Time `json:"since"`
	By       string    `json:"by"`
	Records  int64     `json:"records"`      // announced
	Done     int64     `json:"done"`         // received
	Issued   int64     `json:"certificates"` // that the cluster did not know
	Revoked  int64     `json:"revocations"`  // likewise
	Existed  bool      `json:"existed"`      // the authority was there, and has kept its settings
	Finished bool      `json:"finished"`
}

// importRow is the row of the last import under a name.
type importRow struct {
	Import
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

// Limits of an import.
const (
	MaxImport     = 10_000_000 // records
	MaxBatch      = 500        // records in one call of Add
	MaxListNumber = 1 << 62
)

const (
	actionImport = "authority import"
	// importLevel is the feature level from which every member goes on with the numbers of lists, and signs lists for a certificate without keyUsage.
	importLevel = state.SecretLevel
)

var errImport = fault.New(fault.Conflict, "the import cannot go on")

func importKey(name string) []byte { return []byte("import/" + name) }

// Check returns an error unless p can become an authority of that name in some cluster.
func (p *Portable) Check(name string, now time.Time) error {
	_, _, err := p.open(name, now)
	return err
}

func (p *Portable) open(name string, now time.Time) ([]*x509.Certificate, crypto.Signer, error) {
	settings := CreateRequest{Name: name, Mode: ModeExternal, CRLURLs: p.CRLURLs, IssuerURLs: p.IssuerURLs, OCSPURLs: p.OCSPURLs, CRLLife: time.Duration(p.CRLLife)}
	if err := cmp.Or(settings.check(), p.Policy.Check()); err != nil {
		return nil, nil, err
	}
	if p.ListNumber < 0 || p.ListNumber >= MaxListNumber {
		return nil, nil, ErrBadRequest.WithHint("the number of a revocation list is between 1 and 2^62")
	}
	chain, err := certs.ParseCertificates([]byte(p.Chain))
	if err != nil {
		return nil, nil, ErrBadRequest.WithHint("the chain: %v", err)
	}
	key, err := certs.ParseKey([]byte(p.Key))
	if err != nil {
		return nil, nil, ErrBadRequest.WithHint("the key is not PKCS #8 in PEM")
	}
	return chain, key, certs.CheckAdopted(now, chain, key.Public())
}

// Begin begins an import of so many records. One that was not finished under that name ends; what it has written stays.
func (m Mover) Begin(ctx context.Context, who policy.Principal, name string, p *Portable, records int64) (*Import, error) {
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
	if records < 0 || records > MaxImport {
		return nil, ErrBadRequest.WithHint("an import has at most %d records", MaxImport)
	}
	chain, _, err := p.open(name, m.o.Now())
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
	r := importRow{Import: Import{ID: hex.EncodeToString(id[:]), Since: m.o.Now().UTC(), By: who.String(), Records: records}, Certificate: chain[0].Raw}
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
			return ErrBadRequest.WithHint("that key is one of the cluster's own")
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
			taken = ErrAuthorityExists.WithHint("%s has another key or subject: choose another name", name)
		}
		return nil
	})
	return same, cmp.Or(err, taken)
}

// step commits what plan returns, with the changes that it makes in the row of the import. plan returns errStop for a step that was taken before.
func (m Mover) step(ctx context.Context, who policy.Principal, name, id string, plan func(*importRow) ([]state.Compare, []*state.Put, error)) (*Import, error) {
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
	return nil, ErrMoved
}

// Finish ends an import whose records have all come. From then on the authority is there.
func (m Mover) Finish(ctx context.Context, who policy.Principal, name, id string, p *Portable) (*Import, error) {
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

func (m Mover) finish(ctx context.Context, who policy.Principal, name string, p *Portable, r *importRow) ([]state.Compare, []*state.Put, error) {
	chain, key, err := p.open(name, m.o.Now())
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
func (m Mover) record(ctx context.Context, who policy.Principal, p *Portable, chain []*x509.Certificate, key crypto.Signer) (authorityRecord, error) {
	src := certs.Source{Now: m.o.Now(), Rand: m.o.Rand}
	r := authorityRecord{
		Mode: ModeExternal, Created: src.Now, By: who.String(), Chain: ders(chain), Policy: p.Policy, Imported: true,
		CRLURLs: p.CRLURLs, IssuerURLs: p.IssuerURLs, OCSPURLs: p.OCSPURLs, CRLLife: cmp.Or(p.CRLLife, certs.Duration(defaultCRLLife)),
	}
	if p.Ended != nil {
		r.Ended, r.Policy.Profiles = &endRecord{At: *p.Ended, By: who.String(), Profiles: p.Policy.Profiles}, nil
	}
	if p.Anchor != nil {
		anchor, err := x509.ParseCertificate(p.Anchor)
		if err != nil || !certs.IsRoot(anchor) || !certs.AnchorFits(anchor, chain[0]) {
			return r, ErrBadRequest.WithHint("the anchor is not one of this authority")
		}
		r.Anchor = p.Anchor
	}
	services, err := m.row(ctx, rootKey(servicesName))
	switch {
	case err != nil:
	case certs.IsRoot(chain[0]):
		r.Mode = ModeSelfSigned
	case len(chain) == 2 && bytes.Equal(chain[1].Raw, services):
		r.Mode = ModeInternal
	default:
		r.Request, err = certs.RequestAgain(src, key, chain[0])
	}
	return r, err
}
