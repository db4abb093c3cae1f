package caimport

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
)

// importSettings imports the policy, lifetimes and URLs from a CA section.
func (s *Source) importSettings(own *section) error {
	p := &s.Authority.Policy
	var life certs.Duration
	for _, d := range []struct {
		name string
		unit time.Duration
		to   *certs.Duration
	}{{"default_days", 24 * time.Hour, &life}, {"default_crl_days", 24 * time.Hour, &s.Authority.CRLLife}, {"default_crl_hours", time.Hour, &s.Authority.CRLLife}} {
		if text := own.get(d.name); text != "" {
			n, err := strconv.ParseUint(text, 10, 16)
			if err != nil {
				return fmt.Errorf("%s: %.32q is not a number between 0 and 65535", d.name, text)
			}
			*d.to += certs.Duration(time.Duration(n) * d.unit)
		}
	}
	if life > 0 {
		p.Life, p.MaxLife = life, max(life, p.MaxLife)
	}
	if err := s.importPolicy(own); err != nil {
		return err
	}
	if md := strings.ToLower(own.get("default_md")); md != "" && md != "default" && md != "sha256" {
		s.note("default_md = %.16q is not imported: the hash is chosen to match the key and is at least SHA-256. Use --min-hash to require a stronger hash, which also applies to CSRs", md)
	}
	if own.get("unique_subject") == "yes" || own.get("preserve") == "yes" {
		s.note("unique_subject and preserve are not imported: a subject can have several certificates, and contains only the fields listed in the policy")
	}
	if name := own.get("x509_extensions"); name != "" {
		s.note("the extensions in %.64q are replaced by profiles; run holdfast cert issue --help to list the profiles", name)
		access := own.items(own.in(name, "authorityInfoAccess"))
		s.importURLs(urlsIn(own.items(own.in(name, "crlDistributionPoints")), "URI"), urlsIn(access, "caIssuers;URI"), urlsIn(access, "OCSP;URI"))
	}
	return nil
}

func (s *Source) importPolicy(own *section) error {
	name := own.get("policy")
	if len(own.c.sections[name]) == 0 {
		s.note("the configuration has no subject policy (policy = %.64q), so a common name is required and other fields are optional", name)
		return nil
	}
	rules := map[string]certs.Rule{}
	for _, field := range slices.Sorted(maps.Keys(own.c.sections[name])) {
		rule := certs.Rule(own.in(name, field))
		if rule != certs.RuleMatch && rule != certs.RuleSupplied && rule != certs.RuleOptional {
			return fmt.Errorf("the policy for %.64q is %.32q; expected match, supplied or optional", field, rule)
		}
		if dn, err := certs.ParseDN("/" + field + "=XX"); err == nil && len(dn) == 1 && slices.Contains(certs.PolicyFields(), dn[0].Name) { // ParseDN also accepts short names
			rules[dn[0].Name] = rule
		} else {
			s.note("the policy rule %.64q = %s is not imported: new certificates will not contain this field", field, rule)
		}
	}
	if own.get("email_in_dn") == "no" {
		delete(rules, "emailAddress")
	}
	s.Authority.Policy.Subject = rules
	return nil
}

// items returns the KIND:VALUE items of an extension, which are either inline or in a referenced
// section.
func (s *section) items(text string) (out []string) {
	name := strings.TrimPrefix(text, "@")
	for _, key := range slices.Sorted(maps.Keys(s.c.sections[name])) {
		if kind, _, _ := strings.Cut(key, "."); kind == "fullname" {
			text = s.in(name, key)
		} else {
			out = append(out, kind+":"+s.in(name, key))
		}
	}
	return append(out, strings.Split(text, ",")...)
}

func urlsIn(items []string, kind string) (urls []string) {
	for _, item := range items {
		if url, ok := strings.CutPrefix(strings.TrimSpace(item), kind+":"); ok {
			urls = append(urls, strings.TrimSpace(url))
		}
	}
	return urls
}

// importURLs sets the CRL, issuer and OCSP URLs for new certificates, unless they are already set.
func (s *Source) importURLs(lists, issuers, ocsp []string) {
	take := func(to *[]string, urls []string) {
		if len(*to) > 0 {
			return
		}
		for _, url := range urls {
			if strings.HasPrefix(url, "http://") || strings.HasPrefix(url, "https://") {
				*to = append(*to, url)
			} else {
				s.note("new certificates will not contain %.200q: only HTTP URLs are imported", url)
			}
		}
	}
	take(&s.Authority.CRLURLs, lists)
	take(&s.Authority.IssuerURLs, issuers)
	take(&s.Authority.OCSPURLs, ocsp)
}
