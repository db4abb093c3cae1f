package carryover

import (
	"bytes"
	"strings"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// isIssuerRow reports whether a rotation of the cluster CA under the same root changes a row.
func isIssuerRow(key string) bool {
	return key == caspace.ClusterRotationRow || strings.HasPrefix(key, caspace.IssuerKeyRows) || strings.HasPrefix(key, caspace.RootRows) && !strings.HasPrefix(key, caspace.RootRows+"services")
}

// CarryIssuers carries over later issuers of the cluster CA if the root has stayed the same. No client
// takes part in such a rotation, which may have been automatic, and all clients soon have certificates
// from the new issuers.
//
// later must contain every tracked row of one later state. Call CarryIssuers before merging any change.
func (c *Merger) CarryIssuers(later []Change) {
	rows := map[string][]byte{}
	root := c.Value(caspace.RootRows + "root")
	for _, r := range later {
		if !isIssuerRow(r.Key) || bytes.Equal(r.After, c.Value(r.Key)) {
			continue
		}
		if strings.HasPrefix(r.Key, caspace.RootRows+"root") && r.After != nil && !bytes.Equal(r.After, root) {
			return
		}
		rows[r.Key] = r.After
	}
	have, after, err := Versions[rotation](c, Change{Key: caspace.ClusterRotationRow, After: rows[caspace.ClusterRotationRow]})
	if err != nil || c.keys == nil || have.NewRoot && have.Phase != "" || after.step() <= have.step() {
		return
	}
	_, err = authority.BootstrapFromRows(func(key []byte) ([]byte, error) {
		if value, ok := rows[string(key)]; ok {
			return value, nil
		}
		return c.Value(string(key)), nil
	}, c.keys)
	if err != nil { // clusterCARotation reports the rotation as undone
		return
	}
	for key, value := range rows {
		c.rows[key] = value
		if cert, err := pemfile.ParseCertificate(value); err == nil {
			c.issuers[certs.KeyDigest(cert)] = true
		}
	}
	c.Keep("issuers", "rotations of the cluster's issuers under the same root", "the cluster CA")
}

// withIssuers is the merge function of the rows that only CarryIssuers and CarryRotations change.
func (*Merger) withIssuers(Change) error { return nil }

// carryExtension carries over a later certificate for the key of a named CA, because hosts already have
// it as their ca.pem.
func (c *Merger) carryExtension(r Change) error {
	have, after, err := Versions[struct{ Chain [][]byte }](c, r)
	if err != nil || len(have.Chain) == 0 || len(after.Chain) == 0 || !r.Certain {
		return err
	}
	own, err := pemfile.ParseCertificate(have.Chain[0])
	if err != nil {
		return err
	}
	later, err := pemfile.ParseCertificate(after.Chain[0])
	if err != nil || certs.KeyDigest(later) != certs.KeyDigest(own) || !later.NotAfter.After(own.NotAfter) {
		return err
	}
	var row fields
	if err := Decode(r.After, &row); err != nil {
		return err
	}
	c.Keep("ca-extension", "CAs that were extended with the same key", r.name(1))
	return c.set(r.Key, fields{"chain": row["chain"], "anchor": row["anchor"], "extended": row["extended"], "copiesExpire": row["copiesExpire"]})
}
