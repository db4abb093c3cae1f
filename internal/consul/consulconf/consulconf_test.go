package consulconf

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

var rewrite = flag.Bool("rewrite", false, "write docs/compat/consul-config.md from the tables instead of comparing it with them")

// parse reads files with the given contents, in order, below the given flags.
func parse(t *testing.T, args []string, files ...string) (*Result, error) {
	t.Helper()
	dir := t.TempDir()
	for i, content := range files {
		name := filepath.Join(dir, fmt.Sprintf("%d.json", i))
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		args = append([]string{"-config-file", name}, args...)
	}
	return Parse(args, options())
}

func options() Options {
	return Options{Stderr: io.Discard, ReadFile: os.ReadFile, ReadDir: os.ReadDir, DefaultHost: func() (string, bool) { return "192.0.2.7", true },
		Template: hostTemplate, Scratch: "/scratch"}
}

// hostTemplate answers as a host does with the addresses 127.0.0.1, 10.1.2.3 (eth0) and 192.168.7.8 (eth1).
func hostTemplate(text string) (string, error) {
	if strings.Contains(text, "Broken") {
		return "", errors.New("unable to parse the template")
	}
	return strings.NewReplacer(
		`{{ GetInterfaceIP "eth0" }}`, "10.1.2.3", `{{ GetInterfaceIP "eth1" }}`, "192.168.7.8", `{{ GetInterfaceIP "eth7" }}`, "",
		`{{ GetPrivateInterfaces | join "address" " " }}`, "10.1.2.3 192.168.7.8",
	).Replace(text), nil
}

const minimal = `{"data_dir": "/d", "bind_addr": "127.0.0.1"}`

// the keys that the guide writes on its first server.
const guide = `{"bootstrap": true, "server": true, "datacenter": "nyc2", "data_dir": "/var/consul", "encrypt": "X4SYOinf2pTAcAHRhpj7dA==",
 "ca_file": "/etc/consul.d/ssl/ca.cert", "cert_file": "/etc/consul.d/ssl/consul.cert", "key_file": "/etc/consul.d/ssl/consul.key",
 "verify_incoming": true, "verify_outgoing": true, "log_level": "INFO", "enable_syslog": true}`

func TestGuide(t *testing.T) {
	t.Parallel()
	r, err := parse(t, nil, guide)
	if err != nil {
		t.Fatal(err)
	}
	c, a := r.Config, r.Config.Consul
	if !a.Server || !a.Bootstrap || a.Datacenter != "nyc2" || c.DataDir != "/var/consul" || a.GossipKey == "" || c.Log.Syslog != "LOCAL0" || c.Log.Level != "info" {
		t.Errorf("%+v", a)
	}
	if a.Host != "192.0.2.7" || c.Listen.Peer.String() != "https://0.0.0.0:8300" || c.Advertise.Peer.String() != "https://192.0.2.7:8300" {
		t.Errorf("%s %s %s", a.Host, c.Listen.Peer, c.Advertise.Peer)
	}
	if f := a.RPCFiles; !f.VerifyIncoming || f.CAFile != "/etc/consul.d/ssl/ca.cert" || f.KeyFile != "/etc/consul.d/ssl/consul.key" || f.ServerName != "" || f.MinVersion != "TLS1.2" {
		t.Errorf("%+v", f)
	}
	if !slices.Equal(a.HTTP, []string{"http://127.0.0.1:8500"}) || !slices.Equal(a.DNS, []string{"127.0.0.1:8600"}) || len(a.HTTPS) != 0 {
		t.Errorf("%v %v %v", a.HTTP, a.DNS, a.HTTPS)
	}
	// One warning for each of the five old keys, and none for the others.
	if len(r.Warnings) != 5 {
		t.Errorf("%d warnings: %q", len(r.Warnings), r.Warnings)
	}
}

