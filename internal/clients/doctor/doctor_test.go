package doctor

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

var now = time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)

// hostOf returns an examination that sees only the files of disk.
func hostOf(system string, disk fstest.MapFS, files ...string) *audit {
	x := newAudit(system, Options{Files: files, Now: now})
	at := func(name string) string {
		if name = strings.TrimPrefix(name, "/"); name == "" {
			return "."
		}
		return name
	}
	x.read = func(name string) ([]byte, error) { return fs.ReadFile(disk, at(name)) }
	x.list = func(name string) ([]fs.DirEntry, error) { return fs.ReadDir(disk, at(name)) }
	x.stat = func(name string) (fs.FileInfo, error) { return fs.Stat(disk, at(name)) }
	return x
}

// found lists findings as NAME FILE:LINE, and doubts as "? FILE:LINE".
func found(t *testing.T, x *audit) []string {
	t.Helper()
	r, err := x.run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, f := range r.Findings {
		if !f.IsUnevaluated() {
			out = append(out, fmt.Sprintf("%s %s:%d", f.Name, f.File, f.Line))
		}
		if f.What == "" || f.Why == "" || f.Change == "" || f.Holdfast == "" || f.Severity == "" {
			t.Errorf("%s does not say everything: %+v", f.Name, f)
		}
	}
	for _, d := range r.Unreadable {
		out = append(out, fmt.Sprintf("? %s:%d", d.File, d.Line))
	}
	slices.Sort(out)
	return out
}

type sample struct {
	name   string
	system string
	files  map[string]string // the first by name is examined, unless it is in the directory near/
	want   []string
}

func (s sample) run(t *testing.T) {
	t.Parallel()
	disk, named := fstest.MapFS{}, []string{}
	for _, name := range sortedKeys(s.files) {
		disk[strings.TrimPrefix(name, "/")] = &fstest.MapFile{Data: []byte(s.files[name]), Mode: 0o644}
		if !strings.HasPrefix(name, "/") && !strings.Contains(name, ".d/") {
			named = append(named, name)
		}
	}
	x := hostOf(s.system, disk, named...)
	got := found(t, x)
	slices.Sort(s.want)
	if !slices.Equal(got, s.want) {
		t.Errorf("found\n  %s\nexpected\n  %s\n%v", strings.Join(got, "\n  "), strings.Join(s.want, "\n  "), x.report.Unreadable)
	}
}

