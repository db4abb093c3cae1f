package authority

import (
	"cmp"
	"context"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// records reads and writes the records of issued and revoked certificates, and tracks renewal
// chains.
type records struct {
	*base
}

// issuedRecord is the row of one issued certificate.
type issuedRecord struct {
	Profile      string         `json:"profile"`
	Subject      string         `json:"subject"` // common name
	DN           string         `json:"dn,omitempty"`
	Hosts        []string       `json:"hosts,omitempty"`
	Member       string         `json:"member,omitempty"` // the member that holds the certificate, or whose host does
	NotBefore    time.Time      `json:"notBefore"`
	NotAfter     time.Time      `json:"notAfter"`
	By           string         `json:"by"`
	Via          string         `json:"via,omitempty"`       // how the certificate was obtained; see via
	Parent       string         `json:"parent,omitempty"`    // ISSUER/SERIAL of the requester's certificate
	RenewalChain string         `json:"line,omitempty"`      // for a renewal, the first certificate in its chain; see renewalChainOf
	Grant        string         `json:"grant,omitempty"`     // ID of the grant under which it was issued
	Swarm        string         `json:"swarm,omitempty"`     // for the next root of a departing swarm, the swarm ID
	Renewable    *bool          `json:"renewable,omitempty"` // nil if issued by an earlier release or to a member
	Life         certs.Duration `json:"life,omitempty"`      // lifetime that its renewals get, within the current limits; 0 if issued by an earlier release
	Imported     bool           `json:"imported,omitempty"`  // issued outside this cluster
	DER          []byte         `json:"der,omitempty"`
}

var errNoRecord = pkitypes.ErrNoSuchCertificate.WithHint("the certificate has no record, for example because the cluster was restored from a backup or a failover was abandoned; ask an admin for a new certificate")

// issued reads the record of a certificate.
func (rs *records) issued(ctx context.Context, c policy.Certificate, serializable bool) (r *issuedRecord, err error) {
	if _, err = rs.space.Load(ctx, issuedKey(c.Issuer, c.Serial), serializable, &r); err == nil && r == nil {
		err = errNoRecord
	}
	return r, err
}

// eachIssued calls each for every certificate of an issuer, and stops when each returns false.
func (rs *records) eachIssued(ctx context.Context, issuer string, each func(serial string, r *issuedRecord) (bool, error)) error {
	prefix := string(issuedKey(issuer, ""))
	return rs.space.Scan(ctx, issuedSpan(issuer, ""), false, caspace.JSON(func(kv *mvcc.KV, r issuedRecord) error {
		on, err := each(strings.TrimPrefix(string(kv.Key), prefix), &r)
		if err == nil && !on {
			err = caspace.ErrStop
		}
		return err
	}))
}

// eachNamed is like eachIssued for the certificates with one common name. It begins at the serial
// number from, and visits the lower serial numbers last.
func (rs *records) eachNamed(ctx context.Context, issuer, name, from string, each func(serial string, r *issuedRecord) (bool, error)) error {
	prefix, on, wrapped := string(issuedKey(issuer, "")), true, false
	visit := caspace.JSON(func(kv *mvcc.KV, r issuedRecord) (err error) {
		serial := string(kv.Key[len(prefix):])
		if on = !wrapped || serial < from; on && r.Subject == name {
			on, err = each(serial, &r)
		}
		if err == nil && !on {
			err = caspace.ErrStop
		}
		return err
	})
	if err := rs.byHolder.Scan(ctx, prefix, from, name, visit); err != nil || !on || from == "" {
		return err
	}
	wrapped = true
	return rs.byHolder.Scan(ctx, prefix, "", name, visit)
}

// revocation returns the revocation record of a certificate, or nil if it is not revoked.
func (rs *records) revocation(ctx context.Context, issuer, serial string) (r *revokedRecord, err error) {
	_, err = rs.space.Load(ctx, state.RevokedKey(policy.Certificate{Issuer: issuer, Serial: serial}), false, &r)
	return r, err
}

// countValid counts the valid certificates that the given issuers have issued, excluding
// certificates that the cluster requested for itself. It also returns the latest expiry time of the
// counted certificates.
func (rs *records) countValid(ctx context.Context, issuers map[policy.Role]certs.Authority) (count int, until time.Time, err error) {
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

// holderOfRow returns the Credential.Subject of a grant or a certificate.
func holderOfRow(kv *mvcc.KV) (string, error) {
	if strings.HasPrefix(string(kv.Key), caspace.GrantRows) {
		var g grantRecord
		err := caspace.Decode(kv, &g)
		return g.To, err
	}
	var r issuedRecord
	err := caspace.Decode(kv, &r)
	return r.holder(), err
}

func (r *issuedRecord) holder() string { return cmp.Or(r.Subject, strings.Join(r.Hosts, ",")) }

// maxHeldRows bounds the memory of the holder index. Further ranges of rows are scanned.
const maxHeldRows = 200_000
