package etcdflags

import (
	"bytes"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
)

// logged is everything that an invocation would write to the log.
func (r *Result) logged(t *testing.T, err error) string {
	t.Helper()
	var b bytes.Buffer
	log := slog.New(slog.NewTextHandler(&b, nil))
	for _, m := range r.Messages {
		log.LogAttrs(t.Context(), m.Level, m.Text, m.Attrs...)
	}
	log.LogAttrs(t.Context(), slog.LevelInfo, "settings", r.Settings...)
	if err != nil {
		log.Error(err.Error())
	}
	return b.String()
}

// TestFlagsThatEtcdTakes: what etcd 3.7.5 starts with does not end the start here; what has no effect is said.
func TestFlagsThatEtcdTakes(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"--wal-dir=/x": "", "--wal-dir=": "", "--unsafe-no-fsync": "--unsafe-no-fsync has no effect", "--unsafe-no-fsync=false": "",
		"--metrics=full": "using basic", "--bcrypt-cost=3": "using 10", "--max-txn-ops=0": "using 128", "--auth-token=simple,x=y": "takes no options",
		"--log-outputs=systemd/journal": "treated as stderr", "--compaction-batch-limit=-1": "", "--auto-compaction-retention=": "",
		"--client-cert-auth": "", "--cert-file=/x": "ignoring", "--peer-client-cert-auth": "ignoring", "--client-crl-file=/x": "ignoring",
		"--v2-deprecation=gone,write-only": "deprecated", "--log-level=WARN": "",
		"--force --name=a": "--force has no effect",
		"--listen-client-urls=http://127.0.0.1:1, --advertise-client-urls=http://u:hush@127.0.0.1:1?x=y": "",
	} {
		r, err := (&call{args: strings.Fields(args)}).parse()
		if err != nil || !r.says(want) {
			t.Errorf("%s: %v, no message %q", args, err, want)
			continue
		}
		if log := r.logged(t, err); want == "" && strings.Contains(log, "has no effect") || strings.Contains(log, "hush") {
			t.Errorf("%s: %s", args, log)
		}
	}
	r := mustParse(t, "--force", "--name=a", "--listen-client-urls=http://127.0.0.1:1", "--advertise-client-urls=http://u:p@127.0.0.1:1?x=y")
	if r.Config.Name != "a" || r.Config.Advertise.Client.String() != "http://127.0.0.1:1" {
		t.Errorf("%s %s", r.Config.Name, r.Config.Advertise.Client)
	}
}

// TestVariablesOfOthers: variables of former releases and of other programs end nothing, and their values stay out of the log.
func TestVariablesOfOthers(t *testing.T) {
	t.Parallel()
	for _, env := range [][]string{
		{"ETCD_ENABLE_V2=true"}, {"ETCD_PROXY=hush"}, {"ETCD_DEBUG=true"}, {"ETCD_HOST=hush"}, {"ETCD_PEERS=http://hush:2379"}, {"ETCD_LOG_OUTPUT=hush"},
		{"ETCD_DISCOVERY=hush"}, {"ETCD_DISCOVERY_PROXY=hush"}, {"ETCD_ROOT_PASSWORD=hush"}, {"ETCD_VERSION=hush"},
		{"ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME=hush"}, {"ETCD_EXPERIMENTAL_ENABLE_LEASE_CHECKPOINT_PERSIST=true"}, {"ETCD_FORCE=true"},
	} {
		r, err := (&call{env: env}).parse()
		if err != nil {
			t.Errorf("%v: %v", env, err)
			continue
		}
		name, _, _ := strings.Cut(env[0], "=")
		if log := r.logged(t, err); strings.Contains(log, "hush") || !strings.Contains(log, name) && !strings.Contains(log, "--force") {
			t.Errorf("%v: %s", env, log)
		}
	}
	r, err := (&call{env: []string{"ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME=1h", "ETCD_CORRUPT_CHECK_TIME=2h"}}).parse()
	if err != nil || time.Duration(r.Config.Checks.CorruptCheckInterval) != 2*time.Hour {
		t.Errorf("an old name wins over the new one: %v %v", r.Config.Checks, err)
	}
}

