package carryover

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// CAs holds the rows of one state that have the prefixes in CAPrefixes. A nil value means that the
// row does not exist.
type CAs map[string][]byte

// CAPrefixes returns the prefixes of the rows that CarryRotations needs.
func CAPrefixes() []string { return append(authority.FamilyPrefixes(), caspace.RecoveryRow) }

// ErrRetiredCA means that the backups show the end of a rotation, but lack the keys that it created.
var ErrRetiredCA = fault.New(fault.Conflict, "the restore would trust a CA again that a later rotation has retired")

// CarryRotations replaces each CA of the restored state that a later rotation has retired with its
// last known generations, including their keys. later has the oldest state first. Call CarryRotations
// after CarryIssuers, and before merging any change.
//
// If it returns ErrRetiredCA, it has still carried over the other CAs.
func (c *Merger) CarryRotations(restored CAs, later []CAs) error {
	merged := maps.Clone(restored)
	maps.Copy(merged, c.rows)
	own := authority.Families(merged)

	states := make([]map[string]authority.Family, len(later))
	for i, rows := range later {
		states[i] = authority.Families(rows)
	}

	// The services root comes first, so that a named CA finds the root that has signed it.
	names := slices.Sorted(maps.Keys(own))
	if i := slices.Index(names, authority.ServicesFamily); i > 0 {
		names[0], names[i] = names[i], names[0]
	}

	var refusal error
	for _, name := range names {
		var failure error
		for _, i := range retiring(own[name], states) {
			if c.SkipRevocations {
				c.Revoke(rotationKind, rotationText, describeFamily(name))
				break
			}
			failure = c.carryFamily(own, states[i], name, later[i][caspace.RecoveryRow])
			if failure == nil {
				c.Revoke(rotationKind, rotationText, describeFamily(name))
				break
			}
		}
		if failure != nil && refusal == nil {
			refusal = ErrRetiredCA.WithHint("the readable backups lack the new keys of %s. Replace the missing or corrupt files that `holdfast backup list FROM` shows\n"+
				"if they are lost, add --skip-later-revocations, and keep clients away until you have repeated the rotation and the revocations in the report", describeFamily(name))
		}
	}
	return refusal
}

const rotationKind, rotationText = "ca-rotation", "finished CA rotations"

func describeFamily(name string) string {
	switch name {
	case authority.ClusterFamily:
		return "the cluster CA"
	case authority.ServicesFamily:
		return "the services root"
	}
	return "the CA " + name
}

// retiring returns the indexes of the states that retire a generation of own, the newest state first.
// It omits a state that has retired fewer generations than another, because it trusts a retired key.
func retiring(own authority.Family, states []map[string]authority.Family) (indexes []int) {
	most := 0
	for i, families := range slices.Backward(states) {
		later, exists := families[own.Name]
		if !exists || !later.Retires(own) {
			continue
		}
		retired := len(later.Retired())
		if retired > most {
			most, indexes = retired, nil
		}
		if retired == most {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// carryFamily replaces one family of own with its version in later. recovery is the row of the
// recovery code in that later state. After an error, nothing has changed.
func (c *Merger) carryFamily(own, later map[string]authority.Family, name string, recovery []byte) error {
	if c.keys == nil {
		return errUnknownSecret
	}
	family := authority.Family{Name: name, Rows: maps.Clone(later[name].Rows)}
	if err := family.Check(c.keys); err != nil {
		return err
	}

	var err error
	switch name {
	case authority.ClusterFamily:
		err = keepRootKeysOpenable(family, recovery)
	case authority.ServicesFamily:
	default:
		err = keepSettings(family, own[name])
		if err == nil && c.needsServicesRoot(family, later[authority.ServicesFamily]) {
			err = c.carryFamily(own, later, authority.ServicesFamily, nil)
		}
	}
	if err != nil {
		return err
	}

	for key := range own[name].Rows {
		c.rows[key] = nil
	}
	maps.Copy(c.rows, family.Rows)
	own[name] = family
	for _, cert := range family.Certificates() {
		c.issuers[certs.KeyDigest(cert)] = true // so that the records of its certificates are carried over
	}
	return nil
}

// needsServicesRoot reports whether a named CA was signed by a root in services that the restored
// state lacks. Only that root can revoke the CA.
func (c *Merger) needsServicesRoot(named, services authority.Family) bool {
	return slices.ContainsFunc(services.Certificates(), func(root *x509.Certificate) bool {
		return !c.issuers[certs.KeyDigest(root)] && named.SignedBy(root)
	})
}

// keepSettings gives the generations that can issue the restored policy of a named CA, because the
// purpose of the restore may be to undo a change of the policy. Merger.namedCA handles such changes.
func keepSettings(later, restored authority.Family) error {
	current := caspace.AuthorityRows + later.Name
	var settings fields
	if err := json.Unmarshal(restored.Rows[current], &settings); err != nil {
		return err
	}
	for _, key := range []string{current, current + ".next"} {
		if later.Rows[key] == nil {
			continue
		}
		row, err := withFields(later.Rows[key], fields{"policy": settings["policy"], "ended": settings["ended"]})
		if err != nil {
			return err
		}
		later.Rows[key] = row
	}
	return nil
}

// keepRootKeysOpenable adds the row of the recovery code to the root keys that are encrypted for that
// code. Otherwise, a restore would try only the code of the restore point.
func keepRootKeysOpenable(cluster authority.Family, recovery []byte) error {
	for _, key := range []string{caspace.BackupRootKeyRow, caspace.BackupNextRootKeyRow} {
		var sealedFor, current struct{ Code json.RawMessage }
		if err := cmp.Or(Decode(cluster.Rows[key], &sealedFor), Decode(recovery, &current)); err != nil {
			return err
		}
		if sealedFor.Code == nil || !bytes.Equal(sealedFor.Code, current.Code) {
			continue
		}
		row, err := withFields(cluster.Rows[key], fields{"recovery": recovery})
		if err != nil {
			return fmt.Errorf("row %s: %w", key, err)
		}
		cluster.Rows[key] = row
	}
	return nil
}

// withFields returns a JSON object with some fields changed. A nil value removes the field.
func withFields(object []byte, changed fields) ([]byte, error) {
	var row fields
	if err := json.Unmarshal(object, &row); err != nil {
		return nil, err
	}
	if row == nil {
		return nil, errors.New("the row is not a JSON object")
	}
	for name, value := range changed {
		row[name] = value
		if value == nil {
			delete(row, name)
		}
	}
	return json.Marshal(row)
}
