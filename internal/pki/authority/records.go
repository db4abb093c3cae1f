package authority

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// records reads what has been issued and revoked, and follows a certificate through its renewals.
type records struct {
	*base
}

// issuedRecord is the row of one issued certificate.
type issuedRecord struct {
	Profile   string    `json:"profile"`
	Subject   string    `json:"subject"` // its common name
	DN        string    `json:"dn,omitempty"`
	Hosts     []string  `json:"hosts,omitempty"`
	Member    string    `json:"member,omitempty"` // the member that has it, or on whose host it is
	NotBefore time.Time `json:"notBefore"`
	NotAfter  time.Time `json:"notAfter"`
	By        string    `json:"by"`
	Via       string    `json:"via,omitempty"`       // how it was obtained: see via
	Parent    string    `json:"parent,omitempty"`    // ISSUER/SERIAL of the certificate of By
	Line      string    `json:"line,omitempty"`      // of a renewal: the certificate that its holder began with, see lineOf
	Grant     string    `json:"grant,omitempty"`     // the id of the grant that it was issued with
	Swarm     string    `json:"swarm,omitempty"`     // of the next root of a swarm that moves away: the swarm's id
	Renewable *bool     `json:"renewable,omitempty"` // nil: issued by an earlier release, or to a member
	Imported  bool      `json:"imported,omitempty"`  // it was issued elsewhere
	DER       []byte    `json:"der,omitempty"`
}

// issued reads the record of a certificate.
func (rs *records) issued(ctx context.Context, c policy.Certificate, serializable bool) (*issuedRecord, error) {
	kv, err := rs.look(ctx, issuedKey(c.Issuer, c.Serial), serializable)
	if err != nil {
		return nil, err
	}
	if kv == nil {
		return nil, pkitypes.ErrNoSuchCertificate.WithHint("its record is missing: the cluster was restored from a backup that is older than the certificate. An admin can issue a new one")
	}
	r := new(issuedRecord)
	if err := json.Unmarshal(kv.Value, r); err != nil {
		return nil, fmt.Errorf("the row of the certificate %s: %w", c.Serial, err)
	}
	return r, nil
}

// eachIssued calls each with the certificates of an issuer until each returns false.
func (rs *records) eachIssued(ctx context.Context, issuer string, each func(serial string, r *issuedRecord) (bool, error)) error {
	prefix := string(issuedKey(issuer, ""))
	err := rs.scan(ctx, issuedSpan(issuer, ""), false, func(kv *mvcc.KV) error {
		var r issuedRecord
		if err := json.Unmarshal(kv.Value, &r); err != nil {
			return fmt.Errorf("the row %s: %w", kv.Key, err)
		}
		on, err := each(strings.TrimPrefix(string(kv.Key), prefix), &r)
		if err == nil && !on {
			err = errStop
		}
		return err
	})
	if errors.Is(err, errStop) {
		return nil
	}
	return err
}

// revocation reads the row of a revocation; nil if there is none.
func (rs *records) revocation(ctx context.Context, issuer, serial string) (*revokedRecord, error) {
	kv, err := rs.kv(ctx, state.RevokedKey(policy.Certificate{Issuer: issuer, Serial: serial}))
	if err != nil || kv == nil {
		return nil, err
	}
	return parseRevocation(kv)
}

// holders counts the valid certificates that others than the cluster itself have got from issuers, and says when the last one ends.
func (rs *records) holders(ctx context.Context, issuers map[policy.Role]certs.Authority) (count int, until time.Time, err error) {
	for role, i := range issuers {
		if role == policy.RoleMember {
			continue
		}
		issuer := certs.KeyDigest(i.Certificate)
		err := rs.eachIssued(ctx, issuer, func(serial string, r *issuedRecord) (bool, error) {
			if r.By == rs.o.System.String() || rs.o.Now().After(r.NotAfter) {
				return true, nil
			}
			old, err := rs.revocation(ctx, issuer, serial)
			if err != nil || old != nil {
				return true, err
			}
			if count++; r.NotAfter.After(until) {
				until = r.NotAfter.UTC()
			}
			return true, nil
		})
		if err != nil {
			return 0, until, err
		}
	}
	return count, until, nil
}