// TestSecretsOfVariables: a value that belongs to a flag may still be a secret.
func TestSecretsOfVariables(t *testing.T) {
	t.Parallel()
	for _, c := range []*call{
		{env: []string{"ETCD_AUTH_TOKEN=hush"}}, {env: []string{"ETCD_DISCOVERY_TOKEN=hush"}}, {env: []string{"ETCD_SEAL_KEK=hush"}},
		{env: []string{"ETCD_DISCOVERY_ENDPOINTS=https://u:hush@a:1", "ETCD_DISCOVERY_TOKEN=x"}}, {env: []string{"ETCD_LISTEN_CLIENT_URLS=http://u:hush@a"}},
		{env: []string{"ETCD_INITIAL_CLUSTER=default=http://u:hush@localhost:2380"}},
		{args: []string{"--seal-kek", "hush", "--auth-token=hush", "--discovery-endpoints", "https://u:hush@a:1", "--discovery-token", "hush"}},
		{args: []string{"--config-file=x"}, file: "listen-client-urls: http://u:hush@a\n"},
		{args: []string{"--config-file=x"}, file: "my-password: hush\n"},
	} {
		r, err := c.parse()
		if log := r.logged(t, err); strings.Contains(log, "hush") {
			t.Errorf("%v %v %s: %s", c.env, c.args, c.file, log)
		}
	}
}

// TestDiscoveryURL: the flag, the variable and the key replace the default member list, and stay out of the log.
func TestDiscoveryURL(t *testing.T) {
	t.Parallel()
	const url, proxy = "https://discovery.example.com/hush", "user:hush@proxy.example.com:3128"
	for _, c := range []*call{
		{args: []string{"--discovery", url, "-discovery-proxy=" + proxy, "--discovery-fallback=exit"}},
		{env: []string{"ETCD_DISCOVERY=" + url, "ETCD_DISCOVERY_PROXY=" + proxy, "ETCD_DISCOVERY_FALLBACK=exit"}},
		{args: []string{"--config-file=x"}, file: "discovery: " + url + "\ndiscovery-proxy: " + proxy + "\ndiscovery-fallback: exit\ninitial-cluster:\n"},
	} {
		r, err := c.parse()
		if b := r.Config.Bootstrap; err != nil || b.Discovery.URL != url || b.Discovery.Proxy != proxy || !b.OnlyDiscoveryURL() {
			t.Errorf("%+v: got %+v, %v; want only the URL and the proxy", c, b, err)
		}
		if got, want := r.Config.Bootstrap.Discovery.URLFromFlag, slices.Contains(c.args, url); got != want {
			t.Errorf("%+v: URLFromFlag is %t, want %t", c, got, want)
		}
		if log := r.logged(t, err); strings.Contains(log, "hush") || strings.Contains(log, "no effect") {
			t.Errorf("%+v: the log has a secret or a warning: %s", c, log)
		}
	}
	for flag, want := range map[string]string{
		"--discovery-fallback=proxy": `v2 proxy is deprecated, and --discovery-fallback can't be configured as "proxy"; remove the setting`,
		"--discovery-proxy=p:1":      "no effect without --discovery",
	} {
		var stderr strings.Builder
		r, _ := Parse([]string{flag}, Options{Stderr: &stderr})
		if !strings.Contains(stderr.String(), want) && (r == nil || !r.says(want)) {
			t.Errorf("%s: no message contains %q", flag, want)
		}
	}
}

