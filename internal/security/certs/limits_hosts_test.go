package certs

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net"
	"net/url"
	"strings"
	"testing"
)

func TestLimitsWithoutHostsAllowOnlyTheirNames(t *testing.T) {
	t.Parallel()
	by, k := named(t, "/CN=web"), key(t)
	p := DefaultPolicy()
	p.SANs = append(p.SANs, "dns:*.service.consul", "email:*@mail.example", "uri:spiffe://td.example/**")
	p.Wildcards = true

	for _, c := range []struct {
		holder, names, profile, commonName, san string
		allowed                                 bool
	}{
		{"ci", "", "server", "login.example", "login.example", false},
		{"ci", "", "server", "ci", "login.example", false},
		{"ci", "", "server", "ci", "*.example", false},
		{"ci", "", "server", "ci", "10.0.0.1", false},
		{"ci", "", "client", "ci", "ceo@mail.example", false},
		{"ci", "", "client", "ci", "spiffe://td.example/web", false},
		{"ci", "", "client", "web.service.consul", "web.service.consul", false},
		{"ci", "", "client", "web.service.consul", "", false},
		{"ci", "", "client", "CI", "CI", false},
		{"ci", "batch", "client", "web.service.consul", "web.service.consul", false},
		{"ci", "batch", "server", "batch", "ci", false},
		{"ci", "*", "server", "ci", "login.example", false},
		{"ci", "web-*", "server", "web-1", "db-1", false},
		{"ci", "web-*", "client", "WEB-1", "WEB-1", false},
		{"ci", "*.example", "client", "a.example", "ceo@mail.example", false},
		{"ci", "*.example", "client", "a.example", "spiffe://td.example/a.example", false},
		{"10.0.0.0/8", "", "server", "10.0.0.1", "10.0.0.1", false},
		{"dns:**", "", "server", "login.example", "login.example", false},
		{"Ann Smith", "", "client", "Ann Smith", "login.example", false},

		{"ci", "", "client", "ci", "", true},
		{"ci", "", "peer", "ci", "ci", true},
		{"Ann Smith", "", "client", "Ann Smith", "", true},
		{"www.example", "", "server", "www.example", "WWW.example", true},
		{"10.0.0.1", "", "server", "10.0.0.1", "10.0.0.1", true},
		{"ann@mail.example", "", "client", "ann@mail.example", "ann@mail.example", true},
		{"ci", "job,spiffe://td.example/job", "client", "job", "spiffe://td.example/job", true},
		{"ci", "a.example,b.example", "server", "a.example", "b.example", true},
		{"ci", "web-*", "server", "web-1", "web-2", true},
		{"ci", "*.ci.example", "peer", "a.ci.example", "a.ci.example", true},
	} {
		var l Limits
		if c.names != "" {
			l.Names = strings.Split(c.names, ",")
		}
		l, err := p.Limit(l, c.holder, nil)
		if err != nil {
			t.Fatalf("%+v: %v", c, err)
		}

		order := Order{Form: form(t, c.profile), Request: ask(t, k, requestWith(c.commonName, c.san)), Limits: &l}
		made, err := p.Certify(source(), by, order)
		if c.allowed && err == nil {
			err = l.AllowRenewal(order.Form, made.Leaf)
		}
		if c.allowed && err != nil || !c.allowed && !errors.Is(err, ErrLimits) {
			t.Errorf("%+v: got %v", c, err)
		}

		// An earlier release ignores the source of the hosts.
		l.HostSource = ""
		if _, err := p.Certify(source(), by, order); !c.allowed && err == nil && !strings.EqualFold(c.commonName, c.holder) {
			t.Errorf("%+v: an earlier release would issue the certificate", c)
		}
	}
}

func requestWith(commonName, san string) x509.CertificateRequest {
	r := x509.CertificateRequest{Subject: pkix.Name{CommonName: commonName}}
	switch {
	case net.ParseIP(san) != nil:
		r.IPAddresses = []net.IP{net.ParseIP(san)}
	case strings.Contains(san, "://"):
		u, _ := url.Parse(san)
		r.URIs = []*url.URL{u}
	case strings.Contains(san, "@"):
		r.EmailAddresses = []string{san}
	case san != "":
		r.DNSNames = []string{san}
	}
	return r
}

func TestAllowsEveryHost(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		policy, hosts string
		want          bool
	}{
		{"dns:** ip:0.0.0.0/0", "dns:** ip:0.0.0.0/0", true},
		{"dns:** ip:0.0.0.0/0", "dns:**", true},
		{"dns:**.a.example", "dns:**.example", true},
		{"dns:*.example", "dns:*.example", true},
		{"dns:a.example dns:b.example", "dns:b.example dns:a.example", true},
		{"ip:10.1.0.0/16", "ip:10.0.0.0/8", true},
		{"uri:spiffe://td/**", "uri:spiffe://td/**", true},

		{"dns:**", "dns:*", false},
		{"dns:**", "dns:ci", false},
		{"dns:**.example", "dns:*.example", false},
		{"dns:**.example", "dns:**.ci.example", false},
		{"dns:*.example", "dns:{app}.example", false},
		{"dns:a.example dns:b.example", "dns:a.example", false},
		{"dns:a.example", "dns:a.example", false},
		{"ip:10.0.0.0/8", "ip:10.0.0.0/16", false},
		{"uri:spiffe://td/**", "uri:spiffe://td/shop/**", false},
		{"", "", false},
	} {
		l := Limits{Hosts: strings.Fields(c.hosts)}
		if got := l.AllowsEveryHost(&Policy{SANs: strings.Fields(c.policy)}); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
