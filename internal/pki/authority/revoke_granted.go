package authority

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// RevokeOwn revokes a certificate on behalf of the holder of g, whom the caller must have
// authenticated. The certificate must have been issued under g, or renewed from such a certificate.
// keyID is the certificate's authority key identifier in hexadecimal, or empty.
func (rv *Revoker) RevokeOwn(ctx context.Context, g *pkitypes.Grant, keyID string, serial *big.Int, reason int) error {
	n, err := rv.directory.Lookup(ctx, g.Authority)
	if err != nil {
		return err
	}
	generations, err := rv.directory.revocable(ctx, n)
	if err != nil {
		return err
	}
	for _, n := range generations {
		if keyID != "" && !strings.EqualFold(keyID, hex.EncodeToString(n.Certificate().SubjectKeyId)) {
			continue
		}
		own, err := rv.space.Get(ctx, grantedKey(g.ID, policy.Certificate{Issuer: certs.KeyDigest(n.Certificate()), Serial: serial.Text(16)}), false)
		if err != nil {
			return err
		}
		if own != nil {
			_, err = rv.revokeAll(ctx, policy.Principal{}, n, RevokeRequest{Serial: serial.Text(16), grant: &grantRecord{Grant: *g}}, reason)
			return err
		}
	}
	return pkitypes.ErrNoSuchCertificate.WithHint("no certificate with this serial number and authority key ID was issued under grant %s; ask an admin to revoke other certificates: holdfast cert revoke %s", g.ID, g.Authority)
}

// RevokeGranted revokes the certificates that were issued under a revoked grant, including their
// renewals. Each call processes one page.
func (rv *Revoker) RevokeGranted(ctx context.Context, who policy.Principal, id, from, reason string) (*pkitypes.RevokedPage, error) {
	ctx, err := rv.permit(ctx, who, policy.CARevoke, actionRevoke)
	if err != nil {
		return nil, err
	}
	grant, err := rv.grants.findGrant(ctx, id)
	if err != nil {
		return nil, err
	}
	if err := rv.o.Core.Require(who, rightOn(policy.CARevoke, grant.Authority), actionRevoke); err != nil {
		return nil, err
	}
	if grant.Revoked == nil { // an active grant could issue more certificates in the meantime
		return nil, pkitypes.ErrBadRequest.WithHint("revoke the grant first")
	}
	why, err := certs.ParseReason(reason)
	if err != nil {
		return nil, err
	}
	out := &pkitypes.RevokedPage{Revoked: []pkitypes.Revoked{}}
	n, err := rv.directory.Lookup(ctx, grant.Authority)
	if errors.Is(err, pkitypes.ErrNoSuchAuthority) || err == nil && n.Certificate() == nil {
		return out, nil // a restore has kept the revoked grant of a CA that was set up later
	}
	if err != nil {
		return nil, err
	}
	prefix := caspace.GrantedRows + id + "/"
	page, err := rv.space.Range(ctx, mvcc.Query{Span: storage.Span{Start: []byte(prefix + from), End: []byte(caspace.GrantedRows + id + "0")}, Limit: grantedScan, NoCount: true}, false)
	if err != nil {
		return nil, err
	}
	generations, err := rv.directory.generations(ctx, n)
	if err != nil {
		return nil, err
	}
	issuers := map[string]*CA{}
	for _, g := range generations {
		issuers[certs.KeyDigest(g.Certificate())] = g
	}
	unexpired, cutOff := 0, map[string]bool{} // a name needs only one cutoff
	for i := range page.KVs {
		if unexpired == grantedPage {
			page.More = true
			break
		}
		key := strings.TrimPrefix(string(page.KVs[i].Key), prefix)
		out.Next = key + "\x00"
		issuer, serial, ok := strings.Cut(key, "/")
		if !ok {
			return nil, fmt.Errorf("read row %s: %w", page.KVs[i].Key, pkitypes.ErrNoSuchCertificate)
		}
		g := issuers[issuer]
		if g == nil {
			continue // issued by a retired key that is no longer trusted
		}
		record, err := rv.records.issued(ctx, policy.Certificate{Issuer: issuer, Serial: serial}, true) // committed together with its index row
		if err != nil {
			return nil, err
		}
		if rv.o.Now().After(record.NotAfter) {
			continue
		}
		unexpired++
		for again := true; again; {
			var done []pkitypes.Revoked
			if done, again, err = rv.revokeSome(ctx, who, g, RevokeRequest{Serial: serial, noCutoff: cutOff[record.Subject]}, why); err != nil {
				return nil, err
			}
			for _, r := range done {
				if !r.Already {
					out.Revoked = append(out.Revoked, r)
				}
			}
		}
		cutOff[record.Subject] = true
	}
	for _, g := range generations {
		rv.crls.tryRenewCRL(ctx, g)
	}
	if !page.More {
		out.Next = ""
	}
	return out, nil
}
