package authority

import (
	"context"
	"encoding/json"
	"fmt"
	"io"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// cfssl authenticates requests with an HMAC, so the cluster must store the key of a cfssl grant,
// whereas a hash is enough for a token. The keys are stored under the token prefix, so a restored
// cluster does not accept them.
var authKeyPrefix = caspace.TokenRows + "cfssl/"

const authKeyPurpose = "cfssl auth key"

// maxAuthKeys limits the work that an unauthenticated request can cause. A cfssl request does not
// identify its key, so all keys must be tried.
const maxAuthKeys = 100

var errAuthKey = fault.New(fault.Unauthenticated, "the auth key is invalid, or its grant has expired or been revoked").WithHint("ask an admin for a new key (holdfast ca grant --cfssl)")

// authKeyRecord is the row of a cfssl auth key. It must be JSON, because Joining decodes every row
// under the token prefix as JSON.
type authKeyRecord struct {
	Grant     string `json:"grant"`
	Authority string `json:"authority"`
	Sealed    []byte `json:"secret"`
}

func resealAuthKey(row []byte, reseal func([]byte) ([]byte, error)) ([]byte, error) {
	var r authKeyRecord
	err := json.Unmarshal(row, &r)
	if err == nil {
		r.Sealed, err = reseal(r.Sealed)
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(r)
}

func (gs *Grants) eachAuthKey(ctx context.Context, each func(*mvcc.KV, authKeyRecord) error) error {
	return gs.space.Scan(ctx, caspace.Prefix(authKeyPrefix), false, caspace.JSON(each))
}

// newAuthKey generates the auth key of g and returns the row that stores it. It also deletes the
// keys of expired and revoked grants.
func (gs *Grants) newAuthKey(ctx context.Context, g *pkitypes.Grant) (*state.Put, error) {
	valid := 0
	err := gs.eachAuthKey(ctx, func(kv *mvcc.KV, r authKeyRecord) error {
		other, err := gs.findGrant(ctx, r.Grant)
		if err == nil && !other.Active(gs.o.Now()) {
			return gs.remove(ctx, []*mvcc.KV{kv})
		}
		valid++
		return err
	})
	if err != nil {
		return nil, err
	}
	if valid >= maxAuthKeys {
		return nil, fault.New(fault.Conflict, "too many cfssl grants").WithHint("the limit is %d per cluster; revoke a grant (see holdfast ca grants), or use a request token", maxAuthKeys)
	}
	g.AuthKey = make([]byte, 32)
	if _, err := io.ReadFull(gs.o.Rand, g.AuthKey); err != nil {
		return nil, fmt.Errorf("failed to generate an auth key: %w", err)
	}
	sealed, err := gs.o.Secrets.Seal(authKeyPurpose, authKeyPrefix+g.ID, g.AuthKey)
	if err != nil {
		return nil, err
	}
	return putJSON([]byte(authKeyPrefix+g.ID), authKeyRecord{g.ID, g.Authority, sealed})
}

// GrantOfKey returns the cfssl grant that authenticates a request. proven reports whether the
// request proves possession of the given key.
func (gs *Grants) GrantOfKey(ctx context.Context, proven func(key []byte) bool) (*pkitypes.Grant, error) {
	NoteCredential(ctx, "unknown cfssl auth key", false)
	var g *grantRecord
	err := gs.eachAuthKey(ctx, func(_ *mvcc.KV, r authKeyRecord) error {
		key, err := gs.o.Secrets.Open(authKeyPurpose, authKeyPrefix+r.Grant, r.Sealed)
		if err == nil && proven(key) {
			g, err = gs.findGrant(ctx, r.Grant)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if g != nil {
		noteGrant(ctx, &g.Grant)
	}
	if g == nil || !g.Active(gs.o.Now()) {
		return nil, errAuthKey
	}
	return &g.Grant, nil
}

// ServedByCFSSL returns the CA with the given name if it has auth keys. If name is empty, it
// returns the only CA that has auth keys.
func (gs *Grants) ServedByCFSSL(ctx context.Context, name string) (*CA, error) {
	found := ""
	err := gs.eachAuthKey(ctx, func(_ *mvcc.KV, r authKeyRecord) error {
		if name != "" && name != r.Authority {
			return nil
		}
		if found != "" && found != r.Authority {
			return pkitypes.ErrBadRequest.WithHint("more than one CA serves cfssl; select a CA with -label")
		}
		found = r.Authority
		return nil
	})
	if err != nil {
		return nil, err
	}
	if found == "" {
		return nil, pkitypes.ErrNoSuchAuthority.WithHint("set the label to the name of a CA that has a cfssl grant (holdfast ca grant --cfssl)")
	}
	return gs.directory.Lookup(ctx, found)
}