func TestEtcd(t *testing.T) {
	t.Parallel()
	for _, s := range []sample{
		{"defaults", "etcd", map[string]string{"etcd.service": "[Service]\nExecStart=/usr/bin/etcd\n"}, nil},
		{"all open", "etcd", map[string]string{"etcd.service": "[Unit]\nDescription=x\n[Service]\nExecStart=/usr/bin/etcd --name a \\\n  # a comment\n  --listen-client-urls http://10.0.0.1:2379,http://127.0.0.1:2379 \\\n  --advertise-client-urls http://10.0.0.1:2379 \\\n  --listen-peer-urls http://10.0.0.1:2380\n"},
			[]string{"etcd-client-plaintext etcd.service:6", "etcd-peer-plaintext etcd.service:8"}},
		{"one of several is http", "etcd", map[string]string{"etcd.service": "[Service]\nExecStart=/usr/bin/etcd --client-cert-auth --trusted-ca-file ca --cert-file c --key-file k --listen-client-urls=https://10.0.0.1:2379,http://0.0.0.0:2378\n"},
			[]string{"etcd-client-plaintext etcd.service:2"}},
		{"certificate without client authentication", "etcd", map[string]string{"etcd.service": "[Service]\nExecStart=etcd --cert-file=c --key-file=k \\\n --listen-client-urls=https://0.0.0.0:2379 --listen-peer-urls=https://10.0.0.1:2380 --peer-cert-file=c --peer-key-file=k --peer-auto-tls=false\n"},
			[]string{"etcd-client-no-auth etcd.service:2", "etcd-peer-no-auth etcd.service:3"}},
		{"the last flag wins", "etcd", map[string]string{"etcd.service": "[Service]\nExecStart=etcd --listen-client-urls=http://0.0.0.0:1 --listen-client-urls=http://127.0.0.1:1\n"}, nil},
		{"client authentication turned off again", "etcd", map[string]string{"etcd.service": "[Service]\nExecStart=etcd --listen-client-urls=https://0.0.0.0:1 --cert-file=c --client-cert-auth --client-cert-auth=false\n"},
			[]string{"etcd-client-no-auth etcd.service:2"}},
		{"only a CA", "etcd", map[string]string{"etcd.service": "[Service]\nExecStart=etcd --listen-client-urls=https://0.0.0.0:1 --cert-file=c --trusted-ca-file=ca\n"}, []string{"etcd-auth-implied etcd.service:2"}},
		{"no CA", "etcd", map[string]string{"etcd.service": "[Service]\nExecStart=etcd --listen-client-urls=https://0.0.0.0:1 --cert-file=c --client-cert-auth\n"}, []string{"etcd-auth-public-cas etcd.service:2"}},
		{"auto TLS", "etcd", map[string]string{"etcd.service": "[Service]\nExecStart=etcd --auto-tls --peer-auto-tls \\\n --listen-client-urls=https://0.0.0.0:1 --listen-peer-urls=https://0.0.0.0:2\n"},
			[]string{"etcd-client-auto-tls etcd.service:2", "etcd-peer-auto-tls etcd.service:2"}},
		{"variables of the unit", "etcd", map[string]string{"etcd.service": "[Service]\nEnvironment=\"ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379\" ETCD_NAME=a\nExecStart=/usr/bin/etcd\n"}, []string{"etcd-client-plaintext etcd.service:2"}},
		{"a file of variables wins over Environment", "etcd", map[string]string{
			"etcd.service": "[Service]\nEnvironment=ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379\nEnvironmentFile=-/etc/default/etcd\nExecStart=/usr/bin/etcd\n",
			"default/etcd": "# mine\nETCD_LISTEN_CLIENT_URLS=\"http://localhost:2379\"\n"}, nil},
		{"a file of variables is judged with its unit", "etcd", map[string]string{
			"a.conf":       "ETCD_LISTEN_CLIENT_URLS=https://10.0.0.1:2379\nETCD_LISTEN_PEER_URLS=http://10.0.0.1:2380\n",
			"etcd.service": "[Service]\nEnvironmentFile=/etc/a.conf\nExecStart=/usr/bin/etcd --listen-client-urls=${ETCD_LISTEN_CLIENT_URLS} --cert-file=c --client-cert-auth --trusted-ca-file=ca\n"}, []string{"etcd-peer-plaintext a.conf:2"}},
		{"a file of variables that is not at hand", "etcd", map[string]string{"etcd.service": "[Service]\nEnvironmentFile=-/etc/etcd/etcd.conf\nExecStart=/usr/bin/etcd\n"}, []string{"? etcd.service:3"}},
		{"a shell between them", "etcd", map[string]string{"etcd.service": "[Service]\nEnvironment=IP=10.0.0.1\nExecStart=/bin/bash -c \"GOMAXPROCS=$(nproc) /usr/bin/etcd --name=\\\"${ETCD_NAME}\\\" --listen-client-urls=\\\"http://${IP}:2379\\\"\"\n"},
			[]string{"etcd-client-plaintext etcd.service:3"}},
		{"docker run", "etcd", map[string]string{"etcd.service": "[Service]\nExecStart=/usr/bin/docker run --name etcd -e ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380 quay.io/coreos/etcd:v3.5 /usr/local/bin/etcd --listen-client-urls http://0.0.0.0:2379\n"},
			[]string{"etcd-client-plaintext etcd.service:2", "etcd-peer-plaintext etcd.service:2"}},
		{"a drop-in", "etcd", map[string]string{
			"etcd.service":             "[Service]\nExecStart=/usr/bin/etcd --listen-client-urls http://0.0.0.0:2379\n",
			"etcd.service.d/20-x.conf": "[Service]\nExecStart=\nExecStart=/usr/bin/etcd\n"}, nil},
		{"variables alone", "etcd", map[string]string{"etcd.conf": "#[Member]\nETCD_LISTEN_CLIENT_URLS=\"https://10.0.0.1:2379\"\nETCD_LISTEN_PEER_URLS=\"http://10.0.0.1:2380\" # others\nETCD_CERT_FILE=/c\nETCD_KEY_FILE=/k\n"},
			[]string{"etcd-client-no-auth etcd.conf:4", "etcd-peer-plaintext etcd.conf:3"}},
		{"configuration file", "etcd", map[string]string{"etcd.yml": "name: a\nlisten-client-urls: 'https://0.0.0.0:2379'\nlisten-peer-urls: http://0.0.0.0:2380\nclient-transport-security:\n  cert-file: c\n  key-file: k\n  client-cert-auth: yes\n  trusted-ca-file: ca\n"},
			[]string{"etcd-peer-plaintext etcd.yml:3"}},
		{"the file replaces flags", "etcd", map[string]string{"etcd.service": "[Service]\nExecStart=etcd --config-file /etc/etcd/etcd.yml --listen-client-urls http://0.0.0.0:1\n", "etcd.yml": "listen-client-urls: http://127.0.0.1:1\n"}, nil},
		{"static pod", "etcd", map[string]string{"etcd.yaml": "apiVersion: v1\nkind: Pod\nspec:\n  containers:\n  - name: etcd\n    command:\n    - etcd\n    - --listen-client-urls=http://0.0.0.0:2379\n    - --listen-peer-urls=https://$(POD_IP):2380\n    - --peer-cert-file=/p\n    env:\n    - name: POD_IP\n      valueFrom: {fieldRef: {fieldPath: status.podIP}}\n"},
			[]string{"etcd-client-plaintext etcd.yaml:8", "etcd-peer-no-auth etcd.yaml:9"}},
		{"compose", "etcd", map[string]string{"docker-compose.yml": "services:\n  store:\n    image: quay.io/coreos/etcd:v3.5.0\n    environment:\n      - ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379\n  other:\n    image: nginx\n"}, []string{"etcd-client-plaintext docker-compose.yml:5"}},
		{"a template", "etcd", map[string]string{"etcd.yaml": "kind: Pod\nspec:\n  containers:\n  - command: [etcd, \"--listen-client-urls={{ .Values.url }}\"]\n"}, []string{"? etcd.yaml:4", "? etcd.yaml:4"}},
		{"nothing of etcd", "etcd", map[string]string{"nginx.service": "[Service]\nExecStart=/usr/sbin/nginx\n"}, []string{"? nginx.service:0"}},
		{"old flags", "etcd", map[string]string{"etcd.service": "[Service]\nExecStart=etcd2 --debug --enable-v2 --proxy off --logger=zap --unknown x --ca-file=ca --cert-file c --listen-client-urls=https://0.0.0.0:1 --listen-peer-urls http://0.0.0.0:2\n"}, []string{"etcd-peer-plaintext etcd.service:2"}},
	} {
		t.Run(s.name, s.run)
	}
}

