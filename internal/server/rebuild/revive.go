package rebuild

import (
	"context"
	"crypto"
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
)

// planRevival decides what a restore of l does with the cluster CA in the given rows.
func planRevival(l *restore.Loaded, row func([]byte) ([]byte, error), now time.Time) (authority.Revival, crypto.Signer, error) {
	if config.Mode(l.Info.Mode) != config.ModeServer {
		return authority.KeepsCA, nil, nil
	}
	sealed, err := row([]byte(backup.RootKeyRow))
	if err != nil {
		return authority.KeepsCA, nil, err
	}
	var key []byte
	if sealed != nil {
		key, _ = backup.OpenRootKey(sealed, l.Decrypt) // without the key, the root is replaced
	}
	return authority.PlanRevival(row, key, now)
}

// Verify is like from.Verify, but also says what a restore would do with the cluster CA.
func Verify(ctx context.Context, from *restore.Source, now time.Time) (*restore.Loaded, authority.Revival, error) {
	rows := mvcc.NewPicker(mvcc.SpaceCA, append(authority.RevivalRows(), []byte(backup.RootKeyRow)))
	l, err := from.Verify(ctx, rows)
	if err != nil {
		return nil, authority.KeepsCA, err
	}
	revival, _, err := planRevival(l, rows.Value, now)
	return l, revival, err
}

// revive returns the requests that replace the cluster CA if it has expired, and stores the key of a
// new root.
func (b *Builder) revive(m *state.Machine, r *Restored) (requests []state.Request, err error) {
	if r.Drill {
		return nil, nil
	}
	var key crypto.Signer
	if r.Revival, key, err = planRevival(r.Loaded, caspace.ValuesOf(m), b.Env.Now()); err != nil || r.Revival == authority.KeepsCA {
		return nil, err
	}
	secrets, err := r.Keys()
	if err != nil {
		return nil, err
	}
	next, requests, err := authority.Revive(caspace.ValuesOf(m), secrets, certs.Source{Now: b.Env.Now(), Rand: b.Env.Rand}, r.Cluster, key)
	if err != nil {
		return nil, err
	}
	b.Env.Log.Warn(r.Revival.Describe())
	pem, err := certs.EncodeKey(next.RootKey)
	if r.RootKey = true; err != nil {
		return nil, err
	}
	return requests, b.Data.Store(layout.RootKey, pem)
}
