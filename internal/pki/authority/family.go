package authority

import (
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// A Family holds the rows of all generations of one CA in an offline state. A rotation changes these
// rows together, so a restore takes all of them from one state.
type Family struct {
	Name string // ClusterFamily, ServicesFamily or the name of a named CA
	Rows map[string][]byte
}

// The names of the built-in families, which no named CA can have.
const (
	ClusterFamily  = rootName
	ServicesFamily = servicesName
)

// FamilyPrefixes returns the prefixes of the rows that belong to a family.
func FamilyPrefixes() []string {
	return []string{
		caspace.RootRows, caspace.IssuerKeyRows, caspace.ClusterRotationRow, caspace.BackupRootKeyRow,
		caspace.RootKeyRows, caspace.ServicesRotationRow, caspace.AuthorityRows, caspace.AuthorityKeyRows,
	}
}

// Families groups rows by the name of their family. It ignores the rows that belong to no family.
func Families(rows map[string][]byte) map[string]Family {
	families := map[string]Family{}
	for key, value := range rows {
		name := familyOf(key)
		if name == "" || value == nil {
			continue
		}
		if families[name].Rows == nil {
			families[name] = Family{Name: name, Rows: map[string][]byte{}}
		}
		families[name].Rows[key] = value
	}
	return families
}

func familyOf(key string) string {
	row, _ := caspace.Find(key)
	name, _, _ := strings.Cut(key[len(row.Prefix):], ".")

	switch row.Prefix {
	case caspace.AuthorityRows, caspace.AuthorityKeyRows:
		return name
	case caspace.RootKeyRows, caspace.ServicesRotationRow:
		return ServicesFamily
	case caspace.IssuerKeyRows, caspace.ClusterRotationRow, caspace.BackupRootKeyRow, caspace.BackupNextRootKeyRow:
		return ClusterFamily
	case caspace.RootRows:
		if name == servicesName {
			return ServicesFamily
		}
		return ClusterFamily
	}
	return ""
}

func (f Family) row(key []byte) ([]byte, error) { return f.Rows[string(key)], nil }

// named returns one generation of a named CA.
func (f Family) named(suffix string) (*CA, error) {
	key := authorityKey(f.Name + suffix)
	return parseCA(&mvcc.KV{Key: key, Value: f.Rows[string(key)]})
}

// rotation returns the state of the rotation. An unreadable row shows no rotation.
func (f Family) rotation() rotation {
	var record authorityRecord
	var err error
	switch f.Name {
	case ClusterFamily:
		err = json.Unmarshal(f.Rows[caspace.ClusterRotationRow], &record.Rotation)
	case ServicesFamily:
		err = json.Unmarshal(f.Rows[caspace.ServicesRotationRow], &record.Rotation)
	default:
		err = json.Unmarshal(f.Rows[string(authorityKey(f.Name))], &record)
	}
	if err != nil || record.Rotation == nil {
		return rotation{}
	}
	return *record.Rotation
}

// certificate returns the certificate that identifies generation n, or nil if f has none.
func (f Family) certificate(n int) *x509.Certificate {
	suffix := numbered(n)
	if n == f.rotation().Generation {
		suffix = ""
	}

	var cert *x509.Certificate
	switch f.Name {
	case ClusterFamily: // a rotation may keep the root
		cert, _ = certificateIn(f.row, Roles()[policy.RoleMember]+suffix)
	case ServicesFamily:
		cert, _ = certificateIn(f.row, servicesName+suffix)
	default:
		if ca, err := f.named(suffix); err == nil {
			cert = ca.Certificate()
		}
	}
	return cert
}

// Retired returns the numbers of the generations that finished rotations have retired.
func (f Family) Retired() (generations []int) {
	r := f.rotation()
	for n := range r.Generation {
		trusted := r.Phase == pkitypes.Applied && n == r.Generation-1
		if f.Name == ServicesFamily { // each previous root stays while a CA depends on it
			trusted = f.certificate(n) != nil
		}
		if !trusted {
			generations = append(generations, n)
		}
	}
	return generations
}

// Retires reports whether f has retired a generation that earlier still trusts.
func (f Family) Retires(earlier Family) bool {
	current, retired := earlier.rotation().Generation, earlier.Retired()
	for _, n := range f.Retired() {
		if n > current || slices.Contains(retired, n) {
			continue
		}
		// Related clusters can have different CAs with the same name and generation.
		own, other := f.certificate(n), earlier.certificate(n)
		if other != nil && (own == nil || certs.KeyDigest(own) == certs.KeyDigest(other)) {
			return true
		}
	}
	return false
}

// Certificates returns the CA certificates of all generations.
func (f Family) Certificates() (list []*x509.Certificate) {
	for _, key := range slices.Sorted(maps.Keys(f.Rows)) {
		kv := &mvcc.KV{Key: []byte(key), Value: f.Rows[key]}
		switch {
		case strings.HasPrefix(key, caspace.RootRows):
			if cert, err := certificateOf(kv); err == nil {
				list = append(list, cert)
			}
		case strings.HasPrefix(key, caspace.AuthorityRows):
			if ca, err := parseCA(kv); err == nil && ca.Certificate() != nil {
				list = append(list, ca.Certificate())
			}
		}
	}
	return list
}

// SignedBy reports whether root has signed a generation of f.
func (f Family) SignedBy(root *x509.Certificate) bool {
	return slices.ContainsFunc(f.Certificates(), func(c *x509.Certificate) bool { return c.CheckSignatureFrom(root) == nil })
}

// Check returns an error unless a member can load f: every generation in use has its certificates,
// and keys that match them.
func (f Family) Check(secrets caspace.Secrets) error {
	r := f.rotation()
	inUse := []string{""}
	if other := r.otherSuffix(); other != "" && f.Name != ServicesFamily {
		inUse = append(inUse, other)
	}

	var failures []error
	for _, suffix := range inUse {
		failures = append(failures, f.checkKeys(secrets, suffix))
	}
	if f.Name == ClusterFamily {
		failures = append(failures, f.checkPrevious(r))
	}
	return errors.Join(failures...)
}

var errKeyMismatch = errors.New("a key does not match its certificate")

// checkKeys checks the keys of the generation with the given suffix.
func (f Family) checkKeys(secrets caspace.Secrets, suffix string) error {
	var cert *x509.Certificate
	var place string
	switch f.Name {
	case ClusterFamily:
		generation, err := bootstrapOf(f.row, secrets, suffix)
		if err != nil {
			return err
		}
		for _, issuer := range generation.Issuers {
			if !certs.KeyMatches(issuer.Signer, issuer.Certificate) {
				return errKeyMismatch
			}
		}
		return nil
	case ServicesFamily:
		place = caspace.RootRows + servicesName
		cert = f.certificate(f.rotation().Generation)
	default:
		ca, err := f.named(suffix)
		if err != nil {
			return err
		}
		place = caspace.AuthorityRows + ca.Name
		cert = ca.Certificate()
	}

	keys := &signers{base: &base{o: Options{Secrets: secrets}}}
	key, err := keys.decryptKey(place, f.Rows[string(secretKey(place))])
	if err != nil {
		return err
	}
	if cert == nil || !certs.KeyMatches(key, cert) {
		return errKeyMismatch
	}
	return nil
}

// checkPrevious checks the rows that members need for the previous generations of the cluster CA.
func (f Family) checkPrevious(r rotation) error {
	var needed [][]byte
	for n := range r.Generation {
		needed = append(needed, rootKey(rootName+numbered(n)), rootKey(previousIssuerName(n)), rootKey(linkName+numbered(n)))
	}
	if r.Public != nil {
		needed = append(needed, secretKey("issuer/"+previousIssuerName(*r.Public)))
	}
	for _, key := range needed {
		if f.Rows[string(key)] == nil {
			return fmt.Errorf("the row %s is missing", key)
		}
	}
	return nil
}
