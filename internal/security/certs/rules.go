package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/x509"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Policy determines which certificates a named CA may issue. The zero value allows none.
type Policy struct {
	Subject    map[string]Rule `json:"subject" yaml:"subject"`           // keyed by OpenSSL's long field names; unlisted fields are omitted from certificates
	SANs       []string        `json:"sans" yaml:"sans"`                 // patterns: dns:, ip:, email:, uri:
	Wildcards  bool            `json:"wildcards" yaml:"wildcards"`       // also allow *.NAME
	Keys       []string        `json:"keys" yaml:"keys"`                 // rsa, p256, p384, p521, ed25519
	MinRSABits int             `json:"min-rsa-bits" yaml:"min-rsa-bits"` // at least 2048
	MinHash    string          `json:"min-hash" yaml:"min-hash"`         // weakest hash allowed in CSRs and certificates: sha256, sha384 or sha512
	Life       Duration        `json:"life" yaml:"life"`                 // default lifetime
	MaxLife    Duration        `json:"max-life" yaml:"max-life"`
	Profiles   []string        `json:"profiles" yaml:"profiles"` // enabled built-in profiles, plus all of OwnProfiles
	// OwnProfiles defines custom profiles, keyed by name.
	OwnProfiles map[string]OwnProfile `json:"own-profiles,omitempty" yaml:"own-profiles,omitempty"`
	// RenewGrace is how long after expiry a certificate can still be renewed by its holder. Nil
	// means DefaultRenewGrace, and 0 allows renewal only before expiry.
	RenewGrace *Duration `json:"renew-grace,omitempty" yaml:"renew-grace,omitempty"`
}

// Rule determines how a subject field is treated, using the terms of OpenSSL policies.
type Rule string

// Rules for subject fields.
const (
	RuleMatch    Rule = "match"    // must be present and equal to the CA's value
	RuleSupplied Rule = "supplied" // must be present
	RuleOptional Rule = "optional" // may be present
)

const day = 24 * time.Hour

// Duration is a time.Duration that can also be written in days, such as 90d.
type Duration time.Duration

// UnmarshalText accepts the syntax of userfile.ParseDuration, such as 90d.
func (d *Duration) UnmarshalText(text []byte) error {
	v, err := userfile.ParseDuration(string(text))
	*d = Duration(v)
	return err
}

// MarshalText encodes d in the format of String.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// String formats a whole number of days as days, such as 90d. Otherwise it omits trailing zero
// minutes and seconds.
func (d Duration) String() string {
	if v := time.Duration(d); v != 0 && v%day == 0 {
		return fmt.Sprintf("%dd", v/day)
	}
	text := time.Duration(d).String()
	if short, ok := strings.CutSuffix(text, "m0s"); ok {
		text = short + "m"
	}
	if short, ok := strings.CutSuffix(text, "h0m"); ok {
		text = short + "h"
	}
	return text
}

// DefaultPolicy returns the policy of a new CA, which also supplies the defaults for policy files.
// The default policy follows OpenSSL's policy_anything and allows any host name or address except
// wildcards, with the key types and profiles used for TLS.
func DefaultPolicy() Policy {
	p := Policy{
		Subject: map[string]Rule{}, SANs: []string{"dns:**", "ip:0.0.0.0/0", "ip:::/0"},
		Keys: keyKinds(), MinRSABits: minRSABits, MinHash: "sha256",
		Life: Duration(90 * day), MaxLife: Duration(825 * day), Profiles: defaultForms(),
	}
	for _, f := range PolicyFields() {
		p.Subject[f] = RuleOptional
	}
	p.Subject[fieldCommon] = RuleSupplied
	return p
}

// RolePolicy returns the policy and the single profile that a role's issuer applies to requested
// certificates, which are client certificates with a common name. ok is false for RoleNone, and for
// members, which receive their certificates when they join.
func RolePolicy(role policy.Role, name string) (p Policy, form Form, ok bool) {
	if role == policy.RoleNone || role == policy.RoleMember {
		return Policy{}, Form{}, false
	}
	p = DefaultPolicy()
	p.Subject = map[string]Rule{fieldCommon: RuleSupplied}
	p.SANs, p.Profiles = nil, []string{name}
	p.Life, p.MaxLife = Duration(30*day), Duration(397*day)
	if role == policy.RoleAdmin { // an old admin key found on a disk must not regain full access
		p.RenewGrace = new(Duration)
	}
	return p, Form{Name: name, About: "a client of this cluster, identified by the issuer " + name, usages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}, true
}

func keyKinds() []string { return []string{"rsa", "p256", "p384", "p521", "ed25519"} }

