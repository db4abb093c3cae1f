package authority

import (
	"context"
	"encoding/json"
	"io"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const actionExport = "authority export"

// Export writes a named CA as JSON lines: a Portable, the compromised keys, the revocations and the
// certificates. The output includes everything that was committed before the call. The output
// contains the private key, so the writer that begin returns must encrypt the data. begin is not
// called if the request is rejected.
func (m Mover) Export(ctx context.Context, who policy.Principal, name string, begin func() (io.Writer, error)) error {
	if err := m.o.Core.Require(who, policy.CATransfer, actionExport); err != nil {
		return err
	}
	n, err := m.directory.Lookup(ctx, name)
	if err != nil {
		return err
	}
	p, err := m.portable(ctx, n)
	if err != nil {
		m.o.Core.RecordRefusal(who, actionExport, err)
		return err
	}
	w, err := begin()
	if err != nil {
		return err
	}
	if err := m.recordExport(ctx, who, n); err != nil {
		return err
	}
	enc, issuer := json.NewEncoder(w), certs.KeyDigest(n.Certificate())
	if err := enc.Encode(p); err != nil {
		return err
	}
	// The certificates come last, so that an import into an active CA never makes one briefly valid
	// or renewable. A CA refuses every compromised key, whichever CA certified it.
	err = m.space.Scan(ctx, caspace.Prefix(caspace.CompromisedRows), false, func(kv *mvcc.KV) error {
		return enc.Encode(pkitypes.PortableRecord{CompromisedKey: strings.TrimPrefix(string(kv.Key), caspace.CompromisedRows)})
	})
	if err != nil {
		return err
	}
	span := revokedSpan(issuer, "")
	err = m.space.Scan(ctx, span, false, caspace.JSON(func(kv *mvcc.KV, r revokedRecord) error {
		return enc.Encode(pkitypes.PortableRecord{Serial: strings.TrimPrefix(string(kv.Key), string(span.Start)), RevokedAt: r.At, Reason: r.Reason, RevokedBy: r.By})
	}))
	if err != nil {
		return err
	}
	return m.records.eachIssued(ctx, issuer, func(serial string, r *issuedRecord) (bool, error) {
		out := pkitypes.PortableRecord{Serial: serial, DER: r.DER, Profile: r.Profile, By: r.By, Line: r.RenewalChain, Grant: r.Grant, Renewable: r.renewable(n)}
		if r.DER == nil {
			out.DN, out.CommonName, out.NotAfter = r.DN, r.Subject, r.NotAfter
		}
		return true, enc.Encode(out)
	})
}

func (m Mover) portable(ctx context.Context, n *CA) (*pkitypes.Portable, error) {
	switch {
	case n.builtin():
		return nil, pkitypes.ErrBadRequest.WithHint("%s is a built-in CA and can be copied only with the whole cluster; use `holdfast backup create TO`", n.Name)
	case n.keyless:
		return nil, pkitypes.ErrBadRequest.WithHint("%s has been rotated and its key has been deleted; use the name %s instead", n.Name, n.baseName())
	}
	key, err := m.signers.signer(ctx, n)
	if err != nil {
		return nil, err
	}
	text, err := certs.EncodeKey(key)
	if err != nil {
		return nil, err
	}
	floor := n.record.Lists
	list, _, err := m.crls.readRecord(ctx, certs.KeyDigest(n.Certificate()), false)
	if err != nil {
		return nil, err
	}
	if list != nil {
		floor = floor.raise(list.Number, list.This)
	}
	p := &pkitypes.Portable{
		Chain: string(certs.EncodeCertificates(n.Chain...)), Key: string(text), Policy: n.Policy, Ended: n.Ended, ListNumber: floor.Number, ListDate: floor.This,
		CRLURLs: n.CRLURLs, IssuerURLs: n.IssuerURLs, OCSPURLs: n.OCSPURLs, CRLLife: certs.Duration(n.CRLLife),
	}
	if n.anchor != nil {
		p.Anchor = n.anchor.Raw
	}
	return p, nil
}
