package authority

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/pki/certlog"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// SealedRows describes rows of SpaceCA that hold a secret encrypted with the cluster secret.
type SealedRows struct {
	Prefix  string
	Purpose string
	Short   bool // the secret is bound to the row key without its "secret/" prefix, instead of the full key
	// Change re-encrypts the secret in a row that also holds other data. It is nil if the row holds
	// only the secret.
	Change func(row []byte, reseal func(sealed []byte) ([]byte, error)) ([]byte, error)
}

// OwnSealedRows lists the encrypted rows of the CA and of the KMS keys.
func OwnSealedRows() []SealedRows {
	return []SealedRows{
		{Prefix: caspace.IssuerKeyRows, Purpose: issuerKeyPurpose, Short: true},
		{Prefix: caspace.AuthorityKeyRows, Purpose: authorityKeyPurpose, Short: true},
		{Prefix: caspace.RootKeyRows, Purpose: authorityKeyPurpose, Short: true},
		{Prefix: caspace.SealedGossipKeyRow, Purpose: gossipPurpose, Short: true},
		{Prefix: caspace.KMSKeyRows, Purpose: kmskeys.KeyPurpose},
		{Prefix: caspace.LogKeyRow, Purpose: certlog.KeyPurpose},
		{Prefix: authKeyPrefix, Purpose: authKeyPurpose, Change: resealAuthKey},
	}
}

const (
	secretRows = "secret/"

	// Package gossipkeys writes this secret.
	gossipPurpose = "gossip key"
)

// SecretRow describes the current cluster secret. The row exists only after the first rotation of
// the secret.
type SecretRow struct {
	Key   string    `json:"key"` // name of the current encryption key; see seal.Box
	Since time.Time `json:"since"`
	By    string    `json:"by"`
	Done  bool      `json:"done,omitempty"` // no data is encrypted with a previous secret anymore
}

// SharedSecrets stores the row that describes the cluster secret. It re-encrypts
// rows when the cluster secret is rotated.
type SharedSecrets struct {
	*base
	removals *Removals
}

// PutSecretRow writes the row unless it has changed since revision.
func (s *SharedSecrets) PutSecretRow(ctx context.Context, revision int64, r SecretRow) error {
	if err := s.removals.revokeRemoved(ctx); err != nil { // see ClusterRotation.begin
		return err
	}
	return committed(s.update(ctx, s.o.System, []byte(caspace.SecretRotationRow), revision, r))
}

// Resealer re-encrypts secrets. *seal.Boxes implements it.
type Resealer interface {
	Reseal(purpose, place string, sealed []byte) (out []byte, changed bool, err error)
}

// Reseal re-encrypts every stored secret that is not encrypted with the current cluster secret.
// known lists the rows that hold secrets. Reseal returns the number of rows that it changed. After
// a pass that returns 0 and no error, no row is encrypted with a previous secret.
func (s *SharedSecrets) Reseal(ctx context.Context, keys Resealer, known []SealedRows) (changed int, err error) {
	changed, err = s.resealEncryption(ctx, keys)
	if err != nil {
		return changed, err
	}
	each := func(kv *mvcc.KV) error {
		key := string(kv.Key)
		if strings.HasPrefix(key, state.EncryptionRows) {
			return nil
		}
		for _, rows := range known {
			if !strings.HasPrefix(key, rows.Prefix) {
				continue
			}
			done, err := s.resealRow(ctx, keys, rows, kv)
			if done {
				changed++
			}
			return err
		}
		return fmt.Errorf("row %s contains a secret type that this release does not support", key)
	}
	if err := s.space.Scan(ctx, caspace.Prefix(secretRows), false, each); err != nil {
		return changed, err
	}
	for _, rows := range known {
		if strings.HasPrefix(rows.Prefix, secretRows) {
			continue
		}
		if err := s.space.Scan(ctx, caspace.Prefix(rows.Prefix), false, each); err != nil {
			return changed, err
		}
	}
	return changed, nil
}

func (s *SharedSecrets) resealRow(ctx context.Context, keys Resealer, rows SealedRows, kv *mvcc.KV) (changed bool, err error) {
	place := string(kv.Key)
	if rows.Short {
		place = strings.TrimPrefix(place, secretRows)
	}
	reseal := func(sealed []byte) (out []byte, err error) {
		out, changed, err = keys.Reseal(rows.Purpose, place, sealed)
		return out, err
	}
	change := rows.Change
	if change == nil {
		change = func(row []byte, reseal func([]byte) ([]byte, error)) ([]byte, error) { return reseal(row) }
	}
	value, err := change(kv.Value, reseal)
	if err != nil || !changed {
		return false, err
	}
	// If the row is written concurrently, the next pass re-encrypts the new value.
	_, err = s.commit(ctx, s.o.System, []state.Compare{caspace.Unchanged(kv.Key, kv.ModRevision)}, caspace.Put(kv.Key, value))
	return err == nil, err
}

// resealEncryption re-encrypts the encryption configurations of the members. The most recently
// written row takes effect, so rewriting the rows is safe only if they are identical.
// resealEncryption returns an error until all members declare the same configuration.
func (s *SharedSecrets) resealEncryption(ctx context.Context, keys Resealer) (changed int, err error) {
	members, err := s.o.Core.Membership.Members(ctx, s.o.System, false)
	if err != nil {
		return 0, err
	}
	var plain [][]byte
	var rows []mvcc.KV // the stale rows, with their next values
	err = s.space.Scan(ctx, caspace.Prefix(state.EncryptionRows), false, func(kv *mvcc.KV) error {
		config, err := s.o.Secrets.Open(state.EncryptionPurpose(), string(kv.Key), kv.Value)
		if err != nil {
			return err
		}
		sealed, stale, err := keys.Reseal(state.EncryptionPurpose(), string(kv.Key), kv.Value)
		if err != nil {
			return err
		}
		counts := func(m state.Member) bool { return string(state.EncryptionKey(m.ID)) == string(kv.Key) }
		if slices.ContainsFunc(members, counts) { // ignore the rows of removed members
			plain = append(plain, config)
		}
		if stale {
			rows = append(rows, mvcc.KV{Key: bytes.Clone(kv.Key), Value: sealed, ModRevision: kv.ModRevision})
		}
		return nil
	})
	if err != nil || len(rows) == 0 {
		return 0, err
	}
	for _, p := range plain {
		if !bytes.Equal(p, plain[0]) {
			return 0, kmskeys.ErrEncryptionInUse.WithHint("the members have different encryption configurations; restart them with the same configuration")
		}
	}
	for _, kv := range rows {
		if _, err := s.commit(ctx, s.o.System, []state.Compare{caspace.Unchanged(kv.Key, kv.ModRevision)}, caspace.Put(kv.Key, kv.Value)); err != nil {
			return changed, err
		}
		changed++
	}
	return changed, nil
}
