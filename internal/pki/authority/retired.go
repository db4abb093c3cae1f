package authority

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// retiredIssuers returns the replaced issuers whose keys are gone. What they have issued is still renewed, for hosts that were off.
func (d *Directory) retiredIssuers(ctx context.Context) ([]*Named, error) {
	all := slices.Clone(d.own.current().retired)
	err := d.scan(ctx, storage.Span{Start: []byte(authorityPrefix), End: []byte(authorityEnd)}, true, func(kv *mvcc.KV) error {
		n, err := parseNamed(kv)
		if err == nil && n.keyless {
			all = append(all, n)
		}
		return err
	})
	return all, err
}

// lookupRetired is Lookup, but also finds the cluster's own issuers whose keys are gone.
func (d *Directory) lookupRetired(ctx context.Context, name string) (*Named, error) {
	retired := d.own.current().retired
	if i := slices.IndexFunc(retired, func(n *Named) bool { return n.Name == name }); i >= 0 {
		return retired[i], nil
	}
	return d.Lookup(ctx, name)
}

// revocable returns the generations of n whose certificates are accepted or renewed.
func (d *Directory) revocable(ctx context.Context, n *Named) ([]*Named, error) {
	all, err := d.generations(ctx, n)
	if err != nil {
		return nil, err
	}
	retired, err := d.retiredIssuers(ctx)
	for _, r := range retired {
		if r.successor() == n.Name && r.renewed() {
			former := *r
			former.Policy, former.keyless = n.Policy, true // the present policy says how long they are renewed
			all = append(all, &former)
		}
	}
	return all, err
}

// checkShown returns an error unless a certificate is the one on record. The issuer's signature does not prove that: its key may have been
// replaced because somebody else has it.
func (r *issuedRecord) checkShown(shown *x509.Certificate, issuer *Named) error {
	if r.DER == nil && !issuer.former { // an old record
		return nil
	}
	if r.DER != nil {
		recorded, err := x509.ParseCertificate(r.DER)
		if err != nil {
			return fmt.Errorf("the row of the certificate %x: %w", shown.SerialNumber, err)
		}
		if bytes.Equal(recorded.RawTBSCertificate, shown.RawTBSCertificate) {
			return nil
		}
	}
	return pkitypes.ErrForeign.WithHint("the record of its serial number does not have this certificate: an admin can issue a new one (holdfast ca issue %s)", issuer.successor())
}
