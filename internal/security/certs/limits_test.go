package certs

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
)

// TestLimitsRefuse: limits never allow what the policy refuses, and what they do not name is refused.
func TestLimitsRefuse(t *testing.T) {
	t.Parallel()
	by, k := named(t, "/O=Example/CN=web"), key(t)
	p := DefaultPolicy()
	p.SANs = []string{"dns:**.example", "ip:10.0.0.0/8"}
	own, err := SubjectOf(by.Certificate)
	if err != nil {
		t.Fatal(err)
	}
	narrow, err := p.Limit(Limits{Hosts: []string{"*.ci.example", "dns:**.elsewhere", "10.1.0.0/16"}, Profiles: []string{"server", "client"}, MaxLife: Duration(day), Subject: "/O=Example/OU=ci"}, "ci", own)
	if err != nil {
		t.Fatal(fault.From(err).Hint)
	}
	server, _ := FormOf("server")
	client, _ := FormOf("client")
	peer, _ := FormOf("peer")
	order := func(form Form, subject pkix.Name, hosts ...string) Order {
		r := x509.CertificateRequest{Subject: subject}
		for _, h := range hosts {
			if ip := net.ParseIP(h); ip != nil {
				r.IPAddresses = append(r.IPAddresses, ip)
			} else {
				r.DNSNames = append(r.DNSNames, h)
			}
		}
		return Order{Form: form, Request: ask(t, k, r), Limits: &narrow}
	}
	long := order(server, pkix.Name{}, "a.ci.example")
	long.Life = 2 * day
	zero := order(client, pkix.Name{CommonName: "ci"})
	zero.Limits = new(Limits)
	for what, o := range map[string]Order{
		"another host":                              order(server, pkix.Name{}, "a.example"),
		"a host below":                              order(server, pkix.Name{}, "a.b.ci.example"),
		"one host of two":                           order(server, pkix.Name{}, "a.ci.example", "b.example"),
		"another address":                           order(server, pkix.Name{}, "10.2.0.1"),
		"a host that only the limits allow":         order(server, pkix.Name{}, "a.elsewhere"),
		"a wildcard that only the limits allow":     order(server, pkix.Name{}, "*.ci.example"),
		"another profile":                           order(peer, pkix.Name{}, "a.ci.example"),
		"a common name of somebody else":            order(client, pkix.Name{CommonName: "root"}),
		"a group":                                   order(client, pkix.Name{CommonName: "ci", Organization: []string{"system:masters"}}),
		"another unit":                              order(client, pkix.Name{CommonName: "ci", OrganizationalUnit: []string{"ops"}}),
		"two common names":                          order(client, pkix.Name{ExtraNames: []pkix.AttributeTypeAndValue{{Type: []int{2, 5, 4, 3}, Value: "ci"}, {Type: []int{2, 5, 4, 3}, Value: "root"}}}),
		"a longer life":                             long,
		"limits that allow nothing":                 zero,
		"a host in the place of the requester's CN": order(client, pkix.Name{CommonName: "b.example"}, "a.ci.example"),
	} {
		if c, err := p.Certify(source(), by, o); !errors.Is(err, ErrLimits) && !errors.Is(err, ErrPolicy) {
			t.Errorf("%s: %+v, %v", what, c, err)
		}
	}
	made, err := p.Certify(source(), by, order(server, pkix.Name{CommonName: "a.ci.example", Organization: []string{"Example"}}, "a.ci.example", "10.1.2.3"))
	if err != nil {
		t.Fatal(fault.From(err).Hint)
	}
	if bare, err := p.Certify(source(), by, order(server, pkix.Name{}, "b.ci.example")); err != nil || bare.Subject.CommonName() != "b.ci.example" {
		t.Errorf("without a subject: %+v, %v", bare, err)
	}
	if made.Subject.String() != "/O=Example/OU=ci/CN=a.ci.example" || made.Leaf.NotAfter.Sub(source().Now) > day {
		t.Errorf("%v until %v", made.Subject, made.Leaf.NotAfter)
	}
}

// TestLimitDefaults: limits that name nothing allow only the requester's name, with the policy's profiles and lifetime; impossible ones are refused.
func TestLimitDefaults(t *testing.T) {
	t.Parallel()
	p, own := DefaultPolicy(), DN{{"stateOrProvinceName", "Bayern"}, {fieldCommon, "web"}}
	l, err := p.Limit(Limits{}, "ci", own)
	if err != nil || !slices.Equal(l.Names, []string{"ci"}) || !slices.Equal(l.Hosts, []string{"dns:ci"}) || !slices.Equal(l.Profiles, p.Profiles) || l.MaxLife != p.MaxLife {
		t.Errorf("%+v, %v", l, err)
	}
	strict := DefaultPolicy()
	strict.Subject = map[string]Rule{"stateOrProvinceName": RuleMatch, "organizationName": RuleSupplied, fieldCommon: RuleSupplied}
	for what, bad := range map[string]Limits{
		"a profile that the authority lacks":       {Profiles: []string{"root"}},
		"a longer life":                            {MaxLife: p.MaxLife + 1},
		"a negative life":                          {MaxLife: -1},
		"a pattern of no host":                     {Hosts: []string{"a.*.example"}},
		"a fixed common name":                      {Subject: "/CN=x"},
		"no subject":                               {Subject: "x"},
		"a field that the policy wants is missing": {},
		"one that has to match does not":           {Subject: "/O=x/ST=Hessen"},
		"one that the policy leaves out":           {Subject: "/O=x/OU=y"},
	} {
		policy := &strict
		if what == "a longer life" {
			policy = &p
		}
		if l, err := policy.Limit(bad, "ci", own); fault.From(err) == nil || fault.From(err).Kind != fault.Invalid {
			t.Errorf("%s: %+v, %v", what, l, err)
		}
	}
	if l, err := strict.Limit(Limits{Subject: "/O=x"}, "ci", own); err != nil {
		t.Errorf("%+v: %v", l, err)
	}
}

func TestAnyText(t *testing.T) {
	t.Parallel()
	for pattern, names := range map[string][2][]string{
		"ci":     {{"ci"}, {"", "ci2", "CI", "*"}},
		"*":      {{"", "x"}, nil},
		"ci-*":   {{"ci-", "ci-a-b"}, {"ci", "aci-x"}},
		"a*a":    {{"aa", "aba"}, {"a"}},
		"*x*y*z": {{"xyz", "1x2y3z"}, {"yxz", "xz", "xyzz1"}},
	} {
		for i, want := range []bool{true, false} {
			for _, name := range names[i] {
				if MatchText(pattern, name) != want {
					t.Errorf("%q and %q: not %v", pattern, name, want)
				}
			}
		}
	}
}
