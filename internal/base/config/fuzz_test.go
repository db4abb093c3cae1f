package config

import (
	"bytes"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzConfigFile: a configuration file is read or refused, and what was read is written in a form that reads as the same.
func FuzzConfigFile(f *testing.F) {
	whole, err := Server().YAML()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(whole)
	f.Add([]byte("name: a\ndata-dir: d\nlisten: {client: 'https://0.0.0.0:1'}\n"))
	f.Add([]byte("a: &a [*a]\n"))
	f.Add([]byte("a: &a [x,x,x,x,x,x,x,x,x]\nb: &b [*a,*a,*a,*a,*a,*a,*a,*a,*a]\nc: &c [*b,*b,*b,*b,*b,*b,*b,*b,*b]\n"))
	f.Add([]byte("name: a\n---\nname: b\n"))
	name := filepath.Join(f.TempDir(), "holdfast.yaml")
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Bounded(t, len(data), func() {
			c := Server()
			if c.Read(data) != nil {
				return
			}
			if err := os.WriteFile(name, data, 0o600); err != nil {
				t.Fatal(err)
			}
			if err := Server().ReadFile(name); err != nil {
				t.Fatalf("from a file: %v", err)
			}
			one, err := c.YAML()
			if err != nil {
				t.Fatal(err)
			}
			again := Server()
			if err := again.Read(one); err != nil {
				t.Fatalf("%s\nis written as what is refused: %v\n%s", data, err, one)
			}
			if two, err := again.YAML(); err != nil || !bytes.Equal(one, two) {
				t.Errorf("%s\nbecame\n%s (%v)", one, two, err)
			}
			_, _ = c.Validate() // an error is an answer, too
		})
	})
}

// FuzzListedMember checks that an accepted entry of cluster.members has a canonical form.
func FuzzListedMember(f *testing.F) {
	for _, seed := range []string{"a=Host.example.:02378", "10.0.0.1", "b=[::1]", "0.0.0.0", "10.0.0.256", "=:"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		m, ok := parseListed(text)
		if !ok {
			return
		}
		if again, ok := parseListed(m.Name + "=" + m.Address()); !ok || again != m {
			t.Errorf("%q is parsed as %+v, and then as %+v (valid: %t)", text, m, again, ok)
		}
	})
}

// FuzzCollector: an accepted address of a collector can be dialed.
func FuzzCollector(f *testing.F) {
	for _, s := range []string{"https://collector:4317", "http://[::1]:4317/", "http://1.2.3.4:4317", "https://:1", "https://a]:1", "unix://x"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		address, _, err := ParseCollector(text)
		if err != nil {
			return
		}
		if host, port, err := net.SplitHostPort(address); err != nil || host == "" || port == "" {
			t.Errorf("%q is taken for %q", text, address)
		}
	})
}

// FuzzInitialCluster: names and addresses as --initial-cluster has them.
func FuzzInitialCluster(f *testing.F) {
	for _, s := range []string{"a=http://a:1,b=http://b:1", "a=http://a:1,a=http://a:2", "a=", "=http://a:1", "a=unix://x:1", ","} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		peers, err := ParseInitialCluster(text)
		if err != nil {
			return
		}
		var parts []string
		for _, p := range peers {
			if len(p.URLs) == 0 {
				t.Fatalf("%q: %q has no address", text, p.Name)
			}
			for _, u := range p.URLs.Strings() {
				parts = append(parts, p.Name+"="+u)
			}
		}
		again, err := ParseInitialCluster(strings.Join(parts, ","))
		if err != nil || len(again) != len(peers) {
			t.Fatalf("%q reads as %v, which reads as %v (%v)", text, peers, again, err)
		}
		for i := range peers {
			if strings.TrimSpace(peers[i].Name) == peers[i].Name && (again[i].Name != peers[i].Name || again[i].URLs.String() != peers[i].URLs.String()) {
				t.Errorf("%v became %v", peers[i], again[i])
			}
		}
	})
}

// FuzzAuditTarget checks that the audit log leaves the host in plaintext only if the operator
// allows it, and that a target's name contains neither credentials nor options.
func FuzzAuditTarget(f *testing.F) {
	for _, text := range []string{
		"syslog:", "file:///var/log/audit", "syslog+tls://logs.example#ca=a&cert=b&key=c", "syslog+udp://[::1]",
		"syslog+tcp://logs.example:514", "http://logs.example#insecure-allow-plaintext",
		"https://logs.example/in#token-file=t", "https://user:secret@logs.example", "https://%", "syslog:#ca",
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		target, err := parseAuditTarget(text)
		if err != nil {
			return
		}
		u, err := url.Parse(target.Name)
		if err != nil || u.User != nil || u.Fragment != "" {
			t.Fatalf("%q has the name %q (%v)", text, target.Name, err)
		}
		exposed := u.Host != "" && !Loopback(*u) && u.Scheme != "https" && u.Scheme != "syslog+tls"
		if target.Plaintext != exposed || exposed && !strings.Contains(text[len(target.Name):], "insecure-allow-plaintext") {
			t.Errorf("%q is accepted as %+v", text, target)
		}
	})
}
