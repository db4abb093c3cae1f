package authority

import (
	"context"
	"encoding/json"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
)

// SPIFFEBundle returns what relying parties of an authority trust, in SPIFFE's format. Like Trust it is public, and reads the state that this
// member has applied.
func (d *Describer) SPIFFEBundle(ctx context.Context, name string) (json.RawMessage, error) {
	n, err := d.directory.lookup(ctx, name, true)
	switch {
	case err != nil:
		return nil, err
	case n.Mode == pkitypes.ModeRole || !n.certify: // a root would vouch for other authorities too
		return nil, pkitypes.ErrBadRequest.WithHint("%s issues no SPIFFE ids: name an authority that holdfast ca init has made", n.Name)
	case n.Certificate() == nil:
		return nil, pkitypes.ErrWaiting.WithHint("have its request signed, then: holdfast ca accept %s", n.Name)
	}
	anchors, err := d.directory.Anchors(ctx, n)
	if err != nil {
		return nil, err
	}
	return certs.SPIFFEBundle(anchors, n.revision) // each step of a replacement writes the row
}
