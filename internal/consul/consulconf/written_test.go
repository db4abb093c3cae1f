package consulconf

import (
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// documented are the keys of Consul 1.22's reference of configuration files, and older ones that files still have. A group counts with
// any key of it.
const documented = `
acl.enabled acl.policy_ttl acl.role_ttl acl.token_ttl acl.down_policy acl.default_policy acl.enable_key_list_policy acl.enable_token_replication
acl.enable_token_persistence acl.tokens.initial_management acl.tokens.master acl.tokens.default acl.tokens.agent acl.tokens.agent_recovery
acl.tokens.agent_master acl.tokens.config_file_service_registration acl.tokens.dns acl.tokens.replication acl.tokens.managed_service_provider
acl_datacenter acl_default_policy acl_down_policy acl_agent_master_token acl_agent_token acl_enforce_version_8 acl_master_token acl_replication_token
acl_token acl_ttl enable_acl_replication
advertise_addr advertise_addr_ipv4 advertise_addr_ipv6 advertise_addr_wan advertise_addr_wan_ipv4 advertise_addr_wan_ipv6 advertise_reconnect_timeout
auto_config.enabled auto_config.intro_token auto_config.intro_token_file auto_config.server_addresses auto_config.dns_sans auto_config.ip_sans
auto_config.authorization.enabled auto_config.authorization.static.jwks_url
autopilot.cleanup_dead_servers autopilot.last_contact_threshold autopilot.max_trailing_logs autopilot.min_quorum autopilot.server_stabilization_time
autopilot.redundancy_zone_tag autopilot.disable_upgrade_migration autopilot.upgrade_version_tag bootstrap bootstrap_expect
alt_domain domain recursors dns_config.allow_stale dns_config.max_stale dns_config.node_ttl dns_config.service_ttl dns_config.enable_truncate dns_config.only_passing
dns_config.recursor_strategy dns_config.recursor_timeout dns_config.disable_compression dns_config.udp_answer_limit dns_config.a_record_limit
dns_config.enable_additional_node_meta_txt dns_config.soa.expire dns_config.soa.min_ttl dns_config.soa.refresh dns_config.soa.retry dns_config.use_cache
dns_config.cache_max_age dns_config.prefer_namespace
auto_encrypt.allow_tls auto_encrypt.tls auto_encrypt.dns_san auto_encrypt.ip_san encrypt encrypt_verify_incoming encrypt_verify_outgoing
addresses.dns addresses.http addresses.https addresses.grpc addresses.grpc_tls auto_reload_config bind_addr cache.entry_fetch_max_burst cache.entry_fetch_rate
check_update_interval client_addr config_entries.bootstrap datacenter data_dir disable_anonymous_signature disable_coordinates
disable_http_unprintable_char_filter disable_keyring_file disable_remote_exec disable_update_check discard_check_output discovery_max_stale
enable_agent_tls_for_checks enable_central_service_config enable_debug disable_kv_key_validation enable_script_checks enable_local_script_checks
enable_xds_load_balancing http_config.block_endpoints http_config.response_headers http_config.allow_write_http_from http_config.use_cache
http_config.max_header_bytes http_config.read_timeout http_config.read_header_timeout http_config.write_timeout http_config.idle_timeout
leave_on_terminate license_path limits.http_max_conns_per_client limits.https_handshake_timeout limits.request_limits.mode limits.request_limits.read_rate
limits.rpc_handshake_timeout limits.rpc_client_timeout limits.rpc_max_conns_per_client limits.rpc_rate limits.rpc_max_burst limits.kv_max_value_size
limits.txn_max_req_len default_query_time max_query_time peering.enabled partition performance.leave_drain_time performance.raft_multiplier
performance.rpc_hold_timeout performance.grpc_keepalive_interval performance.grpc_keepalive_timeout performance.enable_xds_load_balancing pid_file
ports.dns ports.http ports.https ports.grpc ports.grpc_tls ports.serf_lan ports.serf_wan ports.server ports.sidecar_min_port ports.sidecar_max_port
ports.expose_min_port ports.expose_max_port primary_datacenter primary_gateways primary_gateways_interval protocol reap reconnect_timeout reconnect_timeout_wan
rpc.enable_streaming reporting.license.enabled reporting.snapshot_retention_time segment segments server server_rejoin_age_max read_replica non_voting_server
session_ttl_min skip_leave_on_interrupt translate_wan_addrs unix_sockets.user unix_sockets.group unix_sockets.mode use_streaming_backend watches
gossip_lan.gossip_nodes gossip_lan.gossip_interval gossip_lan.probe_interval gossip_lan.probe_timeout gossip_lan.retransmit_mult gossip_lan.suspicion_mult
gossip_wan.gossip_nodes rejoin_after_leave retry_join retry_interval retry_max retry_join_wan retry_interval_wan retry_max_wan start_join start_join_wan
audit.enabled audit.sink.x.type log_file log_rotate_duration log_rotate_bytes log_rotate_max_files log_level log_json enable_syslog syslog_facility
node_id node_name node_meta disable_host_node_id raft_logstore.backend raft_logstore.verification.enabled raft_protocol raft_snapshot_threshold
raft_snapshot_interval raft_trailing_logs raft_boltdb.NoFreelistSync serf_lan serf_lan_allowed_cidrs serf_wan serf_wan_allowed_cidrs
connect.enabled connect.enable_mesh_gateway_wan_federation connect.ca_provider connect.ca_config.private_key locality.region telemetry.statsd_address
telemetry.prometheus_retention_time tls.defaults.ca_file tls.defaults.ca_path tls.defaults.cert_file tls.defaults.key_file tls.defaults.tls_min_version
tls.defaults.verify_server_hostname tls.defaults.tls_cipher_suites tls.defaults.verify_incoming tls.defaults.verify_outgoing tls.grpc.ca_file
tls.grpc.use_auto_cert tls.https.ca_file tls.https.verify_incoming tls.https.verify_outgoing tls.internal_rpc.ca_file tls.internal_rpc.verify_incoming
tls.internal_rpc.verify_outgoing tls.internal_rpc.verify_server_hostname server_name ca_file ca_path cert_file key_file tls_min_version tls_cipher_suites
tls_prefer_server_cipher_suites verify_incoming verify_incoming_rpc verify_incoming_https verify_outgoing verify_server_hostname
ui ui_dir ui_config.enabled ui_config.dir ui_config.content_path ui_config.metrics_provider ui_config.metrics_proxy.base_url ui_config.dashboard_url_templates.service
xds.update_max_per_second service services check checks check_output_max_size tagged_addresses
recursor retry_join_ec2.tag_key retry_join_gce.zone retry_join_azure.tag_name statsd_addr statsite_addr statsite_prefix http_api_response_headers`

// TestDocumentedKeys: what Consul knows is never called a typing error.
func TestDocumentedKeys(t *testing.T) {
	t.Parallel()
	for _, name := range strings.Fields(documented) {
		parts := strings.Split(name, ".")
		var v any = "x"
		for i := len(parts) - 1; i > 0; i-- {
			v = map[string]any{parts[i]: v}
		}
		for _, err := range newReader().applyObject("", map[string]any{parts[0]: v}) {
			if strings.Contains(err.Error(), "invalid config key") {
				t.Error(err)
			}
		}
	}
}

// TestHCL: the same keys in HCL, in JSON, and in the JSON that is made of HCL are the same configuration.
func TestHCL(t *testing.T) {
	t.Parallel()
	files := map[string]string{
		"a.hcl": `
# comments, blocks, = before a block, hexadecimal numbers, here-documents, blocks that are written twice
data_dir = "/d" // the end of a line
Bind_Addr = "127.0.0.1"
server = true
ports { http = 0x21, dns = -1 }
node_meta = { "rack" = "a" }
dns_config { service_ttl { "*" = "5s" } }
retry_join = ["a", "b"]
service {
  name = "web"
  tags = ["x"]
  port = 80
  meta { team = "m" }
  check { id = "c", ttl = "60s" }
}
service {
  name = "db"
  checks = [{ name = "one", tcp = "localhost:1", interval = "10s" }]
  weights { passing = 3, warning = 1 }
}`,
		"b.json": `{"data_dir": "/d", "bind_addr": "127.0.0.1", "server": true, "ports": {"http": 33, "dns": -1}, "node_meta": {"rack": "a"},
 "dns_config": {"service_ttl": {"*": "5s"}}, "retry_join": ["a", "b"], "services": [
 {"name": "web", "tags": ["x"], "port": 80, "meta": {"team": "m"}, "check": {"id": "c", "ttl": "60s"}},
 {"name": "db", "checks": [{"name": "one", "tcp": "localhost:1", "interval": "10s"}], "weights": {"passing": 3, "warning": 1}}]}`,
		"c.json": "\ufeff" + `{"DATA_DIR": "/d", "bind_addr": "127.0.0.1", "server": true, "ports": [{"http": "33"}, {"dns": -1}], "node_meta": [{"rack": "a"}],
 "dns_config": [{"service_ttl": [{"*": "5s"}]}], "retry_join": ["a", "b"], "service": [
 {"name": "web", "tags": "x", "port": 80, "meta": [{"team": "m"}], "check": [{"id": "c", "ttl": "60s"}]},
 {"name": "db", "checks": {"name": "one", "tcp": "localhost:1", "interval": "10s"}, "weights": [{"passing": 3, "warning": 1}]}]}`,
	}
	dir := t.TempDir()
	var first *Result
	for _, name := range slices.Sorted(maps.Keys(files)) {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(files[name]), 0o600); err != nil {
			t.Fatal(err)
		}
		r, err := Parse([]string{"-config-file", path}, options())
		if err != nil {
			t.Fatal(err)
		}
		if first == nil {
			first = r
			if a := r.Config.Consul; a.HTTP[0] != "http://127.0.0.1:33" || len(a.Services) != 2 || a.NodeMeta["rack"] != "a" {
				t.Errorf("%+v", a)
			}
		}
		if !reflect.DeepEqual(r, first) {
			t.Errorf("%s is read as\n%+v\n%s\nand a.hcl as\n%+v\n%s", name, r.Config.Consul, r.Config.Consul.Services, first.Config.Consul, first.Config.Consul.Services)
		}
	}
	for args, want := range map[string]string{
		`-hcl|data_dir = "/x" bind_addr = "127.0.0.1"|-hcl|datacenter = "dc3"`:  "",
		`-hcl|data_dir = "/x" data_dir { x = 1 }`:                               "data_dir: wrong type",
		`-hcl|ports { http = 99999999999999999999 }`:                            "is not a valid number or is out of range",
		`-hcl|data_dir = "/d`:                                                   "-hcl: ",
		`-hcl|dat_dir = "x"`:                                                    "invalid config key dat_dir",
		`-config-format|yaml|-config-dir|` + dir:                                "expected json or hcl",
		`-config-format|hcl|-config-file|` + filepath.Join(dir, "b.json"):       "",
		`-config-file|` + filepath.Join(dir, "b.json") + `|-hcl|server = false`: "",
	} {
		_, err := Parse(strings.Split(args, "|"), options())
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}

// TestSeveralTimes: of a value that stands several times in one file the last counts, which is said; blocks and lists of HCL gather.
func TestSeveralTimes(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ format, text string }{
		{"json", `{"data_dir": "/d", "bind_addr": "127.0.0.1", "log_level": "info", "log_level": "warn", "retry_join": ["a", "b"], "service": {"name": "w", "port": 1, "port": 2}}`},
		{"hcl", `data_dir = "/d" bind_addr = "127.0.0.1" log_level = "info" log_level = "warn" retry_join = ["a"] retry_join = ["b"] service { name = "w" port = 1 port = 2 }`},
	} {
		path := filepath.Join(t.TempDir(), "c."+c.format)
		if err := os.WriteFile(path, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		r, err := Parse([]string{"-config-file", path}, options())
		if err != nil {
			t.Fatalf("%s: %v", c.format, err)
		}
		a := r.Config.Consul
		if r.Config.Log.Level != "warn" || !slices.Equal(a.Retry, []string{"a", "b"}) || !strings.Contains(string(a.Services[0]), `"Port":2`) {
			t.Errorf("%s: %s %v %s", c.format, r.Config.Log.Level, a.Retry, a.Services[0])
		}
		for _, key := range []string{"log_level", "port"} {
			want := key + " is set twice: the last value is used"
			if !slices.ContainsFunc(r.Warnings, func(w string) bool {
				return strings.HasPrefix(w, path+": line 1: the key ") && strings.HasSuffix(w, want)
			}) {
				t.Errorf("%s: %q lacks %q", c.format, r.Warnings, want)
			}
		}
	}
}

// TestSaidAtValidate: what a start would do in silence, and nobody who writes it wants.
func TestSaidAtValidate(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`service { name = "w" port = 1 } service { name = "w" port = 2 }`:          `two services have the id "w"`,
		`service { name = "w" id = "w1" } service { name = "w" }`:                  "",
		`check { name = "c" ttl = "1s" } check { id = "c" name = "d" ttl = "1s" }`: `two checks have the id "c"`,
		`node_name = "db_1.example.com"`:                                           "",
		`node_name = "db 1"`:                                                       `node name "db 1" is not a valid host name`,
	} {
		r, err := Parse([]string{"-hcl", `data_dir = "/d" bind_addr = "127.0.0.1" ` + text}, options())
		if err != nil || len(r.Warnings) != min(len(want), 1) || want != "" && !strings.HasPrefix(r.Warnings[0], want) {
			t.Errorf("%s: %v, %+v", text, err, r)
		}
	}
}

