package authority

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	// usedPrecision is the minimum interval between updates of a credential's stored last-use time.
	usedPrecision = 10 * time.Minute
	// maxPending limits the number of uses waiting for Flush. When the limit is reached, further
	// uses are dropped, and those credentials are recorded the next time they are used.
	maxPending = 100_000
)

// Usage tracks when credentials were last used. Uses are stored asynchronously, so requests never
// wait for the write or need a quorum for it.
type Usage struct {
	*base

	mu      sync.Mutex
	pending map[string]time.Time // indexed by the key of the credential's row
}

// NoteUse records a use of the credential that is stored in the given row.
func (u *Usage) NoteUse(row string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.pending) < maxPending {
		u.pending[row] = u.now()
	}
}

// NoteCertificateUse is like NoteUse for a certificate.
func (u *Usage) NoteCertificateUse(c policy.Certificate) {
	u.NoteUse(string(issuedKey(c.Issuer, c.Serial)))
}

// Flush stores the uses that this member has recorded in memory. Each member calls it once a
// minute.
func (u *Usage) Flush(ctx context.Context) error {
	if u.requireLevel(ctx, credentialLevel) != nil {
		return nil // the uses stay pending until the upgrade is finished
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
			rows = append(rows, caspace.Put([]byte(caspace.UsedRows+row), at.AppendFormat(nil, time.RFC3339)))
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
	kv, err := u.space.Get(ctx, []byte(caspace.UsedRows+row), true)
	if err != nil || kv == nil {
		return time.Time{}, err
	}
	return time.Parse(time.RFC3339, string(kv.Value))
}

// lastUse returns the time of the most recent use, whether stored or pending on this member. It
// returns the zero time if there is none.
func (u *Usage) lastUse(ctx context.Context, row string) (time.Time, error) {
	at, err := u.storedUse(ctx, row)
	u.mu.Lock()
	defer u.mu.Unlock()
	if noted := u.pending[row]; noted.After(at) {
		at = noted
	}
	return at, err
}
