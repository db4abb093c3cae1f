package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func TestFileIsStrict(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"nam: x":                             "nam",
		"name: a\nname: b":                   "line 2: name: the key is specified twice",
		"listen: {client: http://nowhere}":   "host:port",
		"listen: {clients: []}":              "clients",
		"name: a\n---\nname: b":              "more than one",
		"raft: {heartbeat: soon}":            "raft.heartbeat: expected a duration",
		"bootstrap: {forcenewcluster: true}": "bootstrap",
		"tls: {client: {certfile: x}}":       "client",
		"mode: etcd":                         "mode",
		"limits: {max-txn-ops: -1}":          "limits.max-txn-ops: expected a whole number",
	} {
		c := Server()
		if err := c.Read([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func TestPrintedConfigurationReadsBack(t *testing.T) {
	t.Parallel()
	c := Server()
	c.Name, c.Join, c.Raft.Heartbeat = "x", "HF1-secret", userfile.Duration(50*time.Millisecond)
	data, err := c.YAML()
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(string(data), "HF1-secret") {
		t.Error("the join token is printed")
	}
	path := filepath.Join(t.TempDir(), "c.yaml")
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
	back := Server()
	if err := back.ReadFile(path); err != nil {
		t.Fatal(err)
	}
	back.Join = c.Join
	again, err := back.YAML()
	if err != nil || string(again) != string(data) {
		t.Errorf("printed again: %v\n%s\n%s", err, data, again)
	}
	if err := Server().ReadFile(filepath.Join(t.TempDir(), "none")); err == nil {
		t.Error("a missing file is no error")
	}
}

func TestServerServesNoPlaintext(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*Config){
		"client":                func(c *Config) { c.Listen.Client = MustURLs("http://127.0.0.1:2379") },
		"peer":                  func(c *Config) { c.Listen.Peer = MustURLs("http://127.0.0.1:2380") },
		"public":                func(c *Config) { c.Listen.Public = MustURLs("http://127.0.0.1:2378") },
		"http":                  func(c *Config) { c.Listen.HTTP = MustURLs("unix://x") },
		"metrics wide":          func(c *Config) { c.Listen.Metrics = MustURLs("http://0.0.0.0:2377") },
		"no client":             func(c *Config) { c.Listen.Client = nil },
		"host name":             func(c *Config) { c.Listen.Client = MustURLs("https://example.com:1") },
		"negative request size": func(c *Config) { c.Limits.MaxRequestBytes = -1 },
		"slow election":         func(c *Config) { c.Raft.Election = userfile.Duration(time.Hour) },
	} {
		c := Server()
		change(c)
		if _, err := c.Validate(); err == nil {
			t.Errorf("%s was accepted", name)
		}
	}
	c := Server()
	c.Listen.Metrics = MustURLs("http://127.0.0.1:2377")
	if _, err := c.Validate(); err != nil {
		t.Errorf("the defaults with loopback metrics: %v", err)
	}
}

// TestIgnoredTLS: TLS settings that plaintext URLs leave without effect are spoken of, on each side and by their flags.
func TestIgnoredTLS(t *testing.T) {
	t.Parallel()
	files := TLSFiles{CertFile: "c", KeyFile: "k"}
	auth := TLSFiles{CertFile: "c", KeyFile: "k", ClientCertAuth: true, TrustedCAFile: "ca", CRLFile: "crl", AllowedCNs: []string{"x"}}
	for name, test := range map[string]struct {
		client, peer       string
		tlsClient, tlsPeer TLSFiles
		want               []string
	}{
		"none":   {"http://127.0.0.1:1", "http://127.0.0.1:2", TLSFiles{}, TLSFiles{}, nil},
		"secure": {"https://127.0.0.1:1", "https://127.0.0.1:2", auth, auth, nil},
		"files": {"http://127.0.0.1:1", "http://127.0.0.1:2", files, files, []string{
			"scheme is http or unix while key and cert files are present; ignoring key and cert files (client-url http://127.0.0.1:1)",
			"scheme is HTTP while key and cert files are present; ignoring key and cert files (peer-url http://127.0.0.1:2)",
		}},
		"client": {"unix://s", "https://127.0.0.1:2", auth, auth, []string{
			"key and cert files are present", "--client-cert-auth is enabled", "--trusted-ca-file, --client-crl-file, --client-cert-allowed-cn is set",
		}},
		"peer": {"https://127.0.0.1:1", "http://127.0.0.1:2", auth, auth, []string{
			"key and cert files are present", "--peer-client-cert-auth is enabled", "--peer-trusted-ca-file, --peer-crl-file, --peer-cert-allowed-cn is set",
		}},
	} {
		c := Etcd()
		c.Listen.Client, c.Listen.Peer = MustURLs(test.client), MustURLs(test.peer)
		c.Advertise.Client, c.Advertise.Peer = MustURLs("http://127.0.0.1:1"), MustURLs("http://127.0.0.1:2")
		c.Bootstrap.InitialCluster = "default=http://127.0.0.1:2"
		c.TLS.Client, c.TLS.Peer = test.tlsClient, test.tlsPeer
		warnings, err := c.Validate()
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		var got []string
		for _, w := range warnings {
			if strings.HasPrefix(w, "scheme is ") {
				got = append(got, w)
			}
		}
		if len(got) != len(test.want) {
			t.Errorf("%s: %q, want %q", name, got, test.want)
			continue
		}
		for i, w := range test.want {
			if !strings.Contains(got[i], w) {
				t.Errorf("%s: %q, want %q", name, got[i], w)
			}
		}
	}
}

// TestJudgingFlagsAreNamed: a refusal names flags that exist.
func TestJudgingFlagsAreNamed(t *testing.T) {
	t.Parallel()
	bad := TLSFiles{CertFile: "c", KeyFile: "k", AllowedCNs: []string{"x"}}
	for prefix, want := range map[string]string{
		"": "--client-cert-allowed-cn, --client-cert-allowed-hostname and", "peer-": "--peer-cert-allowed-cn, --peer-cert-allowed-hostname and",
	} {
		if err := bad.validate(prefix); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: %v, want %q", prefix, err, want)
		}
	}
}

func TestRetention(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		mode, text string
		period     time.Duration
		revisions  int64
		bad        bool
	}{
		{"periodic", "0", 0, 0, false},
		{"periodic", "5m", 5 * time.Minute, 0, false},
		{"periodic", "2", 2 * time.Hour, 0, false},
		{"revision", "1000", 0, 1000, false},
		{"revision", "-1", 0, 0, true},
		{"periodic", "soon", 0, 0, true},
		{"", "0", 0, 0, true},
	} {
		p, r, err := (Compaction{Mode: test.mode, Retention: test.text}).Keep()
		if p != test.period || r != test.revisions || (err != nil) != test.bad {
			t.Errorf("%s %s: %v %v %v", test.mode, test.text, p, r, err)
		}
	}
}

