package applycmd

import (
	"io"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
)

func TestHostsOfDeclaredGrant(t *testing.T) {
	t.Parallel()
	const earlierRelease = certs.HostSource("")

	// The stored grant has every host of its CA.
	for _, c := range []struct {
		stored     certs.HostSource
		keys, want string
	}{
		{earlierRelease, "ttl: 30d", ""},
		{earlierRelease, "ttl: 60d", "expires"},
		{earlierRelease, "ttl: 30d, all-hosts: true", ""},
		{earlierRelease, "ttl: 30d, hosts: [shop]", "hosts"},
		{certs.HostsListed, "ttl: 30d, all-hosts: true", ""},
		{certs.HostsListed, "ttl: 30d", "hosts"},
	} {
		s, id := sampleState(), pkitypes.GrantID("shop")
		g := s.grants[id]
		g.Limits.Hosts = certs.DefaultPolicy().SANs
		g.Limits.HostSource = c.stored
		s.grants[id] = g

		f, err := parse("f.yaml", []byte("grants: {shop: {ca: web, client: true, "+c.keys+"}}"))
		if err != nil {
			t.Fatal(err)
		}
		p, err := newPlan(f, s, io.Discard)
		if err != nil {
			t.Fatal(err)
		}

		var changed []string
		for _, step := range p.steps {
			for _, line := range step.Details {
				changed = append(changed, strings.TrimSuffix(strings.Fields(line)[0], ":"))
			}
		}
		if got := strings.Join(changed, " "); got != c.want {
			t.Errorf("%+v: the plan changes %q", c, got)
		}
	}
}
