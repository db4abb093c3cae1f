package certs

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
)

func TestRefusalNamesThePolicyCommand(t *testing.T) {
	t.Parallel()
	p := Policy{SANs: []string{"dns:**.example.com"}}
	for host, want := range map[string]string{
		"*.example.com":  "holdfast ca policy web --wildcards",
		"*.example.org":  "holdfast ca policy web --wildcards --san 'dns:**.example.com' --san 'dns:*.example.org'",
		"db.example.org": "holdfast ca policy web --san 'dns:**.example.com' --san 'dns:db.example.org'",
		"10.0.0.1":       "holdfast ca policy web --san 'dns:**.example.com' --san 'ip:10.0.0.1'",
	} {
		err := p.AllowHosts([]string{host})
		if hint := fault.From(WithName(err, "web")).Hint; !strings.HasSuffix(hint, want) {
			t.Errorf("%s: %s; want %q at the end", host, hint, want)
		}
		if hint := fault.From(WithName(err, "")).Hint; strings.Contains(hint, "ca policy") {
			t.Errorf("%s, with a fixed policy: %s", host, hint)
		}
	}
	for _, name := range []string{"spiffe://x/a';b'", "spiffe://x/**", "*@example.com"} {
		if flags := p.sanFlags(name, func(pattern) bool { return true }); flags != "" {
			t.Errorf("%s leaves its quotes or allows other names: %s", name, flags)
		}
	}
}
