package authority

import (
	"fmt"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// ReplaceKeys returns the requests that remove every signing key from a restored state, so that a
// drill can issue nothing that the original cluster or its relying parties trust. The state is left
// without a cluster CA, which its first member then establishes. Each named CA continues with a new
// self-signed certificate, as after a finished rotation, so its records remain.
//
// ReplaceKeys fails if the key of a named CA is unusable, because a drill must discover that.
func ReplaceKeys(rows func(storage.Span) ([]mvcc.KV, error), secrets caspace.Secrets, src certs.Source) ([]state.Request, error) {
	var out []state.Request
	for _, prefix := range []string{
		caspace.RootRows, caspace.IssuerKeyRows, caspace.RootKeyRows, caspace.AuthorityKeyRows, caspace.AuthorityRows,
		caspace.SealedGossipKeyRow, caspace.LogRows, caspace.LogKeyRow, caspace.ClusterRotationRow, caspace.ServicesRotationRow,
		caspace.RemovalRow, caspace.SparedAdminsRow, caspace.AdoptedRows, caspace.PinRows, caspace.HeldByRows, caspace.HostRows,
		caspace.RequestRows, caspace.ReminderRows, caspace.SwarmRows, caspace.ImportRows,
	} {
		out = append(out, &state.Delete{Space: mvcc.SpaceCA, Span: caspace.Prefix(prefix)})
	}
	named, err := rows(caspace.Prefix(caspace.AuthorityRows))
	if err != nil {
		return nil, err
	}
	keys := &signers{base: &base{o: Options{Secrets: secrets}}}
	for i := range named {
		n, err := parseCA(&named[i])
		if err != nil {
			return nil, err
		}
		if n.Certificate() == nil || !n.certify && !n.former { // it has issued nothing yet
			continue
		}
		name, retired := n.Name, n.record
		retired.Keyless, retired.Rotation = true, nil
		if n.certify {
			name += numbered(n.rotation.Generation)
			next, err := keys.standIn(n, rows, src)
			if err != nil {
				return nil, fmt.Errorf("CA %s: %w", n.Name, err)
			}
			out = append(out, next...)
		}
		row, err := putJSON(authorityKey(name), retired)
		if err != nil {
			return nil, err
		}
		out = append(out, row)
	}
	return out, nil
}

// standIn checks the key of n, and returns the rows of a CA with the same name, subject and policy,
// but with another key and without the URLs of the original cluster.
func (s *signers) standIn(n *CA, rows func(storage.Span) ([]mvcc.KV, error), src certs.Source) ([]state.Request, error) {
	place, own := caspace.AuthorityRows+n.Name, n.Certificate()
	stored, err := rows(storage.KeySpan(secretKey(place)))
	if err != nil {
		return nil, err
	}
	if len(stored) == 0 {
		return nil, fmt.Errorf("the backup does not contain the key of %s", place)
	}
	key, err := s.decryptKey(place, stored[0].Value)
	if err != nil {
		return nil, err
	}
	if !certs.KeyMatches(key, own) {
		return nil, fmt.Errorf("the key of %s does not match its certificate", place)
	}
	subject, err := certs.SubjectOf(own)
	if err != nil {
		return nil, err
	}
	if key, err = certs.GenerateKeyOf(src, certs.KindOf(own.PublicKey)); err != nil {
		return nil, err
	}
	cert, err := certs.NewSelfSigned(src, key, subject, rootLifetime, certs.SameConstraints(own))
	if err != nil {
		return nil, err
	}
	secret, err := s.sealKey(place, key)
	if err != nil {
		return nil, err
	}
	const by = "restore --drill"
	row, err := putJSON(authorityKey(n.Name), authorityRecord{
		Mode: pkitypes.ModeSelfSigned, Created: src.Now, By: by, Chain: [][]byte{cert.Raw},
		Policy: n.record.Policy, CRLLife: n.record.CRLLife, Ended: n.record.Ended,
		Rotation: &rotation{Generation: n.rotation.Generation + 1, Since: src.Now.UTC(), By: by},
	})
	return []state.Request{row, secret}, err
}
