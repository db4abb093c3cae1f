package authority

import (
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file prevents every CA from certifying a key again after it was revoked with the reason
// keyCompromise.

// reasonCompromised is keyCompromise in RFC 5280.
const reasonCompromised = 1

func compromisedKey(cert *x509.Certificate) []byte {
	return []byte(caspace.CompromisedRows + certs.KeyDigest(cert))
}

// refuseCompromised returns an error if the key of cert is compromised. The check uses this
// member's local state, so the caller's commit must also check the key's row.
func (rs *records) refuseCompromised(ctx context.Context, cert *x509.Certificate) error {
	kv, err := rs.space.Get(ctx, compromisedKey(cert), true)
	if err == nil && kv != nil {
		err = pkitypes.ErrKeyCompromised.WithHint("create a new key, and request a new certificate for it")
	}
	return err
}

// compromisedKeyRows returns the rows that mark the keys of the given DER certificates as
// compromised. It skips keys that are already marked.
func (rs *records) compromisedKeyRows(ctx context.Context, certs ...[]byte) (rows []*state.Put, err error) {
	for _, der := range certs {
		cert, err := pemfile.ParseCertificate(der)
		if err != nil { // old and imported records may not contain the certificate
			continue
		}
		key := compromisedKey(cert)
		kv, err := rs.space.Get(ctx, key, true)
		if err != nil {
			return nil, err
		}
		if kv == nil && !slices.ContainsFunc(rows, func(p *state.Put) bool { return string(p.Key) == string(key) }) {
			rows = append(rows, caspace.Put(key, nil))
		}
	}
	return rows, nil
}

// backfillState tracks the progress of backfillCompromised.
type backfillState struct {
	next []byte
	done bool
}

// backfillPage is the maximum number of revocations that one call of backfillCompromised reads.
const backfillPage = 5_000

// backfillCompromised marks the compromised keys of certificates that an earlier release revoked.
// Each leader scans all revocations once, reading one page per call.
func (rv *Revoker) backfillCompromised(ctx context.Context) error {
	if rv.backfill.done || rv.requireLevel(ctx, credentialLevel) != nil {
		return nil // a member running an earlier release may still revoke certificates
	}
	prefix := caspace.RevokedRows
	span := caspace.Prefix(prefix)
	if rv.backfill.next != nil {
		span.Start = rv.backfill.next
	}
	var certs [][]byte
	var next []byte
	seen := 0
	err := rv.space.Scan(ctx, span, false, func(kv *mvcc.KV) error {
		if seen++; seen > backfillPage || len(certs) == scanPage {
			next = slices.Clone(kv.Key)
			return caspace.ErrStop
		}
		r, err := parseRevocation(kv)
		if err != nil || r.Reason != reasonCompromised {
			return err
		}
		record, err := rv.records.issued(ctx, parseName(strings.TrimPrefix(string(kv.Key), prefix)), true)
		if err == nil {
			certs = append(certs, record.DER)
		} else if !errors.Is(err, pkitypes.ErrNoSuchCertificate) {
			return err
		}
		return nil
	})
	if err != nil {
		return err
	}
	rows, err := rv.records.compromisedKeyRows(ctx, certs...)
	if err == nil && len(rows) > 0 {
		_, err = rv.commit(ctx, rv.o.System, nil, rows...)
	}
	if err == nil {
		rv.backfill = backfillState{next: next, done: next == nil}
	}
	return err
}