func TestRefusals(t *testing.T) {
	t.Parallel()
	with := func(more string) string { return strings.TrimSuffix(minimal, "}") + ", " + more + "}" }
	for content, want := range map[string]string{
		`{"bind_addr": "127.0.0.1"}`:                                           "data_dir cannot be empty",
		with(`"bootstrp": true`):                                               "invalid config key bootstrp",
		with(`"bind": "127.0.0.1"`):                                            "invalid config key bind: did you mean bind_addr?",
		with(`"dns_config": {"only-passing": true}`):                           "invalid config key dns_config.only-passing: did you mean dns_config.only_passing?",
		with(`"service": {"name": "a", "port": "http"}`):                       `service 1 ("a"): Port: wrong type: got string, expected a whole number`,
		with(`"ports": {"htttp": 1}`):                                          "invalid config key ports.htttp",
		with(`"tls": {"defaults": {"ca": "x"}}`):                               "invalid config key tls.defaults.ca",
		with(`"node_name": 3`):                                                 "node_name: wrong type",
		with(`"server": "true"`):                                               "server: wrong type",
		with(`"ports": 3`):                                                     "ports: expected an object",
		with(`"ports": {"http": 70000}`):                                       "is not a valid port",
		with(`"ports": {"http": 8301}`):                                        "two listeners use port 8301",
		with(`"ports": {"http": "none"}`):                                      "is not an integer",
		with(`"ports": {"http": 1.5}`):                                         "is not an integer",
		with(`"acl_default_policy": "deny"`):                                   "acl_default_policy is refused",
		with(`"partition": "x"`):                                               "partition is refused",
		with(`"encrypt": "short"`):                                             "16, 24 or 32 bytes",
		with(`"http_config": {"allow_write_http_from": ["10.0.0.1"]}`):         "expected a network",
		with(`"bootstrap": true`):                                              "bootstrap requires server mode",
		with(`"server": true, "bootstrap": true, "bootstrap_expect": 3`):       "cannot be used together",
		with(`"verify_incoming": true`):                                        "VerifyIncoming set but no CA",
		with(`"verify_outgoing": true`):                                        "VerifyOutgoing set",
		with(`"cert_file": "x"`):                                               "must be set together",
		with(`"tls_min_version": "ssl3"`):                                      "expected TLSv1_2",
		with(`"server": true, "retry_join_wan": ["192.0.2.9"]`):                "WAN federation is not supported",
		with(`"retry_join": ["provider=aws tag_key=x"]`):                       "cloud auto-join",
		with(`"advertise_addr": "0.0.0.0"`):                                    "advertise_addr",
		with(`"performance": {"raft_multiplier": 11}`):                         "raft_multiplier",
		with(`"log_level": "loud"`):                                            "log_level",
		with(`"node_id": "1"`):                                                 "UUID",
		with(`"services": [{"name": "a", "prot": 1}]`):                         `unknown field "prot"`,
		with(`"check": {"name": "c", "interval": "soon"}`):                     `check 1 ("c"): `,
		with(`"node_meta": {"consul-x": "y"}`):                                 "node_meta",
		`[]`:                                                                   "expected one object",
		"{\n\"server\": true, // one\n}":                                       "line 2: ",
		`{} {}`:                                                                "unexpected data after the JSON value",
		with(`"node_name": "a`):                                                "line 1: the JSON is truncated",
		`{"data_dir": "/d"}`:                                                   "unencrypted traffic to other hosts",
		with(`"telemetri": {}`):                                                "invalid config key telemetri",
		with(`"connection": {}`):                                               "invalid config key connection",
		with(`"segments": [{"name": "a"}]`):                                    "segments is refused",
		with(`"Server": true, "server": true`):                                 "server is set twice: as Server and as server",
		with(`"service": {"name": "a", "check": {"interval": "1s"}}`):          "Interval requires one of",
		with(`"service": {"name": "a", "connect": {"sidecar_service": [{}]}}`): "service mesh",
		with(`"service": {"name": "a", "check": {"args": ["true"], "interval": "1s"}}`): "Scripts are disabled",
		with(`"check": {"name": "a", "ttl": "1s", "service_id": "b"}`):                  "does not exist",
		with(`"client_addr": "{{ GetInterfaceIP \"eth7\" }}"`):                          "matches no address",
		with(`"advertise_addr": "{{ GetPrivateInterfaces | join \"address\" \" \" }}"`): "expected one address, found 2",
		with(`"advertise_addr": "{{ Broken }}"`):                                        "advertise_addr: ",
		with(`"ui_config": true`):                                                       "ui_config: expected an object",
	} {
		_, err := parse(t, nil, content)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", content, err, want)
		}
	}
	if _, err := parse(t, []string{"-nope"}, minimal); err == nil {
		t.Error("an unknown flag is accepted")
	}
	if _, err := parse(t, []string{"extra"}, minimal); err == nil {
		t.Error("an argument is accepted")
	}
}

