package rebuild

import (
	"context"
	"crypto"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Expired describes the CAs of a backup that have expired.
type Expired struct {
	Revival authority.Revival `json:"clusterCA,omitempty"`
	CAs     []string          `json:"expiredCAs,omitempty"` // see authority.ExpiredCAs
}

// Describe returns the lines that tell an admin what to expect.
func (e Expired) Describe() (lines []string) {
	if e.Revival != authority.KeepsCA {
		lines = append(lines, e.Revival.Describe())
	}
	for _, name := range e.CAs {
		lines = append(lines, fmt.Sprintf("CA %s has expired, and issues nothing until you run `holdfast rotate ca %[1]s` on the new cluster; its clients then need the new ca.pem", name))
	}
	return lines
}

// planRevival decides what a restore of l does with the CAs in the given rows. See
// authority.PlanRevival for the key.
func planRevival(l *restore.Loaded, rows func(storage.Span) ([]mvcc.KV, error), now time.Time) (e Expired, key crypto.Signer, err error) {
	if config.Mode(l.Info.Mode) != config.ModeServer {
		return e, nil, nil
	}
	if e.CAs, err = authority.ExpiredCAs(rows, now); err != nil {
		return e, nil, err
	}
	row := caspace.ValuesIn(rows)
	sealed, err := row([]byte(caspace.BackupRootKeyRow))
	if err != nil {
		return e, nil, err
	}
	var pem []byte
	if sealed != nil {
		pem, _ = backup.OpenRootKey(sealed, l.Decrypt, l.Codes...) // without the key, the root is replaced
	}
	e.Revival, key, err = authority.PlanRevival(row, pem, now)
	return e, key, err
}

// Verify is like from.Verify, but also fails if a restore with the given options would refuse the
// later backups, and says what that restore would do with expired CAs.
func Verify(ctx context.Context, from *restore.Source, o RestoreOptions, now time.Time) (*restore.Loaded, Expired, error) {
	picked := mvcc.NewPicker(mvcc.SpaceCA, append(authority.RevivalRows(), storage.KeySpan([]byte(caspace.BackupRootKeyRow))))
	l, err := from.Verify(ctx, picked)
	if err == nil {
		err = o.checkLater(l.Unreadable)
	}
	if err != nil {
		return nil, Expired{}, err
	}
	expired, _, err := planRevival(l, picked.Rows, now)
	return l, expired, err
}

// revive returns the requests that replace the cluster CA if it has expired, and stores the key of a
// new root.
func (b *Builder) revive(m *state.Machine, r *Restored) (requests []state.Request, err error) {
	if r.Drill {
		return nil, nil
	}
	var key crypto.Signer
	if r.Expired, key, err = planRevival(r.Loaded, caspace.RowsOf(m), b.Env.Now()); err != nil || r.Revival == authority.KeepsCA {
		return nil, err
	}
	secrets, err := r.Keys()
	if err != nil {
		return nil, err
	}
	next, requests, err := authority.Revive(caspace.ValuesOf(m), secrets, certs.Source{Now: b.Env.Now(), Rand: b.Env.Rand}, r.Cluster, r.Revival, key)
	if err != nil {
		return nil, err
	}
	if b.Env.Log.Warn(r.Revival.Describe()); next.RootKey == nil {
		return requests, nil
	}
	pem, err := certs.EncodeKey(next.RootKey)
	if r.RootKey = true; err != nil {
		return nil, err
	}
	return requests, b.Data.Store(layout.RootKey, pem)
}
