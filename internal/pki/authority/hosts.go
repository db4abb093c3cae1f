package authority

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// Programs on hosts report which CA certificates they trust, so that the rotation status can list
// the hosts that are out of date.

// hostReportTTL is how long a host remains listed after its last report.
const hostReportTTL = 30 * 24 * time.Hour

// hostRecord is the row that holds the latest report for a renewal chain.
type hostRecord struct {
	pkitypes.Host
	Issuer  string `json:"issuer"`
	Trusted []byte `json:"trusted"`
}

// Hosts stores the reports that hosts send when they check in.
type Hosts struct {
	*base
	directory *Directory
	records   *records
	renewals  *Renewals
	describer *Describer
	uses      *Usage
}

// CheckIn stores the report of a host that connected from address.
func (h *Hosts) CheckIn(ctx context.Context, c pkitypes.CheckIn, address string) error {
	if len(c.Trusted) != 2*sha256.Size {
		return pkitypes.ErrBadRequest.WithHint("the \"trusted\" field must be %d bytes long", 2*sha256.Size)
	}
	issuer, cert, err := h.renewals.verifyHolder(ctx, c.Certificate, c.Trusted, c.Nonce, c.Proof)
	if err != nil {
		return err
	}
	name := certs.Name(cert, issuer.Certificate())
	record, err := h.records.issued(ctx, name, false)
	if err == nil {
		err = record.checkPresented(cert, issuer)
	}
	if err != nil {
		return err
	}
	chain := renewalChainOf(name, record)
	if over, err := h.records.isRevoked(ctx, name, chain); err != nil || over {
		return cmp.Or[error](err, pkitypes.ErrRenewRevoked)
	}
	h.uses.NoteCertificateUse(name)
	if h.requireLevel(ctx, credentialLevel) != nil {
		return nil // the host will report again later
	}
	return h.storeReport(ctx, []byte(caspace.HostRows+chain), hostRecord{
		Host:   pkitypes.Host{Authority: issuer.baseName(), Subject: record.DN, Serial: name.Serial, Address: address, Seen: h.now()},
		Issuer: name.Issuer, Trusted: c.Trusted,
	})
}

// storeReport stores a report, unless an identical report was stored within the last minute.
func (h *Hosts) storeReport(ctx context.Context, key []byte, report hostRecord) error {
	var last hostRecord
	_, err := h.space.Load(ctx, key, true, &last)
	if err != nil || last.Serial == report.Serial && bytes.Equal(last.Trusted, report.Trusted) && report.Seen.Sub(last.Seen).Abs() < time.Minute {
		return err
	}
	_, err = h.commitJSON(ctx, h.o.System, key, report)
	return err
}

// AddHosts adds the hosts that are out of date to the status of a CA's rotation. A rotation of the
// cluster root affects all hosts, because they use the root to verify the members.
func (h *Hosts) AddHosts(ctx context.Context, name string, r *pkitypes.Rotation) error {
	rotated, err := h.directory.lookup(ctx, name, true)
	if err != nil {
		return err
	}
	own := rotated.Mode == pkitypes.ModeRole || rotated.Name == rootName
	type wanted struct {
		digest []byte
		issuer string
		role   bool
	}
	known := map[string]*wanted{}
	return h.space.Scan(ctx, caspace.Prefix(caspace.HostRows), true, func(kv *mvcc.KV) error {
		var host hostRecord
		if err := caspace.Decode(kv, &host); err != nil || !own && host.Authority != name || h.o.Now().Sub(host.Seen) > hostReportTTL {
			return err
		}
		want := known[host.Authority]
		if want == nil {
			n, err := h.directory.lookup(ctx, host.Authority, true)
			if err != nil {
				return err
			}
			t, err := h.describer.trustIn(ctx, n)
			if err != nil {
				return err
			}
			want = &wanted{t.Digest(), certs.KeyDigest(n.Certificate()), n.Mode == pkitypes.ModeRole}
			known[host.Authority] = want
		}
		switch {
		case own && !bytes.HasPrefix(host.Trusted, want.digest[:sha256.Size]):
			host.Lacks = "the cluster's current roots"
		case own && !want.role:
			return nil
		case !bytes.HasSuffix(host.Trusted, want.digest[sha256.Size:]):
			host.Lacks = "the current ca.pem"
		case host.Issuer != want.issuer:
			host.Lacks = "a certificate of the current key"
		default:
			return nil
		}
		over, err := h.records.isRevoked(ctx, policy.Certificate{Issuer: host.Issuer, Serial: host.Serial}, string(kv.Key[len(caspace.HostRows):]))
		if err != nil || over {
			return err
		}
		if r.HostsBehind++; len(r.Hosts) < maxListed {
			r.Hosts = append(r.Hosts, host.Host)
		}
		return nil
	})
}
