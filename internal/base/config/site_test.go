package config

import (
	"errors"
	"strings"
	"testing"
)

func TestSiteAcceptsOnlyNamesThatDNSCanServe(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ datacenter, domain, refusal string }{
		{"", "", ""},
		{"NYC_2-a", ".SD.Example.com.", ""},
		{"new.york", "", "datacenter"},
		{"nyc2 ", "", "datacenter"},
		{"nyc2\n", "", "datacenter"},
		{"zürich", "", "datacenter"},
		{"Service", "", "kind of lookup"},
		{strings.Repeat("a", 64), "", "datacenter"},
		{"", ".", "domain"},
		{"", "a..b", "domain"},
		{"", "*.example", "domain"},
		{"", strings.Repeat("a.", 51), "domain"},
	} {
		c := Server()
		c.Datacenter, c.Domain = tt.datacenter, tt.domain
		if _, err := c.Validate(); (err == nil) != (tt.refusal == "") || err != nil && !strings.Contains(err.Error(), tt.refusal) {
			t.Errorf("%q and %q: got %v, want the refusal %q", tt.datacenter, tt.domain, err, tt.refusal)
		}
	}
}

func TestSiteMatchesUnlessANameDiffers(t *testing.T) {
	t.Parallel()
	cluster := Site{Datacenter: "nyc2", Domain: "sd.example"}
	for given, want := range map[Site]error{
		{}:                      nil,
		{"NYC2", "SD.example."}: nil,
		{Datacenter: "dc1"}:     ErrOtherSite,
		{"nyc2", "consul"}:      ErrOtherSite,
	} {
		c := Config{Datacenter: given.Datacenter, Domain: given.Domain}
		if err := c.Site().Match(cluster); !errors.Is(err, want) {
			t.Errorf("%v: got %v, want %v", given, err, want)
		}
	}
}
