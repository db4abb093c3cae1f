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

// Audit configures which key accesses are written to the audit log and where the log is forwarded.
// Denied requests, logins and administrative operations are always logged.
type Audit struct {
	// Prefixes lists the prefixes of etcd keys and Consul KV entries whose reads, writes and watches
	// are recorded in the audit log. Values are never logged. Default: none.
	Prefixes []string `yaml:"prefixes"`
	// To lists the destinations to which audit events are forwarded: syslog:,
	// syslog+tls://HOST:PORT, syslog+tcp://HOST:PORT, syslog+udp://HOST:PORT, file:///PATH or
	// https://HOST/PATH. Options follow a # and are never sent to the destination: ca=FILE,
	// cert=FILE, key=FILE, token-file=FILE and insecure-allow-plaintext. See
	// docs/security/audit-log.md for details. Default: none.
	To []string `yaml:"to"`
}

// AuditTarget is a destination to which the audit log is forwarded.
type AuditTarget struct {
	Name    string // the URL without options
	Kind    AuditKind
	Address string // HOST:PORT, a file or socket path, or the URL for AuditHTTP
	Host    string // host part of Address

	CAFile, CertFile, KeyFile string
	TokenFile                 string // file that contains a bearer token
	Plaintext                 bool   // the operator explicitly allowed plaintext to another host
}

// AuditKind is the protocol of an audit target.
type AuditKind string

// Audit target protocols.
const (
	AuditLocal AuditKind = "syslog"
	AuditTCP   AuditKind = "syslog+tcp"
	AuditTLS   AuditKind = "syslog+tls"
	AuditUDP   AuditKind = "syslog+udp"
	AuditFile  AuditKind = "file"
	AuditHTTP  AuditKind = "https"
)

// Targets parses To.
func (a Audit) Targets() (list []AuditTarget, err error) {
	for _, text := range a.To {
		t, err := parseAuditTarget(text)
		if err != nil {
			return nil, fmt.Errorf("--audit-to (audit.to): %w", err)
		}
		if slices.ContainsFunc(list, func(o AuditTarget) bool { return o.Name == t.Name }) {
			return nil, fmt.Errorf("--audit-to (audit.to): %s is listed twice", t.Name)
		}
		list = append(list, t)
	}
	return list, nil
}

const auditForms = "expected syslog:, syslog+tls://HOST:PORT, syslog+tcp://HOST:PORT, syslog+udp://HOST:PORT, file:///PATH or https://HOST/PATH"

func parseAuditTarget(text string) (t AuditTarget, err error) {
	name, options, _ := strings.Cut(text, "#")
	u, err := url.Parse(name)
	if err != nil { // do not echo the text, which may contain a password
		return t, errors.New("invalid target URL: " + auditForms)
	}
	if u.User != nil {
		return t, fmt.Errorf("%s: a user name and password in the URL would appear in status output; store a token in a file and add #token-file=FILE", u.Redacted())
	}
	t = AuditTarget{Name: name, Kind: AuditKind(u.Scheme), Address: u.Host, Host: u.Hostname()}
	if err := t.setAddress(u); err != nil {
		return t, err
	}
	allowPlaintext, err := t.options(options)
	if err != nil {
		return t, err
	}
	plain := t.Kind == AuditTCP || t.Kind == AuditUDP || u.Scheme == "http"
	switch {
	case plain && !Loopback(*u) && !allowPlaintext:
		return t, fmt.Errorf("%s: anyone on the network path could read or modify the audit log; use %s, or allow plaintext with %s#insecure-allow-plaintext", name, secured(u.Scheme), name)
	case (plain || t.Kind == AuditLocal || t.Kind == AuditFile) && t.CAFile+t.CertFile+t.KeyFile != "":
		return t, fmt.Errorf("%s: the ca, cert and key options require a TLS target", name)
	case (t.CertFile == "") != (t.KeyFile == ""):
		return t, fmt.Errorf("%s: the cert and key options must be set together", name)
	case t.TokenFile != "" && t.Kind != AuditHTTP:
		return t, fmt.Errorf("%s: the token-file option requires an https target", name)
	}
	t.Plaintext = plain && !Loopback(*u)
	return t, nil
}

// secured returns the TLS counterpart of a plaintext scheme.
func secured(scheme string) string {
	if scheme == "http" {
		return "https"
	}
	return string(AuditTLS)
}

// setAddress validates u and sets the target's address from it.
func (t *AuditTarget) setAddress(u *url.URL) error {
	port := "514"
	switch t.Kind {
	case AuditLocal:
		t.Address = "/dev/log"
		if path := u.Opaque + u.Path; path != "" {
			t.Address = path
		}
		if u.Host != "" || !filepath.IsAbs(t.Address) {
			return fmt.Errorf("%s: use syslog: for the local syslog, syslog:/PATH for another local socket, or syslog+tls://HOST:PORT for a remote host", t.Name)
		}
		return nil
	case AuditFile:
		t.Address = u.Path
		if u.Host != "" || u.RawQuery != "" || !filepath.IsAbs(u.Path) || strings.HasSuffix(u.Path, "/") {
			return fmt.Errorf("%s: expected file:///PATH, where PATH is a file", t.Name)
		}
		return nil
	case AuditHTTP, "http":
		t.Kind, t.Address = AuditHTTP, u.String()
		if u.Hostname() == "" {
			return fmt.Errorf("%s: the URL has no host", t.Name)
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

// options parses the options that follow the #.
func (t *AuditTarget) options(text string) (allowPlaintext bool, err error) {
	for option := range strings.SplitSeq(text, "&") {
		name, value, _ := strings.Cut(option, "=")
		to := map[string]*string{"ca": &t.CAFile, "cert": &t.CertFile, "key": &t.KeyFile, "token-file": &t.TokenFile}[name]
		switch {
		case option == "":
		case option == "insecure-allow-plaintext":
			allowPlaintext = true
		case to == nil:
			return false, fmt.Errorf("%s: unknown option %q; valid options are ca, cert, key, token-file and insecure-allow-plaintext", t.Name, name)
		case value == "":
			return false, fmt.Errorf("%s: expected %s=FILE", t.Name, name)
		default:
			*to = value
		}
	}
	return allowPlaintext, nil
}
