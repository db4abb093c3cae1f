package authority

import (
	"context"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
)

const (
	joinSecretPrefix = "join-secret/"
	actionSecretUse  = "join secret use"
)

// joinSecretRecord is the row of one join secret, of which the cluster knows only the ID. The row
// is never deleted, because a member would register a revoked secret again.
type joinSecretRecord struct {
	Created time.Time `json:"created"`
	By      string    `json:"by"`
	Used    time.Time `json:"used,omitzero"`
	Revoked time.Time `json:"revoked,omitzero"`
}

func joinSecretKey(id string) []byte { return []byte(joinSecretPrefix + id) }

func (j *Joining) loadSecret(ctx context.Context, id string, local bool) (r joinSecretRecord, revision int64, err error) {
	if len(id) != 16 || strings.Trim(id, "0123456789abcdef") != "" {
		return r, 0, pkitypes.ErrBadRequest.WithHint("the ID of a join secret has 16 hexadecimal digits")
	}
	revision, err = j.space.Load(ctx, joinSecretKey(id), local, &r)
	return r, revision, err
}

// RegisterSecret records the join secret in this member's file as a credential. It does nothing,
// and needs no quorum, if the secret is already recorded or revoked.
func (j *Joining) RegisterSecret(ctx context.Context, id string) error {
	for _, local := range []bool{true, false} {
		if _, revision, err := j.loadSecret(ctx, id, local); err != nil || revision != 0 {
			return err
		}
	}
	if err := j.o.Core.RecordControl(j.o.System, "join secret register", id); err != nil {
		return err
	}
	_, err := j.update(ctx, j.o.System, joinSecretKey(id), 0, joinSecretRecord{Created: j.now(), By: "member " + memberName(j.o.Member)})
	return err
}

// SecretRevoked reports whether a join secret is revoked. It reads this member's local state.
func (j *Joining) SecretRevoked(ctx context.Context, id string) (bool, error) {
	r, _, err := j.loadSecret(ctx, id, true)
	return !r.Revoked.IsZero(), err
}

func (j *Joining) now() time.Time { return j.o.Now().UTC().Truncate(time.Second) }
