package authority

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// retiredIssuers returns the rotated issuers whose keys have been deleted. Certificates from these
// issuers can still be renewed, so that hosts that were offline during the rotation can obtain new
// certificates. Only issuers whose names begin with prefix are read.
func (d *Directory) retiredIssuers(ctx context.Context, prefix string) ([]*CA, error) {
	all := slices.DeleteFunc(slices.Clone(d.own.current().retired), func(n *CA) bool { return !strings.HasPrefix(n.Name, prefix) })
	err := d.space.Scan(ctx, caspace.Prefix(caspace.AuthorityRows+prefix), true, func(kv *mvcc.KV) error {
		n, err := parseCA(kv)
		if err == nil && n.keyless {
			all = append(all, n)
		}
		return err
	})
	return all, err
}

// lookupRetired is like Lookup, but also finds built-in issuers whose keys have been deleted.
func (d *Directory) lookupRetired(ctx context.Context, name string) (*CA, error) {
	retired := d.own.current().retired
	if i := slices.IndexFunc(retired, func(n *CA) bool { return n.Name == name }); i >= 0 {
		return retired[i], nil
	}
	return d.Lookup(ctx, name)
}

// revocable returns the generations of n whose certificates are still accepted or renewable.
func (d *Directory) revocable(ctx context.Context, n *CA) ([]*CA, error) {
	all, err := d.generations(ctx, n)
	if err != nil {
		return nil, err
	}
	retired, err := d.retiredIssuers(ctx, n.Name+".")
	for _, r := range retired {
		if r.allowsRenewal() {
			former := *r
			former.Policy, former.keyless = n.Policy, true // the current policy determines how long they are renewable
			all = append(all, &former)
		}
	}
	return all, err
}

// checkPresented returns an error unless the presented certificate matches the record. The issuer's
// signature is not sufficient proof, because the issuer's key may have been rotated after a
// compromise.
func (r *issuedRecord) checkPresented(presented *x509.Certificate, issuer *CA) error {
	if r.DER == nil && !issuer.former { // old records do not contain the certificate
		return nil
	}
	if r.DER != nil {
		recorded, err := pemfile.ParseCertificate(r.DER)
		if err != nil {
			return fmt.Errorf("failed to decode the record of certificate %x: %w", presented.SerialNumber, err)
		}
		if bytes.Equal(recorded.RawTBSCertificate, presented.RawTBSCertificate) {
			return nil
		}
	}
	return pkitypes.ErrUnknownIssuer.WithHint("the certificate does not match the record for its serial number; ask an admin for a new certificate (holdfast cert issue %s)", issuer.baseName())
}
