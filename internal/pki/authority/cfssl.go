package authority

import (
	"context"
	"encoding/json"
	"fmt"
	"io"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// cfssl authenticates a request by an HMAC, so the cluster needs the key of such a grant itself, where a hash is enough for a token. The rows are among
// those of tokens, which a restored cluster does not accept.
const (
	authKeyPrefix  = tokenPrefix + "cfssl/"
	authKeyPurpose = "cfssl auth key"
)

// maxAuthKeys bounds the work for a request of a stranger: cfssl does not say which key it has used, so all are tried.
const maxAuthKeys = 100

var errAuthKey = fault.New(fault.Unauthenticated, "the auth key is wrong, or its grant is expired or revoked").WithHint("ask an admin for another one (holdfast ca grant --cfssl)")

// authKeyRecord is the row of a key. It is JSON because joining reads all rows of tokens as that.
type authKeyRecord struct {
	Grant     string `json:"grant"`
	Authority string `json:"authority"`
	Sealed    []byte `json:"secret"`
}

func parseAuthKey(row []byte) (r authKeyRecord, err error) {
	if err := json.Unmarshal(row, &r); err != nil {
		return r, fmt.Errorf("the row of an auth key: %w", err)
	}
	return r, nil
}

func resealAuthKey(row []byte, reseal func([]byte) ([]byte, error)) ([]byte, error) {
	r, err := parseAuthKey(row)
	if err == nil {
		r.Sealed, err = reseal(r.Sealed)
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(r)
}

func (gs *Grants) eachAuthKey(ctx context.Context, each func(*mvcc.KV, authKeyRecord) error) error {
	return gs.scan(ctx, storage.Span{Start: []byte(authKeyPrefix), End: []byte(tokenPrefix + "cfssl0")}, false, func(kv *mvcc.KV) error {
		r, err := parseAuthKey(kv.Value)
		if err != nil {
			return err
		}
		return each(kv, r)
	})
}

// newAuthKey gives a grant its key, and returns the row of that. It removes the keys of grants that are over.
func (gs *Grants) newAuthKey(ctx context.Context, g *Grant) (*state.Put, error) {
	valid := 0
	err := gs.eachAuthKey(ctx, func(kv *mvcc.KV, r authKeyRecord) error {
		other, err := gs.FindGrant(ctx, r.Grant)
		if err == nil && other.good(gs.o.Now()) != nil {
			return gs.remove(ctx, []*mvcc.KV{kv})
		}
		valid++
		return err
	})
	if err != nil {
		return nil, err
	}
	if valid >= maxAuthKeys {
		return nil, fault.New(fault.Conflict, "there are too many grants for cfssl").WithHint("a cluster has at most %d: revoke one (holdfast ca grants), or use a token", maxAuthKeys)
	}
	g.AuthKey = make([]byte, 32)
	if _, err := io.ReadFull(gs.o.Rand, g.AuthKey); err != nil {
		return nil, fmt.Errorf("read randomness for an auth key: %w", err)
	}
	sealed, err := gs.o.Secrets.Seal(authKeyPurpose, authKeyPrefix+g.ID, g.AuthKey)
	if err != nil {
		return nil, err
	}
	return putJSON([]byte(authKeyPrefix+g.ID), authKeyRecord{g.ID, g.Authority, sealed})
}

// GrantOfKey returns a grant for cfssl. proven reports whether the request shows that its sender has a key.
func (gs *Grants) GrantOfKey(ctx context.Context, proven func(key []byte) bool) (g *Grant, err error) {
	Show(ctx, "unknown cfssl auth key", false)
	err = gs.eachAuthKey(ctx, func(_ *mvcc.KV, r authKeyRecord) error {
		key, err := gs.o.Secrets.Open(authKeyPurpose, authKeyPrefix+r.Grant, r.Sealed)
		if err == nil && proven(key) {
			g, err = gs.FindGrant(ctx, r.Grant)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if g != nil {
		showGrant(ctx, g)
	}
	if g == nil || g.good(gs.o.Now()) != nil {
		return nil, errAuthKey
	}
	return g, nil
}

// ServedByCFSSL returns the authority of a name if it has auth keys; without a name, the only one that has.
func (gs *Grants) ServedByCFSSL(ctx context.Context, name string) (*Named, error) {
	found := ""
	err := gs.eachAuthKey(ctx, func(_ *mvcc.KV, r authKeyRecord) error {
		if name != "" && name != r.Authority {
			return nil
		}
		if found != "" && found != r.Authority {
			return pkitypes.ErrBadRequest.WithHint("there are several authorities: name one with -label")
		}
		found = r.Authority
		return nil
	})
	if err != nil {
		return nil, err
	}
	if found == "" {
		return nil, pkitypes.ErrNoSuchAuthority.WithHint("the label is the name of an authority with a grant for cfssl (holdfast ca grant --cfssl)")
	}
	return gs.directory.Lookup(ctx, found)
}
