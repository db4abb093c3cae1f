package authority

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	usedPrefix = "used/"
	// usedPrecision is how old the stored time of a use may get before it is written again.
	usedPrecision = 10 * time.Minute
	// maxPending bounds the uses that wait for KeepUses. A credential beyond it is noted at its next use.
	maxPending = 100_000
)

// Usage notes when credentials were last used. No request waits for that, and no request needs a quorum for it.
type Usage struct {
	*base

	mu      sync.Mutex
	pending map[string]time.Time // by the key of the credential's row
}

// NoteUse notes that the credential with this row is used now.
func (u *Usage) NoteUse(row string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.pending == nil {
		u.pending = map[string]time.Time{}
	}
	if len(u.pending) < maxPending {
		u.pending[row] = u.o.Now().UTC().Truncate(time.Second)
	}
}

// NoteCertificateUse is NoteUse for a certificate.
func (u *Usage) NoteCertificateUse(c policy.Certificate) {
	u.NoteUse(string(issuedKey(c.Issuer, c.Serial)))
}

// KeepUses stores the uses that this member has noted. Each member calls it once a minute.
func (u *Usage) KeepUses(ctx context.Context) error {
	if u.needLevel(ctx, credentialLevel) != nil {
		return nil // they wait until the upgrade is finished
	}
	u.mu.Lock()
	noted := maps.Clone(u.pending)
	u.mu.Unlock()
	var rows []*state.Put
	for row, at := range noted {
		stored, err := u.storedUse(ctx, row)
		if err != nil {
			return err
		}
		if at.Sub(stored) >= usedPrecision {
			rows = append(rows, put([]byte(usedPrefix+row), at.AppendFormat(nil, time.RFC3339)))
		}
	}
	for some := range slices.Chunk(rows, scanPage) {
		if _, err := u.commit(ctx, u.o.System, nil, some...); err != nil {
			return err
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	maps.DeleteFunc(u.pending, func(row string, at time.Time) bool { return noted[row].Equal(at) })
	return nil
}

func (u *Usage) storedUse(ctx context.Context, row string) (time.Time, error) {
	kv, err := u.look(ctx, []byte(usedPrefix+row), true)
	if err != nil || kv == nil {
		return time.Time{}, err
	}
	return time.Parse(time.RFC3339, string(kv.Value))
}

// lastUse returns the latest use that is stored, or that this member has noted; zero if there is none.
func (u *Usage) lastUse(ctx context.Context, row string) (time.Time, error) {
	at, err := u.storedUse(ctx, row)
	u.mu.Lock()
	defer u.mu.Unlock()
	if noted := u.pending[row]; noted.After(at) {
		at = noted
	}
	return at, err
}
