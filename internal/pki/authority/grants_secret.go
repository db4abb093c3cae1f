package authority

import (
	"context"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/storage"
)

// JoinTokenSpans returns the parts of caspace.TokenRows that hold no secret of a grant.
func JoinTokenSpans() []storage.Span {
	return []storage.Span{
		{Start: []byte(caspace.TokenRows), End: []byte(authKeyPrefix)},
		{Start: []byte(caspace.TokenRows + "cfssl0"), End: grantTokenKey("")}, // IDs are hexadecimal
	}
}

// invalidated reports whether a restore or a failover has deleted the request token or the cfssl key
// of a grant that would otherwise be usable.
func (b *base) invalidated(ctx context.Context, g *pkitypes.Grant) (bool, error) {
	if g.Client || g.OIDC != nil || !g.HasUsesLeft(b.o.Now()) {
		return false, nil
	}
	secret := grantTokenKey(g.ID)
	if g.CFSSL {
		secret = []byte(authKeyPrefix + g.ID)
	}
	kv, err := b.space.Get(ctx, secret, true)
	return kv == nil, err
}
