package certs

import (
	"crypto/x509"
	"slices"
	"time"
)

// Some clients, such as ACME clients, prove only that they control certain host names. A
// certificate for such a client contains the validated host names, and a subject derived solely
// from the names and the CA.

// CheckProven returns an error if the policy requires more than a client can establish by proving
// control of host names.
func (p *Policy) CheckProven(profile string) error {
	if !slices.Contains(p.Profiles, profile) {
		return ErrPolicy.WithHint("the CA has no profile %s%s", profile, remedy(listFlag("--profiles", p.Profiles, profile)))
	}
	if form, _ := p.Form(profile); !form.forTLS() {
		return ErrPolicy.WithHint("the profile %s cannot be issued based on host name validation alone; use a TLS profile, such as server or client", profile)
	}
	for _, field := range PolicyFields() {
		if field != fieldCommon && p.Subject[field] == RuleSupplied {
			return ErrPolicy.WithHint("the policy requires %s to be supplied, but host name validation cannot verify that field; set the field to optional or match%s", field, remedy("--field "+field+"=optional"))
		}
	}
	return nil
}

// AllowHosts returns an error if the policy does not allow one of the names and addresses.
func (p *Policy) AllowHosts(hosts []string) error {
	names, err := parseHosts(hosts)
	if err != nil {
		return err
	}
	return p.allow(names)
}

// ProvenSubject returns the certificate subject for a client that has proved control of names.
func (p *Policy) ProvenSubject(issuer *x509.Certificate, names []string) (DN, error) {
	own, err := parseRawDN(issuer.RawSubject)
	if err != nil {
		return nil, err
	}
	dn := DN{}
	for _, field := range PolicyFields() {
		switch rule := p.Subject[field]; {
		case rule == RuleMatch:
			for _, v := range own.Get(field) {
				dn = append(dn, DNField{field, v})
			}
		case field == fieldCommon && rule != "":
			if at := slices.IndexFunc(names, fitsCommonName); at >= 0 {
				dn = append(dn, DNField{field, names[at]})
			}
		}
	}
	return dn, nil
}

// fitsCommonName reports whether a name is short enough for a common name (RFC 5280, appendix A.1).
func fitsCommonName(name string) bool { return len(name) <= 64 }

// forTLS reports whether the profile is solely for TLS servers and clients that are identified by
// host name.
func (f Form) forTLS() bool {
	other := func(u x509.ExtKeyUsage) bool {
		return u != x509.ExtKeyUsageServerAuth && u != x509.ExtKeyUsageClientAuth
	}
	return len(f.usages) > 0 && !slices.ContainsFunc(f.usages, other) && f.Name != spiffeForm && f.Name != "swarm-node"
}

// Expiry returns when a certificate with the given profile and lifetime would expire, or an error
// if the lifetime is not allowed.
func (p *Policy) Expiry(now time.Time, issuer *x509.Certificate, profile string, life time.Duration) (time.Time, error) {
	rules := p.For(profile)
	life, err := rules.life(now, issuer, life)
	_, end := rules.validity(now, life)
	return end, err
}