func TestDiscoverySettingsThatKeepTheMemberList(t *testing.T) {
	t.Parallel()
	const list = "default=http://localhost:2380"
	for _, c := range []*call{
		{args: []string{"--discovery=", "--discovery-proxy="}, env: []string{"ETCD_DISCOVERY=", "ETCD_DISCOVERY_PROXY="}},
		{args: []string{"--discovery=", "--discovery-proxy="}, env: []string{"ETCD_DISCOVERY=x", "ETCD_DISCOVERY_PROXY=x"}},
		{args: []string{"--initial-cluster=" + list}, env: []string{"ETCD_DISCOVERY=x"}},
	} {
		if r, err := c.parse(); err != nil || r.Config.Bootstrap.InitialCluster != list {
			t.Errorf("%+v: got %+v, %v; want the members %s", c, r.Config.Bootstrap, err, list)
		}
	}
	if _, err := (&call{args: []string{"--discovery=x"}, env: []string{"ETCD_DISCOVERY=y"}}).parse(); err == nil || !strings.Contains(err.Error(), "shadowed") {
		t.Errorf("two URLs: got %v, want a shadowed variable", err)
	}
}

// TestFilesThatEtcdTakes reads configuration files as people write them, with what etcd 3.7.5 makes of them.
func TestFilesThatEtcdTakes(t *testing.T) {
	t.Parallel()
	named := func(c *config.Config) bool { return c.Name == "n1" }
	for file, test := range map[string]struct {
		holds func(c *config.Config) bool
		says  string
	}{
		"name: n1\nnonsense: 1":                                 {named, `unknown key "nonsense"`},
		"name: n1\nclient-transport-security: {x: 1}":           {named, `unknown key "client-transport-security.x"`},
		"name: n1\npeer_transport_security: {x: 1}":             {named, `did you mean "peer-transport-security"?`},
		"name: n0\nname: n1":                                    {named, "given twice"},
		`name: "n1"#comment`:                                    {named, ""},
		"Name: n1":                                              {named, ""},
		"name: n1\nversion: true\nconfig-file: x":               {named, `unknown key "version"`},
		"name: n1\n---\nname: n2":                               {named, "only the first YAML document"},
		"x: &x {name: n0, snapshot-count: 7}\n<<: *x\nname: n1": {func(c *config.Config) bool { return named(c) && c.Raft.SnapshotCount == 7 }, ""},
		"a: &a {name: n1}\nb: &b {name: n2, snapshot-count: 7}\n<<: [*a, *b]": {func(c *config.Config) bool { return named(c) && c.Raft.SnapshotCount == 7 }, ""},
		"t: &t {trusted-ca-file: ca}\nclient-transport-security: {<<: *t, cert-file: c, key-file: k}": {func(c *config.Config) bool {
			return c.TLS.Client.TrustedCAFile == "ca" && c.TLS.Client.CertFile == "c"
		}, ""},
		"strict-reconfig-check: no":                                {func(c *config.Config) bool { return !c.Raft.StrictReconfig }, ""},
		"enable-pprof: On":                                         {func(c *config.Config) bool { return c.Web.Pprof }, ""},
		"quota-backend-bytes: 8e9":                                 {func(c *config.Config) bool { return c.Limits.QuotaBytes == 8_000_000_000 }, ""},
		"experimental-corrupt-check-time: often":                   {func(*config.Config) bool { return true }, "its value is invalid"},
		"wal-dir: /x\nunsafe-no-fsync: true":                       {func(*config.Config) bool { return true }, "--unsafe-no-fsync has no effect"},
		"discovery-config: {client: {endpoints: [a:1]}, token: t}": {func(c *config.Config) bool { return len(c.Bootstrap.Discovery.Endpoints) == 1 }, ""},
	} {
		r, err := (&call{args: []string{"--config-file=x"}, file: file}).parse()
		if err != nil || !test.holds(r.Config) || !r.says(test.says) {
			t.Errorf("%q: %v; says %q: %t", file, err, test.says, r.says(test.says))
		}
		if test.says == "" && (r.says("unknown key") || r.says("twice")) {
			t.Errorf("%q: a warning about nothing", file)
		}
	}
}