func TestConsul(t *testing.T) {
	t.Parallel()
	const secure = `data_dir = "/opt/consul"
server = true
encrypt = "qDOPBEr+/oUVeOFQOnVypxwDaHzLrD+lvjo5vCEBbZ0="
acl { enabled = true default_policy = "deny" }
tls {
  defaults { ca_file = "ca" cert_file = "c" key_file = "k" verify_incoming = true verify_outgoing = true }
  internal_rpc { verify_server_hostname = true }
}
`
	for _, s := range []sample{
		{"secure", "consul", map[string]string{"consul.hcl": secure}, nil},
		{"API for all", "consul", map[string]string{"consul.hcl": secure + "client_addr = \"0.0.0.0\"\n"}, []string{"consul-api-plaintext consul.hcl:9"}},
		{"HTTPS only", "consul", map[string]string{"consul.hcl": secure + "client_addr = \"0.0.0.0\"\nports { http = -1 https = 8501 }\n"}, nil},
		{"nothing set", "consul", map[string]string{"config.json": "{\n \"data_dir\": \"/var/consul\",\n \"server\": true\n}"},
			[]string{"consul-acl-off config.json:1", "consul-gossip-plaintext config.json:1", "consul-rpc-plaintext config.json:1"}},
		{"a client on loopback", "consul", map[string]string{"config.json": `{"data_dir": "/var/consul", "bind_addr": "127.0.0.1"}`}, nil},
		{"verify flags off", "consul", map[string]string{"config.json": "{\n\"data_dir\": \"/d\", \"server\": true,\n\"encrypt\": \"X4SYOinf2pTAcAHRhpj7dA==\",\n\"ca_file\": \"ca\", \"cert_file\": \"c\", \"key_file\": \"k\",\n\"verify_incoming\": false,\n\"verify_outgoing\": false,\n\"acl\": {\"enabled\": true, \"default_policy\": \"deny\"}}"},
			[]string{"consul-verify-incoming-off config.json:5", "consul-verify-outgoing-off config.json:6", "known-key config.json:3"}},
		{"any agent can be a server", "consul", map[string]string{"config.json": "{\n\"data_dir\": \"/d\", \"retry_join\": [\"a\"],\n\"encrypt\": \"qDOPBEr+/oUVeOFQOnVypxwDaHzLrD+lvjo5vCEBbZ0=\",\n\"ca_file\": \"ca\",\n\"verify_outgoing\": true}"}, []string{"consul-verify-hostname-off config.json:5"}},
		{"auto_encrypt", "consul", map[string]string{"c.hcl": "data_dir = \"/d\"\nencrypt = \"qDOPBEr+/oUVeOFQOnVypxwDaHzLrD+lvjo5vCEBbZ0=\"\nca_file = \"ca\"\nverify_server_hostname = true\nauto_encrypt { tls = true }\n"}, nil},
		{"scripts", "consul", map[string]string{"c.hcl": "data_dir = \"/d\"\nbind_addr = \"127.0.0.1\"\nenable_script_checks = true\n"}, []string{"consul-script-checks c.hcl:3"}},
		{"several files of one agent", "consul", map[string]string{"a.hcl": secure, "b.json": "{\n \"client_addr\": \"{{ GetPrivateIP }}\"}"}, []string{"consul-api-plaintext b.json:2"}},
		{"two agents", "consul", map[string]string{"a.hcl": "data_dir = \"/a\"\nbind_addr = \"127.0.0.1\"\nclient_addr = \"0.0.0.0\"", "b.hcl": "data_dir = \"/b\"\nbind_addr = \"127.0.0.1\"\n"}, []string{"consul-api-plaintext a.hcl:3"}},
		{"a service", "consul", map[string]string{"web.json": `{"service": {"name": "web", "port": 80}}`}, []string{"? web.json:0"}},
		{"a unit", "consul", map[string]string{"consul.service": "[Service]\nExecStart=/usr/bin/consul agent -dev -client=0.0.0.0\n"}, []string{"consul-api-plaintext consul.service:2"}},
		{"a unit and its directory", "consul", map[string]string{"consul.service": "[Service]\nExecStart=/usr/bin/consul agent -config-dir=/etc/consul.d/ -encrypt=qDOPBEr+/oUVeOFQOnVypxwDaHzLrD+lvjo5vCEBbZ0=\n"}, []string{"? consul.service:2", "secret-in-arguments consul.service:2"}},
		{"not HCL", "consul", map[string]string{"c.hcl": "data_dir = {{ dir }}\n"}, []string{"? c.hcl:1"}},
	} {
		t.Run(s.name, s.run)
	}
}

