package consulconf

import (
	"fmt"
	"strings"
	"testing"
)

// TestStartsAsConsulDoes: Consul 1.7.3 starts with each of these settings. has is a part of the configuration that results.
func TestStartsAsConsulDoes(t *testing.T) {
	t.Parallel()
	const pair = `"cert_file": "c", "key_file": "k"`
	for _, c := range []struct{ keys, warning, has string }{
		{`"service": {"name": "consul", "check": {"ttl": "1s"}}, "check": {"name": "c", "service_id": "consul", "ttl": "1s"}`, `"consul" and its checks are skipped`, "services=[] checks=[]"},
		{`"service": {"name": "consul", "id": "ui"}`, "", `{"ID":"ui","Name":"consul"}`},
		{`"server": true, "service": {"name": "a", "token": "secret", "checks": [{"ttl": "1s", "token": "secret"}]}`, "token has no effect", `"Token":"secret"`},
		{`"service": {"name": "a", "address": "0.0.0.0"}`, "using the node's address instead", `{"Name":"a"}`},
		{`"check": {"id": "c", "ttl": "1s"}`, "", `{"ID":"c","Name":"c","TTL":"1s"}`},
		{`"services": [{"name": "a", "check": {"id": "c", "ttl": "1s"}}, {"name": "b", "checks": [{"id": "c", "ttl": "2s"}, {"id": "c", "ttl": "3s"}]}]`,
			`removed from service "a"`, `{"Name":"a"} {"Name":"b","Checks":[{"ID":"c","TTL":"3s"}]}`},
		{`"service": {"name": "a", "checks": [{"ttl": "1s"}, {"ttl": "2s"}]}`, "", `[{"TTL":"1s"},{"TTL":"2s"}]`},
		{`"check": {"name": "c", "http": "http://h", "tcp": "h:1", "interval": "1s"}`, "tcp has no effect", `"HTTP":"http://h","Interval"`},
		{`"check": {"name": "c", "http": "h:1/health", "interval": "1s"}`, "", `"HTTP":"h:1/health"`},
		{`"enable_script_checks": true, "check": {"name": "c", "args": ["true"], "shell": "sh", "interval": "1s"}`, "shell has no effect", `"Interval":"1s"}`},
		{`"server": true, "bootstrap": true, "bootstrap_expect": 1`, "", "bootstrap=true"},
		{`"server": true, "retry_join_wan": [""]`, "", ""},
		{`"server": true, "retry_join": ["a"], "retry_join_wan": ["a"]`, "retry_join_wan has no effect", ""},
		{`"start_join_wan": ["a"]`, "start_join_wan has no effect", ""},
		{`"primary_datacenter": "dc2"`, "has no effect", ""},
		{`"retry_join": ["provider=aws secret_access_key=secret", "a"]`, "cloud auto-join", "join=[a]"},
		{`"tls": {"defaults": {"ca_path": "/cas", "verify_outgoing": true}}`, "", "CAFile:/cas/*"},
		{`"tls_min_version": "tls10"`, "using TLSv1_2 instead", "MinVersion:TLS1.2"},
		{`"ca_file": "a", "tls_cipher_suites": "TLS_RSA_WITH_RC4_128_SHA, TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"`, "RC4_128_SHA is insecure", "[TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]"},
		{`"server": true, "ports": {"https": 1}, ` + pair, "RPC is unencrypted", "https=[https://127.0.0.1:1] peer=http://"},
		{`"server": true, "ca_file": "a"`, "RPC is unencrypted", "peer=http://"},
		{`"encrypt_verify_incoming": false`, "", ""},
		{`"ca_file": "a", "auto_encrypt": {"tls": true}`, "host approve", ""},
		{`"session_ttl_min": "1s"`, "has no effect", ""},
		{`"server": true, "auto_encrypt": {"allow_tls": true}`, "has no effect", ""},
		{`"config_entries": {"bootstrap": [{"kind": "proxy-defaults"}]}`, "has no effect", ""},
		{`"ui_content_path": "/x/", "acl_disabled_ttl": "1s", "acl_enable_key_list_policy": true, "snapshot_agent": {"a": 1}`, "has no effect", ""},
	} {
		r, err := parse(t, nil, strings.TrimSuffix(minimal, "}")+", "+c.keys+"}")
		if err != nil {
			t.Errorf("%s: %v", c.keys, err)
			continue
		}
		a, said := r.Config.Consul, strings.Join(r.Warnings, "\n")
		got := fmt.Sprintf("services=%s checks=%s bootstrap=%v join=%v https=%v peer=%s %+v", a.Services, a.Checks, a.Bootstrap, a.Retry, a.HTTPS, r.Config.Listen.Peer, a.RPCFiles)
		if !strings.Contains(said, c.warning) || c.warning == "" && said != "" || !strings.Contains(got, c.has) || strings.Contains(said, "secret") {
			t.Errorf("%s:\nwarnings %q, want %q\ngot %s, want %s", c.keys, said, c.warning, got, c.has)
		}
	}
}
