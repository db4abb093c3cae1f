package authority

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// BootstrapFromRows reads the cluster CA from an offline state that was restored from a backup. row
// returns the value of a key in SpaceCA, or nil if the key does not exist. The result does not
// include the root key.
func BootstrapFromRows(row func(key []byte) ([]byte, error), secrets caspace.Secrets) (Bootstrap, error) {
	return bootstrapOf(row, secrets, "")
}

// bootstrapOf is like BootstrapFromRows, for the generation with the given suffix.
func bootstrapOf(row func(key []byte) ([]byte, error), secrets caspace.Secrets, suffix string) (Bootstrap, error) {
	var s Bootstrap
	var err error
	if s.Root, err = certificateIn(row, rootName+suffix); err != nil {
		return s, err
	}
	for _, role := range []policy.Role{policy.RoleMember, policy.RoleAdmin, policy.RoleClient, policy.RoleAgent, policy.RoleKMS} {
		name := Roles()[role] + suffix
		i := certs.Authority{Role: role}
		if i.Certificate, err = certificateIn(row, name); err != nil {
			return s, err
		}
		wrapped, err := row(secretKey("issuer/" + name))
		if err != nil {
			return s, err
		}
		if i.Signer, err = openIssuer(secrets, name, wrapped); err != nil {
			return s, err
		}
		s.Issuers = append(s.Issuers, i)
	}
	return s, nil
}

func certificateIn(row func(key []byte) ([]byte, error), name string) (*x509.Certificate, error) {
	der, err := row(rootKey(name))
	if err != nil {
		return nil, err
	}
	cert, err := pemfile.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("failed to parse the stored certificate of %s: %w", name, err)
	}
	return cert, nil
}

// RevocationsFromCRLs returns the rows that revoke the certificates listed in the given CRLs, whose
// issuers must exist in the state. It is used to add the newest revocations to a state that was
// restored from a backup. text contains the CRLs in PEM or DER format. rows returns the rows of
// SpaceCA in a span.
func RevocationsFromCRLs(text []byte, rows func(storage.Span) ([]mvcc.KV, error)) ([]*state.Put, error) {
	blocks, err := pemfile.Find(text, pemfile.RevocationList, pemfile.Known)
	if err != nil {
		return nil, err
	}
	issuers, err := IssuersIn(rows)
	if err != nil {
		return nil, err
	}
	var out []*state.Put
	for _, b := range blocks {
		list, err := x509.ParseRevocationList(b.Bytes)
		if err != nil {
			return nil, fmt.Errorf("failed to parse the CRL at line %d: %w", b.Line, err)
		}
		at := slices.IndexFunc(issuers, func(c *x509.Certificate) bool { return list.CheckSignatureFrom(c) == nil })
		if at < 0 {
			return nil, pkitypes.ErrBadRequest.WithHint("the CRL of %s was not signed by any CA of this cluster", list.Issuer)
		}
		issuer := certs.KeyDigest(issuers[at])
		for _, e := range list.RevokedCertificateEntries {
			key := state.RevokedKey(policy.Certificate{Issuer: issuer, Serial: fmt.Sprintf("%x", e.SerialNumber)})
			known, err := rows(storage.KeySpan(key))
			if err != nil {
				return nil, err
			}
			if len(known) > 0 { // keep the existing row, which records who revoked the certificate
				continue
			}
			row, err := putJSON(key, revokedRecord{At: e.RevocationTime.UTC(), Reason: e.ReasonCode, By: "a revocation list, when the cluster was restored"})
			if err != nil {
				return nil, err
			}
			out = append(out, row)
		}
	}
	return out, nil
}

// IssuersIn returns the certificates of all CAs in a state.
func IssuersIn(rows func(storage.Span) ([]mvcc.KV, error)) (out []*x509.Certificate, err error) {
	own, err := rows(caspace.Prefix(caspace.RootRows))
	if err != nil {
		return nil, err
	}
	named, err := rows(caspace.Prefix(caspace.AuthorityRows))
	if err != nil {
		return nil, err
	}
	var ders [][]byte
	for _, kv := range own {
		ders = append(ders, kv.Value)
	}
	for _, kv := range named {
		var r authorityRecord
		if err := caspace.Decode(&kv, &r); err != nil {
			return nil, err
		}
		if len(r.Chain) > 0 {
			ders = append(ders, r.Chain[0])
		}
	}
	for _, der := range ders {
		c, err := pemfile.ParseCertificate(der)
		if err != nil {
			return nil, err
		}
		out = append(out, c)
	}
	return out, nil
}

// InvalidateCRLs returns the rows that force new CRLs for the issuers of the given revocations.
func InvalidateCRLs(revoked []*state.Put) (out []*state.Put) {
	seen := map[string]bool{}
	for _, p := range revoked {
		if _, rest, ok := strings.Cut(string(p.Key), "/"); ok {
			issuer, _, _ := strings.Cut(rest, "/")
			if !seen[issuer] {
				seen[issuer] = true
				out = append(out, caspace.Put(changedKey(issuer), nil))
			}
		}
	}
	return out
}

// crlNumberGap is the number of CRL numbers that a restored cluster skips.
const crlNumberGap = 1_000_000

func crlFloorKey(issuer string) []byte { return []byte(caspace.CRLFloorRows + issuer) }

// SkipCRLNumbers returns the rows that make a restored cluster use higher CRL numbers than the
// original cluster has used since the backup. Higher numbers are required because clients keep the
// CRL with the highest number.
func SkipCRLNumbers(rows func(storage.Span) ([]mvcc.KV, error)) (out []*state.Put, err error) {
	lists, err := rows(caspace.Prefix(caspace.CRLRows))
	if err != nil {
		return nil, err
	}
	for _, list := range lists {
		key := crlFloorKey(string(list.Key[len(crlKey("")):]))
		earlier, err := rows(storage.KeySpan(key))
		if err != nil {
			return nil, err
		}
		var floor crlFloor
		for _, kv := range append(earlier, list) {
			var r crlFloor
			if err := caspace.Decode(&kv, &r); err != nil {
				return nil, err
			}
			floor.Number = max(floor.Number, r.Number+crlNumberGap)
		}
		row, err := putJSON(key, floor)
		if err != nil {
			return nil, err
		}
		out = append(out, row)
	}
	return out, nil
}