func TestDocker(t *testing.T) {
	t.Parallel()
	for _, s := range []sample{
		{"the usual unit", "docker", map[string]string{"docker.service": "[Service]\nExecStart=/usr/bin/dockerd -H fd:// --containerd=/run/containerd/containerd.sock\n"}, nil},
		{"open", "docker", map[string]string{"docker.service": "[Service]\nExecStart=/usr/bin/dockerd -H tcp://0.0.0.0:2375 -H unix:///var/run/docker.sock\n"}, []string{"docker-open docker.service:2"}},
		{"without a scheme", "docker", map[string]string{"docker.service": "[Service]\nExecStart=/usr/bin/dockerd -H=0.0.0.0:2375\n"}, []string{"docker-open docker.service:2"}},
		{"verified", "docker", map[string]string{"docker.service": "[Service]\nExecStart=/usr/bin/dockerd --tlsverify --tlscacert=ca --tlscert=c --tlskey=k -H tcp://0.0.0.0:2376\n"}, nil},
		{"TLS in the other file", "docker", map[string]string{"docker.service": "[Service]\nExecStart=/usr/bin/dockerd -H tcp://0.0.0.0:2376\n", "daemon.json": `{"tlsverify": true, "tlscacert": "a", "tlscert": "b", "tlskey": "c"}`}, nil},
		{"TLS in a file that is not at hand", "docker", map[string]string{"docker.service": "[Service]\nExecStart=/usr/bin/dockerd -H tcp://0.0.0.0:2376\n"}, []string{"? docker.service:2"}},
		{"daemon.json", "docker", map[string]string{"daemon.json": "{\n  \"hosts\": [\n    \"fd://\",\n    \"tcp://0.0.0.0:2375\"],\n  \"insecure-registries\": [\"registry:5000\", \"127.0.0.1:5000\"]\n}"}, []string{"docker-insecure-registry daemon.json:5", "docker-open daemon.json:4"}},
		{"a plugin on a TLS port", "docker", map[string]string{"daemon.json": `{"hosts": ["tcp://0.0.0.0:2376"], "tlsverify": true, "authorization-plugins": ["holdfast"]}`}, []string{"docker-plugin-bypass daemon.json:1"}},
		{"tls is set without tlsverify", "docker", map[string]string{"daemon.json": `{"hosts": ["tcp://0.0.0.0:2376"], "tls": true, "tlscert": "c", "tlskey": "k"}`}, []string{"docker-tls-implied daemon.json:1"}},
		{"tlsverify off", "docker", map[string]string{"daemon.json": `{"hosts": ["tcp://0.0.0.0:2376"], "tlsverify": false}`}, []string{"docker-no-auth daemon.json:1"}},
		{"loopback", "docker", map[string]string{"daemon.json": `{"hosts": ["tcp://127.0.0.1:2375"]}`}, []string{"docker-local-port daemon.json:1"}},
		{"no JSON", "docker", map[string]string{"daemon.json": "{\n  \"a\": 1,\n}"}, []string{"? daemon.json:0"}},
		{"options in a variable", "docker", map[string]string{"docker": "# Debian\nDOCKER_OPTS=\"--dns 8.8.8.8 -H tcp://0.0.0.0:2375\"\n"}, []string{"docker-open docker:2"}},
		{"a port of systemd", "docker", map[string]string{"docker.socket": "[Socket]\nListenStream=/run/docker.sock\nListenStream=2375\n"}, []string{"docker-open docker.socket:3"}},
		{"in CI", "docker", map[string]string{"ci.yml": "services:\n  d:\n    image: docker:24-dind\n    environment:\n      DOCKER_TLS_CERTDIR: \"\"\n"}, []string{"docker-open ci.yml:5"}},
	} {
		t.Run(s.name, s.run)
	}
}

