package authority

import (
	"context"
	"encoding/json"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
)

// SPIFFEBundle returns the trust anchors of a CA as a SPIFFE bundle. Like Trust, it requires no
// authentication and reads this member's local state.
func (d *Describer) SPIFFEBundle(ctx context.Context, name string) (json.RawMessage, error) {
	n, err := d.directory.lookup(ctx, name, true)
	switch {
	case err != nil:
		return nil, err
	case n.Mode == pkitypes.ModeRole || !n.certify: // a root would also validate the certificates of other CAs
		return nil, pkitypes.ErrBadRequest.WithHint("%s does not issue SPIFFE IDs; specify a CA created with holdfast ca create", n.Name)
	case n.Certificate() == nil:
		return nil, pkitypes.ErrAwaitingCertificate.WithHint("get the CA's CSR signed, then run: holdfast ca accept %s", n.Name)
	}
	anchors, err := d.directory.Anchors(ctx, n)
	if err != nil {
		return nil, err
	}
	return certs.SPIFFEBundle(anchors, n.revision) // the revision increases with each rotation step
}
