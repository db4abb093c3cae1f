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

// OwnProfile is a profile that a policy defines.
type OwnProfile struct {
	KeyUsages      []string `json:"key-usages,omitempty" yaml:"key-usages,omitempty"` // openssl's words; none: as in built-in profiles
	ExtendedUsages []string `json:"extended-usages" yaml:"extended-usages"`           // openssl's words, or OIDs
	Life           Duration `json:"life,omitempty" yaml:"life,omitempty"`             // 0: the policy's
	MaxLife        Duration `json:"max-life,omitempty" yaml:"max-life,omitempty"`     // 0: the policy's
}

const (
	maxOwnProfiles    = 100
	maxExtendedUsages = 20
)

// Form finds a profile of the policy's own, or a built-in one. The own one comes first: a later release may build in its name.
func (p *Policy) Form(name string) (Form, bool) {
	if own, ok := p.OwnProfiles[name]; ok {
		f, err := own.form(name)
		return f, err == nil
	}
	return FormOf(name)
}

// For returns the policy with the lifetimes of a profile.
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
		return ErrBadPolicy.WithHint("own-profiles: there are %d; %d are allowed", len(p.OwnProfiles), maxOwnProfiles)
	}
	for _, name := range slices.Sorted(maps.Keys(p.OwnProfiles)) {
		own := p.OwnProfiles[name]
		_, err := own.form(name)
		_, builtIn := FormOf(name)
		switch {
		case !ValidHost(name) || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-") != "":
			err = errors.New("a name has a-z, 0-9 and inner -, and 63 characters at most")
		case builtIn || slices.Contains([]string{"admin", "kms", "member", "ca", "swarm-ca", "imported"}, name): // records of certificates have these too
			err = errors.New("the name is built in: choose another one")
		case !slices.Contains(p.Profiles, name):
			err = errors.New("add it to the list profiles, or remove it here")
		case own.Life < 0 || own.MaxLife < 0 || own.MaxLife > p.MaxLife || own.Life > cmp.Or(own.MaxLife, p.MaxLife):
			err = fmt.Errorf("life and max-life must be 0 < life <= max-life <= %s, which is the policy's max-life", p.MaxLife)
		}
		if err != nil {
			return ErrBadPolicy.WithHint("own-profiles: %q: %v", name, err)
		}
	}
	return nil
}

func (own OwnProfile) form(name string) (Form, error) {
	f := Form{Name: name}
	words := keyUsageWords()[:5] // the next two are those of a CA
	for _, word := range own.KeyUsages {
		bit := slices.Index(words, word)
		if bit < 0 {
			return f, fmt.Errorf("key-usages: %q is not one of %s", word, strings.Join(words, ", "))
		}
		f.keyUsages |= 1 << bit
	}
	if n := len(own.ExtendedUsages); n == 0 || n > maxExtendedUsages {
		return f, fmt.Errorf("extended-usages: name 1 to %d, such as clientAuth; clients take a certificate without any for every purpose", maxExtendedUsages)
	}
	for _, word := range own.ExtendedUsages {
		id, err := parseUsage(word)
		if err != nil {
			return f, fmt.Errorf("extended-usages: %w", err)
		}
		u, known := extUsageOf(id) // so the rules for servers hold however serverAuth is spelled
		switch {
		case known && slices.Contains(f.usages, u) || slices.ContainsFunc(f.otherUsages, id.Equal):
			return f, fmt.Errorf("extended-usages: %q is there twice", word)
		case known:
			f.usages = append(f.usages, u)
		default:
			f.otherUsages = append(f.otherUsages, id)
		}
	}
	if slices.Contains(f.usages, x509.ExtKeyUsageTimeStamping) && len(own.ExtendedUsages) > 1 {
		return f, errors.New("extended-usages: timeStamping has to be the only one (RFC 3161)")
	}
	f.Hosts = slices.Contains(f.usages, x509.ExtKeyUsageServerAuth)
	return f, nil
}

// parseUsage reads an extended key usage.
func parseUsage(text string) (asn1.ObjectIdentifier, error) {
	var words []string
	for last := range 10 {
		id := asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 3, last}
		if u, known := extUsageOf(id); known {
			if usageWord(u) == text {
				return id, nil
			}
			words = append(words, usageWord(u))
		}
	}
	bad := fmt.Errorf("%q is neither one of %s, nor an OID such as 1.3.6.1.5.5.7.3.17, of 32 numbers below 2^31 at most", text, strings.Join(words, ", "))
	var id, back asn1.ObjectIdentifier
	for part := range strings.SplitSeq(text, ".") {
		n, err := strconv.ParseUint(part, 10, 31) // Go's clients cannot read certificates with larger ones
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
		return nil, fmt.Errorf("clients take %s for other usages too: name those that you mean", text)
	}
	return id, nil
}