const apiServer = "apiVersion: v1\nkind: Pod\nspec:\n  containers:\n  - command:\n    - kube-apiserver\n    - --authorization-mode=Node,RBAC\n    - --etcd-servers=https://127.0.0.1:2379\n"

func TestKubernetes(t *testing.T) {
	t.Parallel()
	encryption := func(resources, providers string) string {
		return "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n- resources: [" + resources + "]\n  providers:\n" + providers
	}
	const gcm = "  - aesgcm:\n      keys:\n      - name: key1\n        secret: sdHYx0aqU9HYNs1oFuTgBw==\n"
	for _, s := range []sample{
		{"as kubeadm makes it", "kubernetes", map[string]string{"kube-apiserver.yaml": apiServer}, []string{"kube-secrets-plaintext kube-apiserver.yaml:5"}},
		{"with encryption", "kubernetes", map[string]string{"kube-apiserver.yaml": apiServer + "    - --encryption-provider-config=/etc/kubernetes/enc.yaml\n", "enc.yaml": encryption("secrets", gcm+"  - identity: {}\n")}, nil},
		{"identity first", "kubernetes", map[string]string{"enc.yaml": encryption("secrets", "  - identity: {}\n"+gcm)}, []string{"kube-identity-first enc.yaml:6"}},
		{"a word as the key", "kubernetes", map[string]string{"enc.yaml": encryption("secrets", "  - aescbc:\n      keys:\n      - name: a\n        secret: dGhpcyBpcyBhIHZlcnkgc2VjcmV0IGtleSAxMjM0NTY=\n")}, []string{"known-key enc.yaml:9", "kube-aescbc enc.yaml:6"}},
		{"no secrets", "kubernetes", map[string]string{"enc.yaml": encryption("configmaps", gcm)}, []string{"kube-secrets-not-covered enc.yaml:1"}},
		{"everything", "kubernetes", map[string]string{"enc.yaml": encryption("'*.*'", gcm)}, nil},
		{"KMS", "kubernetes", map[string]string{"enc.yaml": encryption("secrets", "  - kms: {apiVersion: v2, name: a, endpoint: 'unix:///a'}\n  - identity: {}\n")}, nil},
		{"a key to be filled in", "kubernetes", map[string]string{"enc.yaml": encryption("secrets", "  - secretbox:\n      keys:\n      - name: a\n        secret: ${KEY}\n")}, nil},
		{"a key of a wrong length", "kubernetes", map[string]string{"enc.yaml": encryption("secrets", "  - secretbox:\n      keys:\n      - name: a\n        secret: sdHYx0aqU9HYNs1oFuTgBw==\n")}, []string{"? enc.yaml:0"}},
		{"etcd in plain text", "kubernetes", map[string]string{"a.yaml": "kind: Pod\nspec:\n  containers:\n  - command: [kube-apiserver, '--etcd-servers=http://10.0.0.1:2379', --encryption-provider-config=x]\n"}, []string{"? a.yaml:4", "kube-always-allow a.yaml:4", "kube-etcd-plaintext a.yaml:4"}},
		{"several documents, etcd among them", "kubernetes", map[string]string{"a.yaml": apiServer + "    - --encryption-provider-config=x\n---\nkind: Pod\nspec:\n  containers:\n  - command:\n    - etcd\n    - --listen-client-urls=http://0.0.0.0:2379\n"}, []string{"? a.yaml:5", "etcd-client-plaintext a.yaml:16"}},
		{"kubeadm's configuration", "kubernetes", map[string]string{"kubeadm.yaml": "kind: ClusterConfiguration\napiServer:\n  extraArgs:\n    audit-log-path: /x\netcd:\n  local:\n    extraArgs:\n    - name: listen-client-urls\n      value: https://0.0.0.0:2379\n"}, []string{"kube-secrets-plaintext kubeadm.yaml:4"}},
		{"a unit", "kubernetes", map[string]string{"kube-apiserver.service": "[Service]\nExecStart=/usr/local/bin/kube-apiserver \\\n  --authorization-mode=RBAC \\\n  --insecure-bind-address=0.0.0.0 \\\n  --encryption-provider-config=/x\n"}, []string{"? kube-apiserver.service:2", "kube-insecure-port kube-apiserver.service:4"}},
		{"kubelet", "kubernetes", map[string]string{"config.yaml": "kind: KubeletConfiguration\nauthentication:\n  anonymous:\n    enabled: true\nauthorization:\n  mode: AlwaysAllow\nreadOnlyPort: 10255\n"}, []string{"kubelet-open config.yaml:6", "kubelet-read-only-port config.yaml:7"}},
		{"another part", "kubernetes", map[string]string{"kube-scheduler.yaml": "kind: Pod\nspec:\n  containers:\n  - command: [kube-scheduler]\n"}, []string{"? kube-scheduler.yaml:0"}},
	} {
		t.Run(s.name, s.run)
	}
}

