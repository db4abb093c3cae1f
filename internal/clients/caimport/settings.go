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

// takeSettings takes policy, lifetimes and addresses from the section of an authority.
func (s *Source) takeSettings(own *section) error {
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
				return fmt.Errorf("%s: %.32q is not a number up to 65535", d.name, text)
			}
			*d.to += certs.Duration(time.Duration(n) * d.unit)
		}
	}
	if life > 0 {
		p.Life, p.MaxLife = life, max(life, p.MaxLife)
	}
	if err := s.takePolicy(own); err != nil {
		return err
	}
	if md := strings.ToLower(own.get("default_md")); md != "" && md != "default" && md != "sha256" {
		s.note("default_md = %.16q is not taken over: the hash suits the key, and is SHA-256 at least. --min-hash asks for more, of requests too", md)
	}
	if own.get("unique_subject") == "yes" || own.get("preserve") == "yes" {
		s.note("unique_subject and preserve are not taken over: a subject can have several certificates, and has only the fields that the policy names")
	}
	if name := own.get("x509_extensions"); name != "" {
		s.note("profiles take the place of the extensions in %.64q: holdfast ca issue --help lists them", name)
		access := own.items(own.in(name, "authorityInfoAccess"))
		s.takeURLs(urlsIn(own.items(own.in(name, "crlDistributionPoints")), "URI"), urlsIn(access, "caIssuers;URI"), urlsIn(access, "OCSP;URI"))
	}
	return nil
}

func (s *Source) takePolicy(own *section) error {
	name := own.get("policy")
	if len(own.c.sections[name]) == 0 {
		s.note("the configuration has no rules for subjects (policy = %.64q): a common name is needed, and other fields are optional", name)
		return nil
	}
	rules := map[string]certs.Rule{}
	for _, field := range slices.Sorted(maps.Keys(own.c.sections[name])) {
		rule := certs.Rule(own.in(name, field))
		if rule != certs.RuleMatch && rule != certs.RuleSupplied && rule != certs.RuleOptional {
			return fmt.Errorf("the rule for %.64q is %.32q, not match, supplied or optional", field, rule)
		}
		if dn, err := certs.ParseDN("/" + field + "=XX"); err == nil && len(dn) == 1 && slices.Contains(certs.PolicyFields(), dn[0].Name) { // it knows short names too
			rules[dn[0].Name] = rule
		} else {
			s.note("the rule %.64q = %s is not taken over: new certificates do not have that field", field, rule)
		}
	}
	if own.get("email_in_dn") == "no" {
		delete(rules, "emailAddress")
	}
	s.Authority.Policy.Subject = rules
	return nil
}

// items returns the KIND:VALUE of an extension, which stand in its line or in a section that it names.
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

// takeURLs sets the addresses that new certificates name, where none are known yet.
func (s *Source) takeURLs(lists, issuers, ocsp []string) {
	take := func(to *[]string, urls []string) {
		if len(*to) > 0 {
			return
		}
		for _, url := range urls {
			if strings.HasPrefix(url, "http://") || strings.HasPrefix(url, "https://") {
				*to = append(*to, url)
			} else {
				s.note("new certificates do not name %.200q: only HTTP is taken over", url)
			}
		}
	}
	take(&s.Authority.CRLURLs, lists)
	take(&s.Authority.IssuerURLs, issuers)
	take(&s.Authority.OCSPURLs, ocsp)
}