// TestPlaintext: other hosts are spoken to in the clear only when somebody insists.
func TestPlaintext(t *testing.T) {
	t.Parallel()
	key, tls := `"encrypt": "X4SYOinf2pTAcAHRhpj7dA=="`, `"ca_file": "c", "cert_file": "d", "key_file": "e"`
	for content, ok := range map[string]bool{
		`{"data_dir": "/d", "bind_addr": "127.0.0.2"}`:                                true,
		`{"data_dir": "/d", "bind_addr": "127.0.0.1", "advertise_addr": "192.0.2.1"}`: false,
		`{"data_dir": "/d"}`:                                                                                             false,
		`{"data_dir": "/d", ` + key + `}`:                                                                                false,
		`{"data_dir": "/d", ` + tls + `}`:                                                                                false,
		`{"data_dir": "/d", ` + key + `, ` + tls + `}`:                                                                   true,
		`{"data_dir": "/d", ` + key + `, "cert_file": "d", "key_file": "e"}`:                                             false,
		`{"data_dir": "/d", "server": true, ` + key + `, "cert_file": "d", "key_file": "e"}`:                             false,
		`{"data_dir": "/d", ` + key + `, "ca_file": "c"}`:                                                                true,
		`{"data_dir": "/d", "server": true, ` + key + `, "ca_file": "c"}`:                                                false,
		`{"data_dir": "/d", ` + key + `, ` + tls + `, "client_addr": "0.0.0.0"}`:                                         false,
		`{"data_dir": "/d", ` + key + `, ` + tls + `, "client_addr": "0.0.0.0", "ports": {"http": -1, "https": 8501}}`:   true,
		`{"data_dir": "/d", ` + key + `, ` + tls + `, "addresses": {"http": "unix:///s 127.0.0.1", "dns": "192.0.2.1"}}`: true,
		`{"data_dir": "/d", ` + key + `, ` + tls + `, "addresses": {"http": "192.0.2.1"}}`:                               false,
	} {
		if _, err := parse(t, nil, content); (err == nil) != ok {
			t.Errorf("%s: %v", content, err)
		}
		if _, err := parse(t, []string{"-insecure-allow-plaintext"}, content); err != nil {
			t.Errorf("%s, insisted: %v", content, err)
		}
	}
}