func TestHoldfast(t *testing.T) {
	t.Parallel()
	for _, s := range []sample{
		{"the usual unit", "holdfast", map[string]string{"holdfast.service": "[Service]\nExecStart=/usr/local/bin/holdfast server --data-dir /var/lib/holdfast/data\n"}, nil},
		{"a token in the arguments", "holdfast", map[string]string{"holdfast.service": "[Service]\nExecStart=/usr/local/bin/holdfast server --join hf1.abc\n"}, []string{"secret-in-arguments holdfast.service:2"}},
		{"a key in the environment", "holdfast", map[string]string{"holdfast.service": "[Service]\nEnvironment=K=abc\nExecStart=holdfast server --seal-kek env:K\n"}, []string{"secret-in-arguments holdfast.service:2"}},
		{"a key location in the environment", "holdfast", map[string]string{"holdfast.service": "[Service]\nEnvironment=K=kms:/run/kms.sock\nExecStart=holdfast server --seal-kek env:K\n"}, nil},
		{"a provider's token in the environment", "holdfast", map[string]string{"holdfast.service": "[Service]\nEnvironment=VAULT_TOKEN=abc\nExecStart=holdfast server --seal-kek transit:https://v.example/transit/k\n"}, []string{"secret-in-arguments holdfast.service:2"}},
		{"in etcd's place", "holdfast", map[string]string{"holdfast.service": "[Service]\nExecStart=/usr/local/bin/holdfast etcd --listen-peer-urls http://10.0.0.1:2380\n"}, []string{"etcd-peer-plaintext holdfast.service:2"}},
		{"in Consul's place", "holdfast", map[string]string{"holdfast.service": "[Service]\nExecStart=/usr/local/bin/holdfast consul agent -data-dir /d -bind 127.0.0.1 -insecure-allow-plaintext\n"}, []string{"holdfast-plaintext-allowed holdfast.service:2"}},
		{"settings that Holdfast makes up for", "holdfast", map[string]string{"a.service": "[Service]\nExecStart=holdfast etcd --trusted-ca-file=ca --cert-file=c --listen-client-urls=https://0.0.0.0:1\n"}, nil},
		{"configuration", "holdfast", map[string]string{"holdfast.yaml": "name: a\n"}, nil},
		{"a wrong key", "holdfast", map[string]string{"holdfast.yaml": "nmae: a\n"}, []string{"? holdfast.yaml:0"}},
	} {
		t.Run(s.name, s.run)
	}
}

