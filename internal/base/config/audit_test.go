package config

import (
	"strings"
	"testing"
)

func TestAuditTargets(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]AuditTarget{
		"syslog:":           {Name: "syslog:", Kind: AuditLocal, Address: "/dev/log"},
		"syslog:/run/x":     {Name: "syslog:/run/x", Kind: AuditLocal, Address: "/run/x"},
		"syslog+tls://logs": {Name: "syslog+tls://logs", Kind: AuditTLS, Address: "logs:6514", Host: "logs"},
		"syslog+tls://logs:1#ca=/a%b&cert=/c&key=/k":           {Name: "syslog+tls://logs:1", Kind: AuditTLS, Address: "logs:1", Host: "logs", CAFile: "/a%b", CertFile: "/c", KeyFile: "/k"},
		"syslog+tcp://127.0.0.1":                               {Name: "syslog+tcp://127.0.0.1", Kind: AuditTCP, Address: "127.0.0.1:514", Host: "127.0.0.1"},
		"syslog+udp://[::1]:5":                                 {Name: "syslog+udp://[::1]:5", Kind: AuditUDP, Address: "[::1]:5", Host: "::1"},
		"syslog+udp://logs#insecure-allow-plaintext":           {Name: "syslog+udp://logs", Kind: AuditUDP, Address: "logs:514", Host: "logs", Plaintext: true},
		"file:///var/log/a":                                    {Name: "file:///var/log/a", Kind: AuditFile, Address: "/var/log/a"},
		"https://c/x?channel=1#token-file=/t":                  {Name: "https://c/x?channel=1", Kind: AuditHTTP, Address: "https://c/x?channel=1", Host: "c", TokenFile: "/t"},
		"http://localhost:8/x":                                 {Name: "http://localhost:8/x", Kind: AuditHTTP, Address: "http://localhost:8/x", Host: "localhost"},
		"http://c/x#insecure-allow-plaintext&token-file=/tick": {Name: "http://c/x", Kind: AuditHTTP, Address: "http://c/x", Host: "c", TokenFile: "/tick", Plaintext: true},
	} {
		got, err := Audit{To: []string{text}}.Targets()
		if err != nil || got[0] != want {
			t.Errorf("%s: %+v, %v", text, got, err)
		}
	}
	for text, want := range map[string]string{
		"":                             "expected syslog:",
		"/var/log/a":                   "expected syslog:",
		"tcp://x":                      "expected syslog:",
		"syslog://logs":                "syslog+tls://HOST:PORT for a remote host",
		"syslog:dev":                   "syslog:/PATH",
		"file://a":                     "expected file:///PATH",
		"file:///var/log/":             "where PATH is a file",
		"https://":                     "no host",
		"syslog+tls://":                "HOST:PORT",
		"syslog+tls://a/b":             "HOST:PORT",
		"http://c/x":                   "anyone on the network path",
		"syslog+tcp://logs":            "use syslog+tls, or allow plaintext with syslog+tcp://logs#insecure-allow-plaintext",
		"syslog+udp://10.0.0.1:514":    "anyone on the network path",
		"https://u:secret@c/x":         "token-file",
		"https://c/x#tokenfile=/t":     `unknown option "tokenfile"`,
		"https://c/x#ca=":              "expected ca=FILE",
		"https://c/x#cert=/c":          "cert and key options must be set together",
		"file:///a#ca=/x":              "require a TLS target",
		"syslog+tls://c#token-file=/t": "requires an https target",
		"https://u:secret@c/%zz":       "invalid target URL",
	} {
		_, err := Audit{To: []string{text}}.Targets()
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
	if _, err := (Audit{To: []string{"syslog:", "https://c/x#ca=/a", "https://c/x"}}).Targets(); err == nil || !strings.Contains(err.Error(), "listed twice") {
		t.Errorf("a target twice: %v", err)
	}
}
