package config

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/base/fault"
)

// Site holds the names under which a cluster serves discovery, as in web.service.DATACENTER.DOMAIN.
// An empty field means that the name was not specified.
type Site struct {
	Datacenter string `json:"datacenter"`
	Domain     string `json:"domain"`
}

// DefaultSite returns the names of a cluster that was created without any.
func DefaultSite() Site { return Site{Datacenter: "dc1", Domain: "consul"} }

// Site returns the configured names in lowercase, and the domain without its outer dots.
func (c *Config) Site() Site {
	domain := cmp.Or(strings.Trim(c.Domain, "."), c.Domain) // "." must not turn into the default
	return Site{Datacenter: ascii.Lower(c.Datacenter), Domain: ascii.Lower(domain)}
}

// Or returns s with the names of other in place of the missing names.
func (s Site) Or(other Site) Site {
	return Site{Datacenter: cmp.Or(s.Datacenter, other.Datacenter), Domain: cmp.Or(s.Domain, other.Domain)}
}

const (
	labelPattern = `[a-z0-9_-]{1,63}`
	maxDomain    = 100 // leaves room for a node and the datacenter in a DNS name
)

var (
	validDatacenter = regexp.MustCompile(`^` + labelPattern + `$`)
	validDomain     = regexp.MustCompile(`^` + labelPattern + `(\.` + labelPattern + `)*$`)
)

// Validate returns an error if DNS could not serve the names.
func (s Site) Validate() error {
	switch s = s.Or(DefaultSite()); {
	case !validDatacenter.MatchString(s.Datacenter):
		return fmt.Errorf("datacenter: %q is not a name such as nyc2, of at most 63 letters, digits, hyphens and underscores", s.Datacenter)
	case slices.Contains([]string{"node", "service", "addr"}, s.Datacenter):
		return fmt.Errorf("datacenter: %q selects a kind of lookup in DNS names; choose another name", s.Datacenter)
	case !validDomain.MatchString(s.Domain) || len(s.Domain) > maxDomain:
		return fmt.Errorf("domain: %q is not a DNS domain such as consul or sd.example.com, of at most %d characters", s.Domain, maxDomain)
	}
	return nil
}

// ErrOtherSite means that a host is configured with a name that its cluster does not have.
var ErrOtherSite = fault.New(fault.Invalid, "a cluster's datacenter and DNS domain cannot be changed")

// Match returns ErrOtherSite if s specifies a name that differs from the name of the cluster.
func (s Site) Match(cluster Site) error {
	const hint = "the cluster was created with the %[1]s %[2]q, but this host is configured with %[3]q; remove the %[1]s setting or correct it"
	switch s = s.Or(cluster); {
	case s.Datacenter != cluster.Datacenter:
		return ErrOtherSite.WithHint(hint, "datacenter", cluster.Datacenter, s.Datacenter)
	case s.Domain != cluster.Domain:
		return ErrOtherSite.WithHint(hint, "domain", cluster.Domain, s.Domain)
	}
	return nil
}