// TestAsSaved: files as editors and other systems save them.
func TestAsSaved(t *testing.T) {
	t.Parallel()
	const unit, hcl = "[Service]\nExecStart=/usr/bin/etcd \\\n  --listen-client-urls \"http://0.0.0.0:1\"\n", "data_dir = \"/d\"\nbind_addr = \"127.0.0.1\"\nclient_addr = \"0.0.0.0\"\n"
	for _, s := range []sample{
		{"byte-order mark", "etcd", map[string]string{"a.service": "\ufeff" + unit}, []string{"etcd-client-plaintext a.service:3"}},
		{"CRLF", "etcd", map[string]string{"a.service": strings.ReplaceAll(unit, "\n", "\r\n")}, []string{"etcd-client-plaintext a.service:3"}},
		{"CR", "etcd", map[string]string{"a.service": strings.ReplaceAll(unit, "\n", "\r")}, []string{"etcd-client-plaintext a.service:3"}},
		{"tabs", "etcd", map[string]string{"a.service": strings.ReplaceAll(unit, "  ", "\t")}, []string{"etcd-client-plaintext a.service:3"}},
		{"UTF-16", "etcd", map[string]string{"a.service": "\xff\xfe" + strings.Join(strings.Split(unit, ""), "\x00") + "\x00"}, []string{"etcd-client-plaintext a.service:3"}},
		{"UTF-16 that is cut short", "etcd", map[string]string{"a.service": "\xff\xfe["}, []string{"? a.service:0"}},
		{"empty", "etcd", map[string]string{"a.service": "\n"}, []string{"? a.service:0"}},
		{"capitals in the name", "consul", map[string]string{"A.HCL": hcl}, []string{"consul-api-plaintext A.HCL:3"}},
		{"CRLF in HCL", "consul", map[string]string{"a.hcl": "\ufeff" + strings.ReplaceAll(hcl, "\n", "\r\n")}, []string{"consul-api-plaintext a.hcl:3"}},
		{"a comment in JSON", "docker", map[string]string{"daemon.json": "// x\n{}"}, []string{"? daemon.json:0"}},
	} {
		t.Run(s.name, s.run)
	}
}

