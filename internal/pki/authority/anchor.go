package authority

import (
	"context"
	"crypto/x509"
	"fmt"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/state"
)

// anchorLevel is the feature level from which every member tells hosts the same anchor. Below it hosts would write ca.pem anew whenever another
// member answers.
const anchorLevel = state.RotationLevel

// trusted returns the certificate for relying parties of n: self-signed, so that every program takes it.
func (n *Named) trusted() *x509.Certificate {
	if n.anchor != nil {
		return n.anchor
	}
	return n.Chain[0]
}

// readAnchor reads the anchor in the row of an authority. One of a former certificate does not count.
func (n *Named) readAnchor(der []byte) error {
	if der == nil || len(n.Chain) == 0 {
		return nil
	}
	anchor, err := x509.ParseCertificate(der)
	if err != nil {
		return fmt.Errorf("the anchor of the authority %s: %w", n.Name, err)
	}
	if certs.AnchorFits(anchor, n.Chain[0]) {
		n.anchor = anchor
	}
	return nil
}

// keepAnchor makes the anchor of an authority that has another CA above it, if there is none yet. If the authority changes meanwhile, Maintain makes it
// later.
func (l *Lifecycle) keepAnchor(ctx context.Context, n *Named) error {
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
	anchor, err := certs.NewAnchor(certs.Source{Now: l.o.Now(), Rand: l.o.Rand}, own, key)
	if err != nil {
		return err
	}
	r := n.record
	r.Anchor = anchor.Raw
	row, err := putJSON(authorityKey(n.Name), r)
	if err != nil {
		return err
	}
	_, err = l.commit(ctx, l.o.System, []state.Compare{unchanged(row.Key, n.revision)}, row)
	return err
}

// anchored returns an authority with its anchor, before the first certificate is issued.
func (l *Lifecycle) anchored(ctx context.Context, name string) (*Named, error) {
	n, err := l.directory.Lookup(ctx, name)
	if err == nil {
		err = l.keepAnchor(ctx, n)
	}
	if err != nil {
		return nil, err
	}
	return l.directory.Lookup(ctx, name)
}
