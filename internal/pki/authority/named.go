package authority

import (
	"crypto/x509"
	"fmt"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// CA is a snapshot of one CA: a named CA, a built-in issuer or a root.
type CA struct {
	Name    string
	Mode    pkitypes.Mode
	Chain   []*x509.Certificate // the CA certificate, then its issuers up to the root; empty until a certificate is installed
	Request []byte              // CSR of an external CA, DER
	Policy  certs.Policy
	CRLURLs []string
	CRLLife time.Duration
	Created time.Time
	Ended   *time.Time // when the CA was disabled, or nil; a disabled CA signs only CRLs

	IssuerURLs, OCSPURLs []string // included in issued certificates, like CRLURLs

	form     certs.Form // the only profile of a built-in issuer
	certify  bool       // issues certificates on request
	role     policy.Role
	former   bool     // replaced by a rotation; no longer signs certificates
	keyless  bool     // the key has been deleted
	rotation rotation // rotation state of a named CA; the built-in issuers share a separate state
	revision int64    // revision of the CA's row; 0 for a built-in issuer
	record   authorityRecord
	anchor   *x509.Certificate // self-signed certificate for the CA's key; nil for a root, or if not created yet
}

// Certificate returns the CA certificate, or nil for an external CA that has no certificate yet.
func (n *CA) Certificate() *x509.Certificate {
	if len(n.Chain) == 0 {
		return nil
	}
	return n.Chain[0]
}

// profile returns the profile with the given name, or an error if the CA cannot issue it.
func (n *CA) profile(name string) (certs.Form, error) {
	f, ok := n.Policy.Form(name)
	if n.Mode == pkitypes.ModeRole {
		f, ok = n.form, name == n.form.Name || name == ""
	}
	switch {
	case n.Mode == pkitypes.ModeRoot:
		return f, certs.ErrPolicy.WithHint("%s signs only CA certificates; create an issuing CA with holdfast ca create NAME", n.Name)
	case n.Ended != nil:
		return f, pkitypes.ErrDisabled.WithHint("request a certificate from another CA (holdfast ca list)")
	case n.former:
		return f, certs.ErrPolicy.WithHint("%s has been rotated out and no longer issues certificates; use %s", n.Name, n.baseName())
	case !n.certify && n.Mode != pkitypes.ModeRole:
		return f, certs.ErrPolicy.WithHint("%s is staged and does not issue certificates yet; use %s", n.Name, n.baseName())
	case !n.certify && n.Mode == pkitypes.ModeRole:
		return f, pkitypes.ErrMembersOnly.WithHint("create a join token: holdfast token create")
	case name == "" && n.Mode != pkitypes.ModeRole:
		return f, certs.ErrPolicy.WithHint("select a profile for the certificate with --profile: %s", strings.Join(n.Policy.Profiles, ", "))
	case !ok:
		return f, certs.ErrPolicy.WithHint("CA %s has no profile %q; use one of: %s", n.Name, name, strings.Join(n.Policy.Profiles, ", "))
	}
	return f, nil
}

// withPolicyHint extends a policy error with the command that changes this CA's policy.
func (n *CA) withPolicyHint(err error) error {
	if n.builtin() {
		return certs.WithName(err, "")
	}
	return certs.WithName(err, n.Name)
}

// authorityRecord is the row of a named CA.
type authorityRecord struct {
	Mode    pkitypes.Mode   `json:"mode"`
	Created time.Time       `json:"created"`
	By      string          `json:"by"`
	Chain   [][]byte        `json:"chain,omitempty"`   // DER, CA certificate first
	Request []byte          `json:"request,omitempty"` // DER
	Policy  certs.Policy    `json:"policy"`
	CRLURLs []string        `json:"crlURLs,omitempty"`
	CRLLife certs.Duration  `json:"crlLife"`
	Ended   *disabledRecord `json:"ended,omitempty"`
	Anchor  []byte          `json:"anchor,omitempty"` // DER; see certs.NewAnchor

	Lists    crlFloor `json:"lists,omitzero"`     // last CRL signed before the CA was imported
	Imported bool     `json:"imported,omitempty"` // the key was used elsewhere and may have signed unrecorded certificates

	Life         certs.Duration `json:"life,omitempty"`         // lifetime that an admin requested; earlier releases did not record it
	Extended     bool           `json:"extended,omitempty"`     // the CA had the default lifetime of an earlier release
	CopiesExpire []time.Time    `json:"copiesExpire,omitempty"` // expiry of each earlier ca.pem that may still be in use

	Rotation *rotation `json:"rotation,omitempty"` // set from the start of the first rotation
	Keyless  bool      `json:"keyless,omitempty"`  // a previous generation whose key has been deleted

	IssuerURLs []string `json:"issuerURLs,omitempty"`
	OCSPURLs   []string `json:"ocspURLs,omitempty"`
}

const (
	authorityKeyPurpose = "authority key"
	servicesName        = "services"
	rootName            = "root"
	defaultCRLLife      = 7 * 24 * time.Hour
)

func authorityKey(name string) []byte { return []byte(caspace.AuthorityRows + name) }

// validName reports whether name is valid for a new CA. The name is used in row keys, URL paths and
// file names.
func validName(name string) bool {
	if len(name) == 0 || len(name) > 63 || name[0] == '-' || name[len(name)-1] == '-' {
		return false
	}
	return !strings.ContainsFunc(name, func(r rune) bool { return r != '-' && (r < '0' || r > '9') && (r < 'a' || r > 'z') })
}

func parseCA(kv *mvcc.KV) (*CA, error) {
	name := strings.TrimPrefix(string(kv.Key), caspace.AuthorityRows)
	var r authorityRecord
	if err := caspace.Decode(kv, &r); err != nil {
		return nil, err
	}
	n := &CA{
		Name: name, Mode: r.Mode, Request: r.Request, Policy: r.Policy, CRLURLs: r.CRLURLs, CRLLife: time.Duration(r.CRLLife), Created: r.Created,
		IssuerURLs: r.IssuerURLs, OCSPURLs: r.OCSPURLs,
		certify: !strings.Contains(name, "."), revision: kv.ModRevision, keyless: r.Keyless, record: r,
	}
	n.former = !n.certify && !strings.HasSuffix(name, nextSuffix)
	if r.Rotation != nil {
		n.rotation = *r.Rotation
	}
	if r.Ended != nil {
		n.Ended, n.Policy.Profiles = &r.Ended.At, r.Ended.Profiles
	}
	for _, der := range r.Chain {
		c, err := pemfile.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("failed to parse the certificate of CA %s: %w", name, err)
		}
		n.Chain = append(n.Chain, c)
	}
	return n, n.readAnchor(r.Anchor)
}

func rootCA(name string, cert *x509.Certificate) *CA {
	return &CA{Name: name, Mode: pkitypes.ModeRoot, Chain: []*x509.Certificate{cert}, CRLLife: defaultCRLLife, Created: cert.NotBefore}
}

// baseName returns the name of the CA without a generation suffix, which is the name of its
// current generation.
func (n *CA) baseName() string {
	name, _, _ := strings.Cut(n.Name, ".")
	return name
}

// builtin reports whether the cluster created the CA for itself.
func (n *CA) builtin() bool { return n.Mode == pkitypes.ModeRole || n.Mode == pkitypes.ModeRoot }

func (n *CA) errNotCurrent() error {
	return pkitypes.ErrBadRequest.WithHint("%s is a previous or staged generation of a CA; use the name %s instead", n.Name, n.baseName())
}

// Phase returns the phase of a named CA's rotation.
func (n *CA) Phase() pkitypes.Phase { return n.rotation.Phase }

// Replaced reports whether n is a previous generation, which no longer issues certificates.
func (n *CA) Replaced() bool { return n.former }

// WaitsForApply reports whether the staged rotation of a named CA waits for an admin.
func (n *CA) WaitsForApply() bool { return n.rotation.waitsForApply() }