func TestInitialCluster(t *testing.T) {
	t.Parallel()
	peers, err := ParseInitialCluster("b=http://127.0.0.1:2,a=http://127.0.0.1:1,b=http://127.0.0.1:3")
	if err != nil || len(peers) != 2 || peers[0].Name != "a" || len(peers[1].URLs) != 2 {
		t.Errorf("%+v %v", peers, err)
	}
	if peers, err := ParseInitialCluster(",a=http://127.0.0.1:1, b=http://127.0.0.1:2,"); err != nil || len(peers) != 2 || peers[1].Name != "b" {
		t.Errorf("commas too many: %+v %v", peers, err)
	}
	for _, bad := range []string{"", ",", "a", "a=", "a=ftp://x:1", "a=http://127.0.0.1:1,b=http://127.0.0.1:1"} {
		if peers, err := ParseInitialCluster(bad); err == nil {
			t.Errorf("%q: %+v", bad, peers)
		}
	}
}

// TestURLsThatAreNone: an error shows the way out where people go wrong most.
func TestURLsThatAreNone(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"127.0.0.1:2379":       "use https://127.0.0.1:2379",
		"localhost:2379":       "use https://localhost:2379",
		":2379":                "use https://:2379",
		"https://a:1,[::1]:99": "use https://[::1]:99",
		"//a:1":                "URL scheme must be http, https, unix, or unixs",
		"tcp://a:1":            "URL scheme must be http, https, unix, or unixs",
		"https://a":            `"host:port"`,
		"https://a:1/path":     "must not contain a path",
	} {
		if urls, err := ParseURLs(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, %v; want %q", text, urls, err, want)
		}
	}
	for _, text := range []string{"unix:/tmp/a.sock", "unix:///tmp/a.sock", "unixs:/a:1"} {
		if _, err := ParseURLs(text); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// TestAdvertiseHost: the host is taken out of what people write there, and what is none is refused.
func TestAdvertiseHost(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"db1.example.com": "db1.example.com", "my_db": "my_db", "10.0.0.1": "10.0.0.1", "fd00::1": "fd00::1", "[fd00::1]": "fd00::1", "[fd00::1]:2379": "fd00::1",
		"https://db1.example.com": "db1.example.com", "https://db1:2379/": "db1", "db1:2379": "db1", "db1.example.com.": "db1.example.com", "0.0.0.0": "", "::": "",
		"a b": "!", "a,b": "!", "https://": "!", "-x": "!", "*.example.com": "!",
	} {
		c := Server()
		c.Advertise.Host = text
		warnings, err := c.Validate()
		if (want == "!") != (err != nil) || err == nil && c.Advertise.Host != want {
			t.Errorf("%q: %q %v, want %q", text, c.Advertise.Host, err, want)
		}
		if err == nil && (want == text) != (len(warnings) == 0) {
			t.Errorf("%q: warnings %q", text, warnings)
		}
	}
}

