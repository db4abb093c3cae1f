package certs

import (
	"cmp"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// OwnProfile is a custom profile defined in a policy.
type OwnProfile struct {
	KeyUsages      []string `json:"key-usages,omitempty" yaml:"key-usages,omitempty"` // OpenSSL names; if empty, derived as for built-in profiles
	ExtendedUsages []string `json:"extended-usages" yaml:"extended-usages"`           // OpenSSL names or OIDs
	Life           Duration `json:"life,omitempty" yaml:"life,omitempty"`             // 0 means the policy's value
	MaxLife        Duration `json:"max-life,omitempty" yaml:"max-life,omitempty"`     // 0 means the policy's value
}

const (
	maxOwnProfiles    = 100
	maxExtendedUsages = 20
)

// Form returns the custom or built-in profile with the given name. Custom profiles take precedence,
// because a later release may add a built-in profile with the same name.
func (p *Policy) Form(name string) (Form, bool) {
	if own, ok := p.OwnProfiles[name]; ok {
		f, err := own.form(name)
		return f, err == nil
	}
	return FormOf(name)
}

// For returns the policy with the given profile's lifetimes applied.
func (p *Policy) For(profile string) *Policy {
	own, ok := p.OwnProfiles[profile]
	if !ok {
		return p
	}
	out := *p
	out.MaxLife = min(cmp.Or(own.MaxLife, p.MaxLife), p.MaxLife)
	out.Life = min(cmp.Or(own.Life, p.Life), out.MaxLife)
	return &out
}

func (p *Policy) checkOwnProfiles() error {
	if len(p.OwnProfiles) > maxOwnProfiles {
		return ErrBadPolicy.WithHint("own-profiles: %d profiles are defined; the limit is %d", len(p.OwnProfiles), maxOwnProfiles)
	}
	for _, name := range slices.Sorted(maps.Keys(p.OwnProfiles)) {
		own := p.OwnProfiles[name]
		_, err := own.form(name)
		_, builtIn := FormOf(name)
		switch {
		case !ValidHost(name) || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-") != "":
			err = errors.New("a name must have at most 63 characters from a-z, 0-9 and -, and must not start or end with -")
		case builtIn || slices.Contains([]string{"admin", "kms", "member", "ca", "swarm-ca", "imported"}, name): // these names also appear in certificate records
			err = errors.New("the name is reserved for a built-in profile: choose another name")
		case !slices.Contains(p.Profiles, name):
			err = errors.New("add the profile to the profiles list, or remove it from own-profiles")
		case own.Life < 0 || own.MaxLife < 0 || own.MaxLife > p.MaxLife || own.Life > cmp.Or(own.MaxLife, p.MaxLife):
			err = fmt.Errorf("life and max-life must satisfy 0 < life <= max-life <= %s (the policy's max-life)", p.MaxLife)
		}
		if err != nil {
			return ErrBadPolicy.WithHint("own-profiles: %q: %v", name, err)
		}
	}
	return nil
}

func (own OwnProfile) form(name string) (Form, error) {
	f := Form{Name: name}
	words := keyUsageNames()[:5] // the next two usages are reserved for CAs
	for _, word := range own.KeyUsages {
		bit := slices.Index(words, word)
		if bit < 0 {
			return f, fmt.Errorf("key-usages: %q is not one of %s", word, strings.Join(words, ", "))
		}
		f.keyUsages |= 1 << bit
	}
	if n := len(own.ExtendedUsages); n == 0 || n > maxExtendedUsages {
		return f, fmt.Errorf("extended-usages: specify 1 to %d usages, such as clientAuth; a certificate with no extended key usage is valid for every purpose", maxExtendedUsages)
	}
	for _, word := range own.ExtendedUsages {
		id, err := parseUsage(word)
		if err != nil {
			return f, fmt.Errorf("extended-usages: %w", err)
		}
		u, known := extUsageOf(id) // server rules must apply even if serverAuth is written as an OID
		switch {
		case known && slices.Contains(f.usages, u) || slices.ContainsFunc(f.otherUsages, id.Equal):
			return f, fmt.Errorf("extended-usages: %q is listed twice", word)
		case known:
			f.usages = append(f.usages, u)
		default:
			f.otherUsages = append(f.otherUsages, id)
		}
	}
	if slices.Contains(f.usages, x509.ExtKeyUsageTimeStamping) && len(own.ExtendedUsages) > 1 {
		return f, errors.New("extended-usages: timeStamping must be the only usage (RFC 3161)")
	}
	f.Hosts = slices.Contains(f.usages, x509.ExtKeyUsageServerAuth)
	return f, nil
}

// parseUsage parses an extended key usage given as a name or an OID.
func parseUsage(text string) (asn1.ObjectIdentifier, error) {
	var words []string
	for last := range 10 {
		id := asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 3, last}
		if u, known := extUsageOf(id); known {
			if usageName(u) == text {
				return id, nil
			}
			words = append(words, usageName(u))
		}
	}
	bad := fmt.Errorf("%q is neither one of %s nor an OID such as 1.3.6.1.5.5.7.3.17 (at most 32 components, each below 2^31)", text, strings.Join(words, ", "))
	var id, back asn1.ObjectIdentifier
	for part := range strings.SplitSeq(text, ".") {
		n, err := strconv.ParseUint(part, 10, 31) // Go clients cannot parse certificates with larger components
		if err != nil || len(id) == 32 {
			return nil, bad
		}
		id = append(id, int(n))
	}
	der, err := asn1.Marshal(id)
	if err == nil {
		_, err = asn1.Unmarshal(der, &back)
	}
	if err != nil || back.String() != text {
		return nil, bad
	}
	switch text {
	case "2.5.29.37.0", "1.3.6.1.4.1.311.10.3.3", "2.16.840.1.113730.4.1": // any usage, and server gated cryptography
		return nil, fmt.Errorf("clients treat %s as including other usages: list the specific usages instead", text)
	}
	return id, nil
}
