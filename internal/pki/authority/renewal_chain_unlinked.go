package authority

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Releases before feature level 7 recorded the renewals of KMS plugins, swarm nodes, hosts' admins and
// standbys as new certificates. This file finds such renewals, so that a revocation includes them.

func (r *issuedRecord) mayBeUnlinked() bool {
	return r.Via == "" && r.RenewalChain == "" && slices.Contains([]string{"kms", "admin", profileSwarmNode}, r.Profile)
}

// sameHolder reports whether one of two unlinked certificates may be a renewal of the other.
func sameHolder(a, b *issuedRecord, system string) bool {
	switch {
	case a.Profile != b.Profile || a.Subject != b.Subject:
		return false
	case a.Profile == profileSwarmNode: // the subject is the node's ID
		return true
	case a.Profile == "kms": // a plugin requested its renewals under its own name
		return a.By == a.Subject && !a.NotBefore.Before(b.NotBefore) || b.By == b.Subject && !b.NotBefore.Before(a.NotBefore)
	case a.By == system && b.By == system:
		return a.Member == b.Member
	}
	leaf, err := pemfile.ParseCertificate(a.DER) // a standby keeps its key
	return err == nil && bytes.Contains(b.DER, leaf.RawSubjectPublicKeyInfo)
}

// addUnlinked extends the targets of r with their unlinked predecessors and renewals.
func (rv *Revoker) addUnlinked(ctx context.Context, n *CA, r RevokeRequest, targets []revocationTarget) ([]revocationTarget, error) {
	if r.CommonName != "" || len(targets) != 1 { // a name already selects them
		return targets, nil
	}
	serial, first := targets[0].serial, new(targets[0].record)
	if first.RenewalChain != "" {
		var err error
		if first, err = rv.records.issued(ctx, parseName(first.RenewalChain), false); errors.Is(err, pkitypes.ErrNoSuchCertificate) {
			return targets, nil
		} else if err != nil {
			return nil, err
		}
	}
	if !first.mayBeUnlinked() {
		return targets, nil
	}
	generations, _, err := rv.resolve(ctx, RevokeRequest{Authority: n.baseName()})
	for _, g := range generations {
		issuer := certs.KeyDigest(g.Certificate())
		err = errors.Join(err, rv.records.eachIssued(ctx, issuer, func(other string, record *issuedRecord) (bool, error) {
			if other == serial || !record.mayBeUnlinked() || !sameHolder(first, record, rv.o.System.String()) {
				return true, nil
			}
			expired := rv.o.Now().After(record.NotAfter)
			if expired && record.Profile != "kms" { // it cannot be renewed, so only its linked renewals matter
				if l, err := rv.records.chain(ctx, nameText(policy.Certificate{Issuer: issuer, Serial: other}), false); err != nil || l.revision == 0 {
					return true, err
				}
			}
			old, err := rv.records.revocation(ctx, issuer, other)
			targets = append(targets, revocationTarget{serial: other, record: *record, existing: old, issuer: issuer, expired: old == nil && expired})
			return true, err
		}))
	}
	return targets, err
}
