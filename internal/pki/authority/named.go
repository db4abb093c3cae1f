package authority

import (
	"crypto/x509"
	"fmt"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// Named is the present state of a named authority.
type Named struct {
	Name    string
	Mode    pkitypes.Mode
	Chain   []*x509.Certificate // its own certificate, then those above it up to the root; empty while it waits for one
	Request []byte              // an external authority's signing request, DER
	Policy  certs.Policy
	CRLURLs []string
	CRLLife time.Duration
	Created time.Time
	Ended   *time.Time // since then it signs only revocation lists; nil: it has not ended

	IssuerURLs, OCSPURLs []string // in what it issues, as CRLURLs

	form     certs.Form // of a role's issuer: its only profile
	certify  bool       // issues certificates on request
	role     policy.Role
	former   bool     // it signs no certificates any more: another one has replaced it
	keyless  bool     // its key is gone too
	rotation rotation // how far an authority of yours is replaced; the cluster's own have theirs in common
	revision int64    // of its row; 0: a role's issuer
	record   authorityRecord
	anchor   *x509.Certificate // self-signed, for its key; nil: its own certificate is, or there is none yet
}

// Certificate returns the authority's own certificate; nil for an external one that has none yet.
func (n *Named) Certificate() *x509.Certificate {
	if len(n.Chain) == 0 {
		return nil
	}
	return n.Chain[0]
}

// profile returns a profile of this authority.
func (n *Named) profile(name string) (certs.Form, error) {
	f, ok := n.Policy.Form(name)
	if n.Mode == pkitypes.ModeRole {
		f, ok = n.form, name == n.form.Name || name == ""
	}
	switch {
	case n.Mode == pkitypes.ModeRoot:
		return f, certs.ErrPolicy.WithHint("%s certifies authorities only: make one with holdfast ca init NAME", n.Name)
	case n.Ended != nil:
		return f, pkitypes.ErrEnded.WithHint("take a certificate of another authority (holdfast ca list)")
	case n.former:
		return f, certs.ErrPolicy.WithHint("%s has been replaced, and signs nothing any more: use %s", n.Name, n.successor())
	case !n.certify && n.Mode != pkitypes.ModeRole:
		return f, certs.ErrPolicy.WithHint("%s signs nothing yet: use %s", n.Name, n.successor())
	case !n.certify && n.Mode == pkitypes.ModeRole:
		return f, pkitypes.ErrMembersOnly.WithHint("create a join token: holdfast token create")
	case name == "" && n.Mode != pkitypes.ModeRole:
		return f, certs.ErrPolicy.WithHint("say what the certificate is for, with --profile: %s", strings.Join(n.Policy.Profiles, ", "))
	case !ok:
		return f, certs.ErrPolicy.WithHint("the authority %s has no profile %q, but %s", n.Name, name, strings.Join(n.Policy.Profiles, ", "))
	}
	return f, nil
}

// refusal completes a refusal of the policy with the command that changes this CA's policy.
func (n *Named) refusal(err error) error {
	if n.Mode == pkitypes.ModeRole || n.Mode == pkitypes.ModeRoot {
		return certs.WithName(err, "")
	}
	return certs.WithName(err, n.Name)
}

// authorityRecord is the row of a named authority.
type authorityRecord struct {
	Mode    pkitypes.Mode  `json:"mode"`
	Created time.Time      `json:"created"`
	By      string         `json:"by"`
	Chain   [][]byte       `json:"chain,omitempty"`   // DER, its own certificate first
	Request []byte         `json:"request,omitempty"` // DER
	Policy  certs.Policy   `json:"policy"`
	CRLURLs []string       `json:"crlURLs,omitempty"`
	CRLLife certs.Duration `json:"crlLife"`
	Ended   *endRecord     `json:"ended,omitempty"`
	Anchor  []byte         `json:"anchor,omitempty"` // DER: see ca.NewAnchor

	Lists    listFloor `json:"lists,omitzero"`     // of one that was imported
	Imported bool      `json:"imported,omitempty"` // its key has been elsewhere, and may have signed what is on no record

	Rotation *rotation `json:"rotation,omitempty"` // once it has been replaced, or while it is
	Keyless  bool      `json:"keyless,omitempty"`  // a former one whose key is gone

	IssuerURLs []string `json:"issuerURLs,omitempty"`
	OCSPURLs   []string `json:"ocspURLs,omitempty"`
}

const (
	authorityPrefix     = "authority/"
	authorityEnd        = "authority0"
	authorityKeyPurpose = "authority key"
	servicesName        = "services"
	rootName            = "root"
	defaultCRLLife      = 7 * 24 * time.Hour
)

func authorityKey(name string) []byte { return []byte(authorityPrefix + name) }

// validName reports whether a new authority may have this name. It becomes part of keys, paths and file names.
func validName(name string) bool {
	if len(name) == 0 || len(name) > 63 || name[0] == '-' || name[len(name)-1] == '-' {
		return false
	}
	return !strings.ContainsFunc(name, func(r rune) bool { return r != '-' && (r < '0' || r > '9') && (r < 'a' || r > 'z') })
}

func parseNamed(kv *mvcc.KV) (*Named, error) {
	name := strings.TrimPrefix(string(kv.Key), authorityPrefix)
	var r authorityRecord
	if err := decodeRecord(kv, &r); err != nil {
		return nil, err
	}
	n := &Named{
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
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("the certificate of the authority %s: %w", name, err)
		}
		n.Chain = append(n.Chain, c)
	}
	return n, n.readAnchor(r.Anchor)
}

func rootNamed(name string, cert *x509.Certificate) *Named {
	return &Named{Name: name, Mode: pkitypes.ModeRoot, Chain: []*x509.Certificate{cert}, CRLLife: defaultCRLLife, Created: cert.NotBefore}
}

// successor returns the name under which others go on.
func (n *Named) successor() string {
	name, _, _ := strings.Cut(n.Name, ".")
	return name
}