// TestGuides: the mistakes that well-known guides to these systems lead to.
func TestGuides(t *testing.T) {
	t.Parallel()
	for _, s := range []sample{
		{"etcd with a server certificate only", "etcd", map[string]string{"etcd.service": "[Service]\nExecStart=etcd --name infra0 --cert-file=/s.crt --key-file=/s.key --advertise-client-urls=https://0.0.0.0:2379 --listen-client-urls=https://0.0.0.0:2379\n"}, []string{"etcd-client-no-auth etcd.service:2"}},
		{"etcd with certificates that it makes itself", "etcd", map[string]string{"etcd.service": "[Service]\nExecStart=etcd --auto-tls --peer-auto-tls --listen-client-urls https://10.0.1.10:2379 --listen-peer-urls https://10.0.1.10:2380\n"}, []string{"etcd-client-auto-tls etcd.service:2", "etcd-peer-auto-tls etcd.service:2"}},
		{"Consul with a key from the page, and a certificate for all", "consul", map[string]string{"config.json": `{"bootstrap": false, "server": true, "datacenter": "nyc2", "data_dir": "/var/consul", "encrypt": "X4SYOinf2pTAcAHRhpj7dA==",
"ca_file": "/etc/consul.d/ssl/ca.cert", "cert_file": "/etc/consul.d/ssl/consul.cert", "key_file": "/etc/consul.d/ssl/consul.key", "verify_incoming": true, "verify_outgoing": true, "log_level": "INFO", "enable_syslog": true}`},
			[]string{"consul-acl-off config.json:1", "consul-verify-hostname-off config.json:2", "known-key config.json:1"}},
		{"an engine for others", "docker", map[string]string{"override.conf": "[Service]\nExecStart=\nExecStart=/usr/bin/dockerd -H fd:// -H tcp://0.0.0.0:2375\n"}, []string{"docker-open override.conf:3"}},
		{"encryption that does not encrypt", "kubernetes", map[string]string{"ec.yaml": "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n  - resources:\n    - secrets\n    providers:\n    - identity: {}\n    - aesgcm:\n        keys:\n        - name: key1\n          secret: dGhpcy1pcy12ZXJ5LXNlYw==\n"}, []string{"known-key ec.yaml:11", "kube-identity-first ec.yaml:7"}},
	} {
		t.Run(s.name, s.run)
	}
}

// TestNoSecrets: what a report says has no secret of the files in it.
func TestNoSecrets(t *testing.T) {
	t.Parallel()
	for system, text := range map[string]string{
		"etcd":       "listen-client-urls: http://root:HUSHhushHUSH@0.0.0.0:1\n",
		"consul":     "data_dir = \"/d\"\nencrypt = \"SFVTSGh1c2hIVVNIaHVzaA==\"\nacl { tokens { agent = \"HUSHhushHUSH\" } }\n",
		"docker":     `{"hosts": ["tcp://a:HUSHhushHUSH@0.0.0.0:1", "tcp://a:HUSHhushHUSH@127.0.0.1:1"], "insecure-registries": ["a:HUSHhushHUSH@b:5000"]}`,
		"kubernetes": "kind: EncryptionConfiguration\nresources:\n- resources: [secrets]\n  providers:\n  - aescbc: {keys: [{name: a, secret: SFVTSGh1c2hIVVNIaHVzaA==}]}\n",
		"holdfast":   "limits: {quota-bytes: HUSHhushHUSH}\n",
	} {
		r, err := hostOf(system, fstest.MapFS{"a.hcl": {Data: []byte(text)}}, "a.hcl").run(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		all := fmt.Sprintf("%+v", r)
		if len(r.Findings)+len(r.Unreadable) == 0 || strings.Contains(all, "HUSH") || strings.Contains(all, "SFVT") {
			t.Errorf("%s: %s", system, all)
		}
	}
}