// Check returns an error if the policy has unknown values or does not meet the minimum
// requirements.
func (p *Policy) Check() error {
	bad := func(format string, args ...any) error { return ErrBadPolicy.WithHint(format, args...) }
	for _, field := range slices.Sorted(maps.Keys(p.Subject)) {
		if !slices.Contains(PolicyFields(), field) {
			return bad("subject.%s: unknown field; the valid fields are %s", field, strings.Join(PolicyFields(), ", "))
		}
		switch p.Subject[field] {
		case RuleMatch, RuleSupplied, RuleOptional:
		default:
			return bad("subject.%s: %q is not one of match, supplied and optional", field, p.Subject[field])
		}
	}
	for _, s := range p.SANs {
		if _, err := parsePattern(s); err != nil {
			return bad("sans: %v", err)
		}
	}
	for _, k := range p.Keys {
		if !slices.Contains(keyKinds(), k) {
			return bad("keys: %q is not one of %s", k, strings.Join(keyKinds(), ", "))
		}
	}
	if err := p.checkOwnProfiles(); err != nil {
		return err
	}
	for _, name := range p.Profiles {
		if _, ok := p.Form(name); !ok {
			return bad("profiles: %q is not one of %s, and own-profiles does not define it", name, strings.Join(FormNames(), ", "))
		}
	}
	switch {
	case len(p.Keys) == 0:
		return bad("keys: specify at least one of %s", strings.Join(keyKinds(), ", "))
	case p.MinRSABits < minRSABits || p.MinRSABits > maxRSABits:
		return bad("min-rsa-bits: %d is not between %d and %d", p.MinRSABits, minRSABits, maxRSABits)
	case hashNamed(p.MinHash) == 0:
		return bad("min-hash: %q is not one of sha256, sha384 and sha512; SHA-1 and MD5 are broken", p.MinHash)
	case p.Life <= 0 || p.MaxLife <= 0 || p.Life > p.MaxLife:
		return bad("life and max-life must satisfy 0 < life <= max-life, but they are %s and %s", p.Life, p.MaxLife)
	case p.RenewGrace != nil && *p.RenewGrace < 0:
		return bad("renew-grace must not be negative; use 0 to forbid renewing expired certificates")
	case len(p.Profiles) == 0:
		return bad("profiles: specify at least one of %s", strings.Join(FormNames(), ", "))
	}
	return nil
}

func hashNamed(name string) crypto.Hash {
	switch name {
	case "sha256":
		return crypto.SHA256
	case "sha384":
		return crypto.SHA384
	case "sha512":
		return crypto.SHA512
	}
	return 0
}

// checkKey checks a key against the policy, which may be stricter than CheckKey.
func (p *Policy) checkKey(pub crypto.PublicKey) error {
	if err := CheckKey(pub); err != nil {
		return err
	}
	kind := ""
	switch k := pub.(type) {
	case *rsa.PublicKey:
		kind = "rsa"
		if n := k.N.BitLen(); n < p.MinRSABits {
			return ErrPolicy.WithHint("the RSA key has %d bits, but this CA requires at least %d", n, p.MinRSABits)
		}
	case *ecdsa.PublicKey:
		switch k.Curve {
		case elliptic.P256():
			kind = "p256"
		case elliptic.P384():
			kind = "p384"
		case elliptic.P521():
			kind = "p521"
		}
	case ed25519.PublicKey:
		kind = "ed25519"
	}
	if !slices.Contains(p.Keys, kind) {
		return ErrPolicy.WithHint("this CA allows no %s keys, only %s%s", kind, strings.Join(p.Keys, ", "), remedy(listFlag("--allow-key", p.Keys, kind)))
	}
	return nil
}

// checkHash returns an error if a CSR is signed with a weaker hash than the policy requires.
// Ed25519 always passes, because it has a built-in 512-bit hash.
func (p *Policy) checkHash(a x509.SignatureAlgorithm) error {
	if have := hashOf(a); have != 0 && have.Size() < hashNamed(p.MinHash).Size() {
		return ErrPolicy.WithHint("the CSR is signed with %s, but this CA requires %s or stronger (openssl req -%s)", a, p.MinHash, p.MinHash)
	}
	return nil
}

func hashOf(a x509.SignatureAlgorithm) crypto.Hash {
	switch a {
	case x509.SHA256WithRSA, x509.SHA256WithRSAPSS, x509.ECDSAWithSHA256:
		return crypto.SHA256
	case x509.SHA384WithRSA, x509.SHA384WithRSAPSS, x509.ECDSAWithSHA384:
		return crypto.SHA384
	case x509.SHA512WithRSA, x509.SHA512WithRSAPSS, x509.ECDSAWithSHA512:
		return crypto.SHA512
	}
	return 0
}

func quoted(values []string) string {
	if len(values) == 0 {
		return "none"
	}
	return fmt.Sprintf("%q", values)
}

// subject applies the policy's subject section as `openssl ca` does. The result contains only the
// fields listed in that section, in policy order. dropped lists the omitted fields.
func (p *Policy) subject(requested, own DN) (dn DN, dropped []string, err error) {
	for _, field := range PolicyFields() {
		rule, named := p.Subject[field]
		values := requested.Get(field)
		switch {
		case !named:
			if len(values) > 0 {
				dropped = append(dropped, field)
			}
			continue
		case rule == RuleSupplied && len(values) == 0:
			return nil, nil, ErrPolicy.WithHint("%s must be supplied, but the request has none: specify a complete subject (--subject /O=Example/CN=name)", field)
		case rule == RuleMatch && !slices.Equal(values, own.Get(field)):
			return nil, nil, ErrPolicy.WithHint("%s must match the CA's value (%s), but the request has %s: specify a complete subject (--subject /O=Example/CN=name)", field, quoted(own.Get(field)), quoted(values))
		case field == fieldCommon && len(values) > 1: // some programs use the first common name and others the last, so allow only one
			return nil, nil, ErrPolicy.WithHint("the request has %d common names, %s, but only one is allowed: specify a complete subject (--subject /O=Example/CN=name)", len(values), quoted(values))
		}
		for _, v := range values {
			dn = append(dn, DNField{field, v})
		}
	}
	for _, f := range requested {
		if !slices.Contains(PolicyFields(), f.Name) && !slices.Contains(dropped, f.Name) {
			dropped = append(dropped, f.Name)
		}
	}
	return dn, dropped, dn.check()
}
