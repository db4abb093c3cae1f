package config

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
)

// Audit says which accesses to keys are recorded, and where the record is sent. Refusals, logins and control operations are always recorded.
type Audit struct {
	// Prefixes lists prefixes of keys whose reads and writes are recorded, without their values. Default: none.
	Prefixes []string `yaml:"prefixes"`
	// To lists where the record is sent as it grows: syslog:, syslog+tls://HOST:PORT, syslog+tcp://, syslog+udp://, file:///PATH,
	// https://HOST/PATH. Options follow a #, which is never sent: ca=FILE, cert=FILE, key=FILE, token-file=FILE,
	// insecure-allow-plaintext. docs/security/audit-log.md has the details. Default: none.
	To []string `yaml:"to"`
}

// AuditTarget is a place to which the audit record is sent.
type AuditTarget struct {
	Name    string // the URL without options
	Kind    AuditKind
	Address string // HOST:PORT, or the path of a file or socket; for AuditHTTP the URL
	Host    string // of Address, without the port

	CAFile, CertFile, KeyFile string
	TokenFile                 string // a bearer token
	Clear                     bool   // other hosts can read what is sent, and the operator has insisted
}

// AuditKind is how a target is spoken to.
type AuditKind string

// The kinds of targets.
const (
	AuditLocal AuditKind = "syslog"
	AuditTCP   AuditKind = "syslog+tcp"
	AuditTLS   AuditKind = "syslog+tls"
	AuditUDP   AuditKind = "syslog+udp"
	AuditFile  AuditKind = "file"
	AuditHTTP  AuditKind = "https"
)

// Targets reads To.
func (a Audit) Targets() (list []AuditTarget, err error) {
	for _, text := range a.To {
		t, err := parseAuditTarget(text)
		if err != nil {
			return nil, fmt.Errorf("--audit-to (audit.to): %w", err)
		}
		if slices.ContainsFunc(list, func(o AuditTarget) bool { return o.Name == t.Name }) {
			return nil, fmt.Errorf("--audit-to (audit.to): %s is there twice", t.Name)
		}
		list = append(list, t)
	}
	return list, nil
}

const auditForms = "expected syslog:, syslog+tls://HOST:PORT, syslog+tcp://HOST:PORT, syslog+udp://HOST:PORT, file:///PATH or https://HOST/PATH"

func parseAuditTarget(text string) (t AuditTarget, err error) {
	name, options, _ := strings.Cut(text, "#")
	u, err := url.Parse(name)
	if err != nil { // the text may hold a password
		return t, errors.New("a target is not a URL: " + auditForms)
	}
	if u.User != nil {
		return t, fmt.Errorf("%s: user and password would be shown by status: put a token into a file, and add #token-file=FILE", u.Redacted())
	}
	t = AuditTarget{Name: name, Kind: AuditKind(u.Scheme), Address: u.Host, Host: u.Hostname()}
	if err := t.place(u); err != nil {
		return t, err
	}
	insists, err := t.options(options)
	if err != nil {
		return t, err
	}
	plain := t.Kind == AuditTCP || t.Kind == AuditUDP || u.Scheme == "http"
	switch {
	case plain && !Loopback(*u) && !insists:
		return t, fmt.Errorf("%s: everybody on the way could read and change the record; use %s, or insist with %s#insecure-allow-plaintext", name, secured(u.Scheme), name)
	case (plain || t.Kind == AuditLocal || t.Kind == AuditFile) && t.CAFile+t.CertFile+t.KeyFile != "":
		return t, fmt.Errorf("%s: ca, cert and key are for targets with TLS", name)
	case (t.CertFile == "") != (t.KeyFile == ""):
		return t, fmt.Errorf("%s: cert and key go together: give both or neither", name)
	case t.TokenFile != "" && t.Kind != AuditHTTP:
		return t, fmt.Errorf("%s: token-file is for https", name)
	}
	t.Clear = plain && !Loopback(*u)
	return t, nil
}

// secured names the scheme that keeps others from reading.
func secured(scheme string) string {
	if scheme == "http" {
		return "https"
	}
	return string(AuditTLS)
}

// place sets the address of a target.
func (t *AuditTarget) place(u *url.URL) error {
	port := "514"
	switch t.Kind {
	case AuditLocal:
		t.Address = "/dev/log"
		if path := u.Opaque + u.Path; path != "" {
			t.Address = path
		}
		if u.Host != "" || !filepath.IsAbs(t.Address) {
			return fmt.Errorf("%s: syslog: is this host's own, syslog:/PATH another socket; for another host use syslog+tls://HOST:PORT", t.Name)
		}
		return nil
	case AuditFile:
		t.Address = u.Path
		if u.Host != "" || u.RawQuery != "" || !filepath.IsAbs(u.Path) || strings.HasSuffix(u.Path, "/") {
			return fmt.Errorf("%s: expected file:///PATH of a file", t.Name)
		}
		return nil
	case AuditHTTP, "http":
		t.Kind, t.Address = AuditHTTP, u.String()
		if u.Hostname() == "" {
			return fmt.Errorf("%s: there is no host", t.Name)
		}
		return nil
	case AuditTLS:
		port = "6514"
	case AuditTCP, AuditUDP:
	default:
		return fmt.Errorf("%q: %s", t.Name, auditForms)
	}
	if u.Hostname() == "" || strings.Trim(u.Path, "/") != "" || u.RawQuery != "" {
		return fmt.Errorf("%s: expected %s://HOST:PORT", t.Name, u.Scheme)
	}
	if u.Port() == "" {
		t.Address = net.JoinHostPort(u.Hostname(), port)
	}
	return nil
}

// options reads what follows the #.
func (t *AuditTarget) options(text string) (insists bool, err error) {
	for option := range strings.SplitSeq(text, "&") {
		name, value, _ := strings.Cut(option, "=")
		to := map[string]*string{"ca": &t.CAFile, "cert": &t.CertFile, "key": &t.KeyFile, "token-file": &t.TokenFile}[name]
		switch {
		case option == "":
		case option == "insecure-allow-plaintext":
			insists = true
		case to == nil:
			return false, fmt.Errorf("%s: there is no option %q: ca, cert, key, token-file, insecure-allow-plaintext", t.Name, name)
		case value == "":
			return false, fmt.Errorf("%s: expected %s=FILE", t.Name, name)
		default:
			*to = value
		}
	}
	return insists, nil
}
