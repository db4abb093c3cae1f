package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/store/state"
)

// anchorLevel is the feature level from which all members send hosts the same trust anchor. Below
// this level, hosts would rewrite ca.pem whenever a different member responds.
const anchorLevel = state.RotationLevel

// trustAnchor returns the certificate that relying parties of n should trust. The certificate is
// self-signed so that all TLS libraries accept it as a trust anchor.
func (n *CA) trustAnchor() *x509.Certificate {
	return cmp.Or(n.anchor, n.Chain[0])
}

// readAnchor parses the trust anchor stored in a CA's row. It ignores an anchor that was created
// for an earlier certificate of the CA.
func (n *CA) readAnchor(der []byte) error {
	if der == nil || len(n.Chain) == 0 {
		return nil
	}
	anchor, err := pemfile.ParseCertificate(der)
	if err != nil {
		return fmt.Errorf("failed to parse the trust anchor of CA %s: %w", n.Name, err)
	}
	if certs.AnchorMatches(anchor, n.Chain[0]) {
		n.anchor = anchor
	}
	return nil
}

// ensureAnchor creates the trust anchor of an intermediate CA if it does not have one. If the CA is
// modified concurrently, Maintain creates the anchor later.
func (l *Lifecycle) ensureAnchor(ctx context.Context, n *CA) error {
	own := n.Certificate()
	if own == nil || n.anchor != nil || n.keyless || n.Mode != pkitypes.ModeInternal && n.Mode != pkitypes.ModeExternal || certs.IsRoot(own) || !l.o.Now().Before(own.NotAfter) {
		return nil
	}
	s, err := l.o.Core.Status(ctx, l.o.System)
	if err != nil || s.FeatureLevel < anchorLevel {
		return err
	}
	key, err := l.signers.signer(ctx, n)
	if err != nil {
		return err
	}
	anchor, err := certs.NewAnchor(l.source(), own, key)
	if err != nil {
		return err
	}
	r := n.record
	r.Anchor = anchor.Raw
	_, err = l.update(ctx, l.o.System, authorityKey(n.Name), n.revision, r)
	return err
}

// activate looks up a CA that has just been stored, ensures that it has a trust anchor before it
// issues its first certificate, and renews its CRL.
func (l *Lifecycle) activate(ctx context.Context, name string) (*CA, error) {
	n, err := l.directory.Lookup(ctx, name)
	if err == nil {
		err = l.ensureAnchor(ctx, n)
	}
	if err != nil {
		return nil, err
	}
	if n, err = l.directory.Lookup(ctx, name); err != nil {
		return nil, err
	}
	l.crls.tryRenewCRL(ctx, n)
	return n, nil
}