// TestGossipKeyGivenOnce: an agent that has run may have kept its key, and only it can tell; an empty directory has none.
func TestGossipKeyGivenOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	content := fmt.Sprintf(`{"data_dir": %q, "ca_file": "c"}`, dir)
	if _, err := parse(t, nil, content); !errors.Is(err, ErrPlaintext) {
		t.Errorf("an empty data directory: %v", err)
	}
	if err := os.WriteFile(filepath.Join(dir, "KEYRING"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	r, err := parse(t, nil, content)
	if err != nil || !r.Config.Consul.GossipSealed {
		t.Errorf("a data directory with a keyring: %v", err)
	}
	if r, err := parse(t, []string{"-insecure-allow-plaintext"}, content); err != nil || r.Config.Consul.GossipSealed {
		t.Errorf("insisted: %v", err)
	}
}

// TestIdleAlone: a key that needs another one says so when that is missing, and only then.
func TestIdleAlone(t *testing.T) {
	t.Parallel()
	const tls = `"tls": {"https": {"ca_file": "c"%s}}`
	for content, missing := range map[string]string{
		`"log_rotate_bytes": 9`:                                                      "log_rotate_bytes has no effect without log_file",
		`"log_rotate_bytes": 9, "log_file": "f"`:                                     "",
		`"log_rotate_max_files": 9, "log_file": "f"`:                                 "log_rotate_max_files has no effect without",
		`"log_rotate_max_files": 9, "log_rotate_bytes": 9, "log_file": "f"`:          "",
		`"syslog_facility": "LOCAL1"`:                                                "syslog_facility has no effect without enable_syslog",
		`"syslog_facility": "LOCAL1", "enable_syslog": true`:                         "",
		`"enable_agent_tls_for_checks": true`:                                        "enable_agent_tls_for_checks has no effect without",
		`"enable_agent_tls_for_checks": false`:                                       "",
		`"enable_agent_tls_for_checks": true, ` + fmt.Sprintf(tls, ""):               "",
		fmt.Sprintf(tls, `, "tls_cipher_suites": "x", "tls_min_version": "TLSv1_3"`): "tls_cipher_suites has no effect",
		fmt.Sprintf(tls, `, "tls_cipher_suites": "x"`):                               "",
	} {
		r, err := parse(t, nil, `{"data_dir": "/d", "bind_addr": "127.0.0.1", `+content+`}`)
		if err != nil {
			t.Fatal(err)
		}
		said := strings.Join(r.Warnings, "\n")
		if missing == "" && strings.Contains(said, "no effect") || !strings.Contains(said, missing) {
			t.Errorf("%s: %q, want %q", content, said, missing)
		}
	}
}

func TestMerging(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, content := range map[string]string{
		"a.json": `{"node_name": "a", "retry_join": ["1.1.1.1"], "node_meta": {"x": "1", "y": "1"}, "service": {"name": "one"}}`,
		"b.json": `{"node_name": "b", "retry_join": "2.2.2.2", "node_meta": {"y": "2"}, "services": [{"name": "two", "checks": [{"ttl": "3s"}], "tagged_addresses": {"lan": {"address": "q", "port": 1}}}]}`,
		"note":   `this is not read`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	r, err := Parse([]string{"-node-meta", "z:3", "-config-dir", dir, "-data-dir=/d", "-bind", "127.0.0.1", "-retry-join", "3.3.3.3", "-http-port", "1", "-join", "4.4.4.4", "-server", "-bootstrap"}, options())
	if err != nil {
		t.Fatal(err)
	}
	a := r.Config.Consul
	if r.Config.Name != "b" || !slices.Equal(a.Retry, []string{"1.1.1.1", "2.2.2.2", "3.3.3.3", "4.4.4.4"}) || !a.Bootstrap ||
		!reflect.DeepEqual(a.NodeMeta, map[string]string{"x": "1", "y": "2", "z": "3"}) || a.HTTP[0] != "http://127.0.0.1:1" {
		t.Errorf("%s %+v", r.Config.Name, a)
	}
	if len(a.Services) != 2 || string(a.Services[1]) != `{"Name":"two","TaggedAddresses":{"lan":{"Address":"q","Port":1}},"Checks":[{"TTL":"3s"}]}` {
		t.Errorf("%s", a.Services)
	}
}

// TestTLSBlocks: a value in a block wins over defaults, which win over the old flat keys.
func TestTLSBlocks(t *testing.T) {
	t.Parallel()
	r, err := parse(t, nil, `{"data_dir": "/d", "bind_addr": "127.0.0.1", "server": true, "ports": {"https": 1}, "ca_file": "flat", "cert_file": "c", "key_file": "k", "verify_incoming": true,
		"tls": {"defaults": {"ca_file": "default", "tls_min_version": "TLSv1_3"}, "internal_rpc": {"verify_server_hostname": true}, "https": {"ca_file": "own", "verify_incoming": false}}}`)
	if err != nil {
		t.Fatal(err)
	}
	rpc, https := r.Config.Consul.RPCFiles, r.Config.Consul.HTTPSFiles
	if rpc.CAFile != "default" || !rpc.VerifyIncoming || rpc.ServerName != "server.dc1.consul" || rpc.MinVersion != "TLS1.3" || rpc.CertFile != "c" {
		t.Errorf("%+v", rpc)
	}
	if https.CAFile != "own" || https.VerifyIncoming || https.ServerName != "" {
		t.Errorf("%+v", https)
	}
}

// TestTable: every row can be taken, and does what its class says.
func TestTable(t *testing.T) {
	t.Parallel()
	seen, pointers := map[string]bool{}, map[any]string{}
	shared := map[string]bool{"services": true, "checks": true, "recursor": true, "recursors": true, "start_join": true, "retry_join": true, "http_config.response_headers": true, "http_api_response_headers": true}
	s := defaults()
	for _, k := range table() {
		if seen[k.name] {
			t.Errorf("%s stands twice in the table", k.name)
		}
		seen[k.name] = true
		if k.what == "" || k.class == 0 || (k.bind != nil) != (k.class == supported || k.class == renamed || k.class == conditional) || len(k.only) > 0 && k.class != refused && k.class != ignored {
			t.Errorf("%s: %+v", k.name, k)
		}
		if k.bind == nil {
			continue
		}
		p := k.bind(s)
		if other := pointers[p]; other != "" && !shared[k.name] {
			t.Errorf("%s and %s write the same place", k.name, other)
		}
		pointers[p] = k.name
		if err := assign(p, sample(p)); err != nil {
			t.Errorf("%s takes no value: %v", k.name, err)
		}
	}
	for _, f := range flags() {
		if f.key == "" {
			continue
		}
		if !seen[f.key] && !seen[strings.Split(f.key, ".")[0]+".*"] {
			t.Errorf("-%s writes %s, which is no key", f.name, f.key)
			continue
		}
		texts := []string{"1", "1s", "a:b"}
		if !slices.ContainsFunc(texts, func(text string) bool {
			err := f.set(newReader(), text)
			return err == nil || strings.Contains(err.Error(), "is refused")
		}) {
			t.Errorf("-%s takes none of %q", f.name, texts)
		}
	}
}

func sample(to any) any {
	switch to.(type) {
	case *bool, **bool:
		return true
	case *int:
		return json.Number("7")
	case *map[string]string:
		return map[string]any{"a": "b"}
	case *[]map[string]any:
		return map[string]any{"name": "x"}
	}
	if reflect.TypeOf(to).Elem().Kind() == reflect.Int64 {
		return "7s"
	}
	if reflect.TypeOf(to).Elem().Kind() == reflect.Map {
		return map[string]any{"a": "7s"}
	}
	return "x"
}

// TestSuite: what HashiCorp's own test server writes is accepted.
func TestSuite(t *testing.T) {
	t.Parallel()
	const conf = `{"node_name":"node-1","node_id":"11111111-2222-3333-4444-555555555555","node_meta":{"a":"b"},"performance":{"raft_multiplier":1},"bootstrap":true,"server":true,
	"data_dir":"/d","segments":null,"disable_update_check":true,"log_level":"debug","bind_addr":"127.0.0.1","addresses":{},"ports":{"dns":1,"http":2,"https":3,"serf_lan":4,"serf_wan":5,"server":6,"grpc":7,"grpc_tls":8},
	"acl":{"tokens":{}},"connect":{"ca_config":{"cluster_id":"11111111-2222-3333-4444-555555555555"},"enabled":true},"skip_leave_on_interrupt":true,"peering":{"enabled":true},"version":"1.22.0"}`
	r, err := parse(t, nil, conf)
	if err != nil {
		t.Fatal(err)
	}
	if r.Config.Consul.LeaveOnInt || r.Config.Consul.RPC != "127.0.0.1:6" {
		t.Errorf("%+v", r.Config.Consul)
	}
}

// writeKeys writes a line for all keys of which the same is said.
func writeKeys(b *strings.Builder, keys []key) {
	var texts []string
	names := map[string][]string{}
	for _, k := range keys {
		text := strings.ReplaceAll(k.what, " in this build", "")
		if len(k.only) > 0 {
			var vs []string
			for _, o := range k.only {
				v, _ := json.Marshal(o)
				vs = append(vs, "`"+string(v)+"`")
			}
			word := "accepted"
			if k.class == ignored {
				word = "no warning for"
			}
			text += " (" + word + ": " + strings.Join(vs, ", ") + ")"
		}
		if names[text] == nil {
			texts = append(texts, text)
		}
		names[text] = append(names[text], "`"+k.name+"`")
	}
	for _, text := range texts {
		fmt.Fprintf(b, "| %s | %s |\n", strings.Join(names[text], ", "), text)
	}
}

// TestPage keeps docs/compat/consul-config.md equal to the tables.
func TestPage(t *testing.T) {
	t.Parallel()
	page := filepath.Join("..", "..", "..", "docs", "compat", "consul-config.md")
	want := keysPage()
	if *rewrite {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, []byte(want)) {
		t.Error("docs/compat/consul-config.md does not say what the tables say; run: go test ./internal/consul/consulconf -run TestPage -rewrite")
	}
}

// sharedNotes removes the endings that several descriptions share, and returns a sentence for each
// ending that names its keys.
func sharedNotes(keys []key) (notes string) {
	for _, n := range []struct{ ending, note string }{
		{`[;.] [cC]an be changed by a reload$`, "The keys that a reload can change include %s."},
		{`\. This key sets only the initial value; use .consul operator autopilot set-config. to change the value later$`,
			"The keys %s set only the initial values. Use `consul operator autopilot set-config` to change them later."},
	} {
		ending := regexp.MustCompile(n.ending)
		var names []string
		for i, k := range keys {
			if ending.MatchString(k.what) {
				keys[i].what, names = ending.ReplaceAllString(k.what, ""), append(names, "`"+k.name+"`")
			}
		}
		if names != nil {
			notes += "\n" + fmt.Sprintf(n.note, strings.Join(names, ", ")) + "\n"
		}
	}
	return notes
}

// asInConsul lists the keys whose description adds nothing to Consul's, so that the page only names
// them with their defaults.
const asInConsul = `acl.tokens.config_file_service_registration acl.tokens.default acl.tokens.dns
	addresses.dns addresses.https advertise_addr_ipv4 advertise_addr_ipv6
	advertise_addr_wan advertise_addr_wan_ipv4 advertise_addr_wan_ipv6 alt_domain
	auto_encrypt.ip_san autopilot.last_contact_threshold autopilot.max_trailing_logs
	autopilot.min_quorum autopilot.server_stabilization_time bind_addr bootstrap check checks
	client_addr datacenter dns_config.enable_additional_node_meta_txt dns_config.node_ttl
	dns_config.only_passing dns_config.recursor_timeout
	dns_config.soa.expire dns_config.soa.min_ttl dns_config.soa.refresh dns_config.soa.retry
	dns_config.udp_answer_limit domain enable_agent_tls_for_checks enable_local_script_checks
	enable_syslog http_config.allow_write_http_from http_config.block_endpoints
	http_config.response_headers leave_on_terminate log_json node_meta node_name pid_file
	ports.serf_lan ports.server recursors retry_interval serf_lan server
	service services skip_leave_on_interrupt tagged_addresses telemetry.disable_hostname
	telemetry.filter_default telemetry.metrics_prefix
	tls.defaults.ca_file tls.https.ca_file tls.internal_rpc.ca_file tls.defaults.cert_file
	tls.https.cert_file tls.internal_rpc.cert_file tls.defaults.key_file tls.https.key_file
	tls.internal_rpc.key_file ui_config.content_path unix_sockets.group unix_sockets.mode
	unix_sockets.user`

// inSentences removes the keys that need no row, and returns the sentences that name them.
func inSentences(keys []key) (rest []key, text string) {
	defaults := regexp.MustCompile(`; default:? (.+)$`)
	previous := regexp.MustCompile(`^(?:a previous name of|use) ([\w.]+)$`)
	var same, old []string
	for _, k := range keys {
		name := "`" + k.name + "`"
		switch current := previous.FindStringSubmatch(k.what); {
		case current != nil:
			old = append(old, name+" (`"+current[1]+"`)")
		case slices.Contains(strings.Fields(asInConsul), k.name):
			if m := defaults.FindStringSubmatch(k.what); m != nil {
				name += " (" + m[1] + ")"
			}
			same = append(same, name)
		default:
			rest = append(rest, k)
		}
	}
	if same != nil {
		text += "\nThese keys have Consul's meaning, with the defaults in parentheses: " + strings.Join(same, ", ") + ".\n"
	}
	if old != nil {
		text += "\nThese keys are previous names of the keys in parentheses: " + strings.Join(old, ", ") + ".\n"
	}
	return rest, text
}

func keysPage() string {
	var b strings.Builder
	b.WriteString(`# Consul configuration keys

This page describes how ` + "`holdfast consul agent`" + ` handles each key and flag, and is generated from internal/consul/consulconf. An unknown key prevents startup.

- A file's extension, ` + "`.json` or `.hcl`" + `, determines its format. Files and directories are merged in command-line order. Later values override earlier values, lists are concatenated, and maps are merged. Flags override files.
- If a key occurs twice in one file, the agent uses the last value and logs a warning. The agent refuses to start if a JSON file contains a duplicate ACL setting, unless ` + "`acl.enabled` is `false` in the merged configuration" + `.
- Hidden files in a configuration directory are skipped with a warning. The agent refuses to start if an [ACL setting](../security/consul-acls.md) would be lost because it is only in a hidden file or in CONSUL_LOCAL_CONFIG, the environment variable used by Consul's container image.
- Keys are case-insensitive. A block may be written as a one-element list.
- An address may be given as a [go-sockaddr template](https://pkg.go.dev/github.com/hashicorp/go-sockaddr/template).
- ` + "`holdfast consul validate`" + ` rejects the same configurations as the agent.
`)
	keys := table()
	slices.SortStableFunc(keys, func(a, b key) int { return strings.Compare(a.name, b.name) })
	for _, s := range []struct {
		class         class
		title, column string
	}{
		{supported, "Supported keys", "Description"},
		{renamed, "Deprecated keys that work with a warning", "Replacement"},
		{silent, "Keys that are accepted without a warning", "Behavior in Holdfast"},
		{ignored, "Keys that are ignored with a warning", "Reason"},
		{conditional, "Keys that prevent startup if the configuration relies on them", "Condition"},
		{refused, "Keys that prevent startup", "Reason and accepted values"},
	} {
		own := slices.DeleteFunc(slices.Clone(keys), func(k key) bool { return k.class != s.class })
		notes := sharedNotes(own)
		own, sentences := inSentences(own)
		fmt.Fprintf(&b, "\n## %s\n%s", s.title, sentences)
		if own != nil {
			fmt.Fprintf(&b, "\n| Key | %s |\n|---|---|\n", s.column)
			writeKeys(&b, own)
		}
		b.WriteString(notes)
	}
	b.WriteString("\n## Service and check definitions\n\nThe values of `service`, `services`, `check` and `checks` use the same keys as registrations in the HTTP API. Both CamelCase and snake_case are accepted (`TaggedAddresses`, `tagged_addresses`).\n" +
		"The agent refuses to start if a definition contains an unknown key or uses an unsupported feature (service mesh, Docker checks).\n" +
		"As in Consul, the agent only warns if a service has the ID `consul` (the service is skipped), or two checks share an ID (the last definition is used).\n")
	b.WriteString("\n## Flags\n\n`holdfast consul agent -help` describes all flags. The following flags set a key with a different name:\n\n| Flag | Key |\n|---|---|\n")
	others := "\nThe following flags have no equivalent key:\n\n| Flag | Description |\n|---|---|\n"
	added := "\nOnly Holdfast has these flags, which have no key either:\n\n| Flag | Description |\n|---|---|\n"
	var same []string
	for _, f := range describedFlags() {
		if f.key == strings.ReplaceAll(f.name, "-", "_") {
			same = append(same, "`-"+f.name+"`")
			continue
		}
		if what, ok := strings.CutPrefix(f.what, "Holdfast only"); ok && f.key == "" {
			added += fmt.Sprintf("| `-%s` | %s |\n", f.name, strings.TrimLeft(what, ",: "))
			continue
		}
		if f.key == "" {
			others += fmt.Sprintf("| `-%s` | %s |\n", f.name, f.what)
			continue
		}
		fmt.Fprintf(&b, "| `-%s` | `%s` |\n", f.name, f.key)
	}
	fmt.Fprintf(&b, "\nThese flags set the key of the same name, with `_` for `-`: %s.\n", strings.Join(same, ", "))
	b.WriteString(others + added)
	return b.String()
}

func FuzzFile(f *testing.F) {
	f.Add([]byte(guide))
	f.Add([]byte(`{"ports":{"http":1},"a":[{"b":{"c":1}}]}`))
	f.Add([]byte("data_dir = \"/d\"\nports { http = 0x10 }\nservice \"a\" { check { ttl = \"1s\" } }\nnode_meta = { a = <<-E\n  x\n  E\n}"))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		o := options()
		o.ReadFile = func(string) ([]byte, error) { return data, nil }
		o.ReadDir = func(string) ([]fs.DirEntry, error) { return nil, fs.ErrNotExist }
		if r, err := ParseFiles([]string{"x"}, o); err == nil && r.Config.DataDir == "" {
			t.Error("a configuration without a data directory is accepted")
		}
	})
}