func FuzzParseURLs(f *testing.F) {
	for _, s := range []string{"", "http://127.0.0.1:1", "unix://a:1,unixs://b", "https://[::1]:2379,x"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		fuzztest.Limit(t, len(s))
		urls, err := ParseURLs(s)
		if err != nil {
			return
		}
		again, err := ParseURLs(urls.String())
		if err != nil || again.String() != urls.String() {
			t.Errorf("%q reads as %q, which reads as %q (%v)", s, urls, again, err)
		}
	})
}

// TestTracing: a collector on another host needs TLS, and nothing about traces is ignored.
func TestTracing(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		tracing Tracing
		want    string // part of the error; empty: it is good
	}{
		{Tracing{}, ""},
		{Tracing{Endpoint: "http://127.0.0.1:4317"}, ""},
		{Tracing{Endpoint: "http://[::1]:4317/", SamplingRate: AllRequests}, ""},
		{Tracing{Endpoint: "https://collector.example:4317", CAFile: "ca.pem"}, ""},
		{Tracing{Endpoint: "http://collector.example:4317"}, "plaintext to another host"},
		{Tracing{Endpoint: "collector.example:4317"}, "expected https://HOST:PORT"},
		{Tracing{Endpoint: "https://collector.example"}, "expected https://HOST:PORT"},
		{Tracing{Endpoint: "https://collector.example]:4317"}, "expected https://HOST:PORT"},
		{Tracing{Endpoint: "https://collector.example:4318/v1/traces"}, "expected https://HOST:PORT"},
		{Tracing{Endpoint: "http://127.0.0.1:4317", SamplingRate: AllRequests + 1}, "must not exceed"},
		{Tracing{Endpoint: "http://127.0.0.1:4317", CAFile: "ca.pem"}, "requires an https tracing.endpoint"},
		{Tracing{SamplingRate: 1}, "requires tracing.endpoint"},
	} {
		s := Server()
		s.Tracing = c.tracing
		if _, err := s.Validate(); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v", c.tracing, err)
		}
	}
	e := Etcd()
	e.Tracing.Endpoint = "collector"
	if _, err := e.Validate(); err != nil {
		t.Errorf("nothing is traced: %v", err)
	}
	e.Tracing.Enabled = true
	if _, err := e.Validate(); err == nil || !strings.Contains(err.Error(), "--distributed-tracing-address") {
		t.Errorf("an address without a port: %v", err)
	}
}
