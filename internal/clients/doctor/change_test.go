package doctor

import (
	"testing"
	"testing/fstest"
)

// TestChange: the lines to change are in the way in which the system is configured, and it starts with them.
func TestChange(t *testing.T) {
	t.Parallel()
	const unit, tls = "[Service]\nEnvironmentFile=/etc/etcd.env\nExecStart=/usr/bin/etcd --name a\n", `ca_file = "CA.crt" cert_file = "AGENT.crt" key_file = "AGENT.key" verify_incoming = true verify_outgoing = true`
	for _, c := range []struct {
		name, system string
		files        map[string]string
		finding      string
		want         string
	}{
		{"etcd's variables, beside flags", "etcd", map[string]string{"etcd.service": unit, "etcd.env": "ETCD_LISTEN_CLIENT_URLS=http://10.0.0.1:2379\n"}, "etcd-client-plaintext",
			"ETCD_LISTEN_CLIENT_URLS=https://10.0.0.1:2379  ETCD_CERT_FILE=SERVER.crt  ETCD_KEY_FILE=SERVER.key  ETCD_CLIENT_CERT_AUTH=true  ETCD_TRUSTED_CA_FILE=CA.crt"},
		{"etcd's flags, beside variables", "etcd", map[string]string{"etcd.service": unit[:len(unit)-1] + " --listen-peer-urls=https://10.0.0.1:2380 --peer-key-file=k\n", "etcd.env": "ETCD_PEER_CERT_FILE=c\nETCD_PEER_CLIENT_CERT_AUTH=false\n"}, "etcd-peer-no-auth",
			"ETCD_PEER_CLIENT_CERT_AUTH=true  --peer-trusted-ca-file=CA.crt"},
		{"Consul's TLS", "consul", map[string]string{"a.hcl": "data_dir = \"/d\"\nserver = true\n"}, "consul-rpc-plaintext",
			"tls { defaults { " + tls + " } internal_rpc { verify_server_hostname = true } }"},
		{"in JSON", "consul", map[string]string{"a.json": `{"data_dir": "/d", "tls": {"defaults": {"ca_file": "a", "verify_outgoing": true}}}`}, "consul-verify-hostname-off",
			`"tls": {"internal_rpc": {"verify_server_hostname": true}}`},
		{"as before Consul 1.12", "consul", map[string]string{"a.hcl": "data_dir = \"/d\"\nca_file = \"a\"\nverify_outgoing = true\n"}, "consul-verify-hostname-off", "verify_server_hostname = true"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			disk := fstest.MapFS{}
			for name, text := range c.files {
				disk[name] = &fstest.MapFile{Data: []byte(text), Mode: 0o644}
			}
			r, err := hostOf(c.system, disk, sortedKeys(c.files)...).run(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			for _, f := range r.Findings {
				if f.Name == c.finding {
					if f.Change != c.want {
						t.Errorf("got\n  %s\nexpected\n  %s", f.Change, c.want)
					}
					return
				}
			}
			t.Errorf("no %s in %+v", c.finding, r)
		})
	}
}