// TestEncodings: text in another encoding than UTF-8 is not changed in silence.
func TestEncodings(t *testing.T) {
	t.Parallel()
	const text = "{\"data_dir\": \"/d\", \"bind_addr\": \"127.0.0.1\",\n\"node_meta\": {\"city\": \"K\xf6ln\"}}"
	wide := []byte("\xff\xfe")
	for _, c := range []byte(minimal) {
		wide = append(wide, c, 0)
	}
	dir := t.TempDir()
	latin, utf16 := filepath.Join(dir, "latin.json"), filepath.Join(dir, "utf16.json")
	for path, data := range map[string][]byte{latin: []byte(text), utf16: wide} {
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	r, err := Parse([]string{"-config-file", latin}, options())
	if err != nil || len(r.Warnings) != 1 || !strings.HasPrefix(r.Warnings[0], latin+": line 2: invalid UTF-8") {
		t.Errorf("%v %+v", err, r)
	}
	if _, err := Parse([]string{"-config-file", utf16}, options()); err != nil {
		t.Errorf("UTF-16: %v", err)
	}
}

// TestNothingAsked: what a template leaves empty, and what there is nothing for, keeps no agent from starting.
func TestNothingAsked(t *testing.T) {
	t.Parallel()
	for text, warning := range map[string]string{
		`"retry_join": ["", "a"]`:      "retry_join: ignoring an empty address",
		`"recursors": [""]`:            "recursors: ignoring an empty address",
		`"disable_remote_exec": false`: "disable_remote_exec has no effect",
		`"translate_wan_addrs": true`:  "translate_wan_addrs has no effect",
	} {
		r, err := parse(t, nil, `{"data_dir": "/d", "bind_addr": "127.0.0.1", `+text+`}`)
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		if a := r.Config.Consul; len(r.Warnings) != 1 || !strings.HasPrefix(r.Warnings[0], warning) || slices.Contains(a.Retry, "") || len(a.Recursors) != 0 {
			t.Errorf("%s: %q %q %q", text, r.Warnings, a.Retry, a.Recursors)
		}
	}
}

// TestTemplates: a template stands for the addresses that it finds.
func TestTemplates(t *testing.T) {
	t.Parallel()
	const key = `"encrypt": "X4SYOinf2pTAcAHRhpj7dA==", "ca_file": "c"`
	r, err := parse(t, nil, `{"data_dir": "/d", `+key+`, "bind_addr": "{{ GetInterfaceIP \"eth0\" }}",
 "advertise_addr": "{{ GetInterfaceIP \"eth1\" }}", "advertise_addr_wan": "{{ GetInterfaceIP \"eth0\" }}", "serf_lan": "{{ GetInterfaceIP \"eth1\" }}",
 "addresses": {"dns": "127.0.0.1 {{ GetPrivateInterfaces | join \"address\" \" \" }}"}, "client_addr": "127.0.0.1",
 "retry_join": ["{{ GetInterfaceIP \"eth0\" }}", "b"], "recursors": ["{{ GetInterfaceIP \"eth0\" }}"]}`)
	if err != nil {
		t.Fatal(err)
	}
	a := r.Config.Consul
	slices.Sort(a.DNS)
	if a.Bind != "10.1.2.3" || a.Host != "192.168.7.8" || a.TaggedAddresses["wan"] != "10.1.2.3" || a.Gossip != "192.168.7.8:8301" || !slices.Equal(a.HTTP, []string{"http://127.0.0.1:8500"}) ||
		!slices.Equal(a.DNS, []string{"10.1.2.3:8600", "127.0.0.1:8600", "192.168.7.8:8600"}) || !slices.Equal(a.Retry, []string{"10.1.2.3", "b"}) || !slices.Equal(a.Recursors, []string{"10.1.2.3"}) {
		t.Errorf("%+v", a)
	}
	if found, err := System().Template(`{{ GetAllInterfaces | include "flags" "loopback" | include "type" "IPv4" | limit 1 | attr "address" }}`); err != nil || found != "127.0.0.1" {
		t.Errorf("on this host: %q %v", found, err)
	}
}

// TestDev: an agent to try things out needs nothing, and touches nothing that the files name.
func TestDev(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{{"-dev"}, {"-dev", "-ui"}, {"-dev", "-data-dir", "/var/consul", "-bootstrap-expect", "3"}} {
		r, err := Parse(args, options())
		if err != nil {
			t.Fatalf("%v: %v", args, err)
		}
		if a := r.Config.Consul; r.Config.DataDir != "/scratch/data" || r.Scratch != "/scratch" || !a.Server || !a.Bootstrap || a.Bind != "127.0.0.1" {
			t.Errorf("%v: %s %+v", args, r.Config.DataDir, a)
		}
	}
	if _, err := Parse([]string{"-dev", "-client", "0.0.0.0"}, options()); err == nil || !strings.Contains(err.Error(), "unencrypted traffic") {
		t.Errorf("for everybody: %v", err)
	}
}

// TestExamples: configurations like those of Consul's documentation start, those in plain text for other hosts only when somebody insists.
func TestExamples(t *testing.T) {
	t.Parallel()
	const tls = `ca_file = "/c/ca.pem" cert_file = "/c/s.pem" key_file = "/c/k.pem" verify_incoming = true verify_outgoing = true verify_server_hostname = true`
	for name, e := range map[string]struct {
		text  string
		clear bool
	}{
		"the first": {`datacenter = "east" data_dir = "/d" log_level = "INFO" node_name = "n" server = true
			watches = [{ type = "checks" handler = "/bin/true" }]
			telemetry { statsite_address = "127.0.0.1:2180" }`, true},
		"a server with a mesh": {`node_name = "s" server = true bootstrap = true ui_config { enabled = true } datacenter = "dc1" data_dir = "d" log_level = "INFO"
			addresses { http = "0.0.0.0" } connect { enabled = true }`, true},
		"an encrypted server": {`node_name = "s" server = true ui_config { enabled = true } data_dir = "d" addresses { http = "0.0.0.0" } retry_join = ["s2", "s3"]
			encrypt = "X4SYOinf2pTAcAHRhpj7dA==" ` + tls, true},
		"two interfaces": {`node_name = "s" server = true bootstrap = true ui_config { enabled = true } datacenter = "dc1" data_dir = "d" log_level = "INFO"
			addresses { http = "0.0.0.0" } connect { enabled = true }
			advertise_addr = "{{ GetInterfaceIP \"eth0\" }}" bind_addr = "{{ GetInterfaceIP \"eth1\" }}"`, true},
		"a client with a service": {`node_name = "c" server = false datacenter = "dc1" data_dir = "d" log_level = "INFO" retry_join = ["s"]
			service { id = "dns" name = "dns" tags = ["primary"] address = "localhost" port = 8600
			check { id = "dns" name = "DNS on port 8600" tcp = "localhost:8600" interval = "10s" timeout = "1s" } }`, true},
		"mutual TLS": {`datacenter = "east" data_dir = "/d" server = true encrypt = "X4SYOinf2pTAcAHRhpj7dA==" addresses = { https = "0.0.0.0" } ports { https = 8501 }
			tls { defaults { key_file = "/k" cert_file = "/c" ca_file = "/a" verify_incoming = true verify_outgoing = true verify_server_hostname = true } }`, false},
		"CORS":      {`data_dir = "/d" bind_addr = "127.0.0.1" http_config { response_headers { Access-Control-Allow-Origin = "*" } }`, false},
		"timeouts":  {`data_dir = "/d" bind_addr = "127.0.0.1" http_config { read_timeout = "60s" idle_timeout = "300s" }`, false},
		"telemetry": {`data_dir = "/d" bind_addr = "127.0.0.1" telemetry { prefix_filter = ["+consul.raft.apply", "-consul.http"] }`, false},
		"audit":     {`data_dir = "/d" bind_addr = "127.0.0.1" audit { enabled = true sink "My sink" { type = "file" rotate_bytes = 25165824 } }`, false},
	} {
		args := []string{"-hcl", e.text}
		if _, err := Parse(args, options()); (err != nil) != e.clear {
			t.Errorf("%s: %v", name, err)
		}
		if _, err := Parse(append(args, "-insecure-allow-plaintext"), options()); err != nil {
			t.Errorf("%s, insisted: %v", name, err)
		}
	}
}
