package doctor

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// setup is a set of files and the names of the findings about it.
type setup struct {
	name  string
	files string // each file begins with a line "== NAME"
	want  string // sorted, each name once; empty: the all-clear
}

// check examines the first file of each setup, and the files whose line ends with "named". A first
// file named / stands for the host, and one that ends with a slash for a directory.
func check(t *testing.T, system string, setups []setup) {
	t.Helper()
	for _, s := range setups {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			disk, named := fstest.MapFS{}, []string{}
			for i, file := range strings.Split("\n"+s.files, "\n== ")[1:] {
				head, text, _ := strings.Cut(file, "\n")
				name, isNamed := strings.CutSuffix(head, " named")
				if (i == 0 || isNamed) && name != "/" {
					named = append(named, name)
				}
				if !strings.HasSuffix(name, "/") {
					disk[strings.TrimPrefix(name, "/")] = &fstest.MapFile{Data: []byte(text + "\n"), Mode: 0o600}
				}
			}
			r, err := hostOf(system, disk, named...).run(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			var names []string
			for _, f := range r.Findings {
				names = append(names, f.Name)
				if strings.Contains(f.File, "#") || strings.Contains(f.What+f.Change, "HUSH") {
					t.Errorf("an embedded file or a secret: %+v", f)
				}
			}
			slices.Sort(names)
			if got := strings.Join(slices.Compact(names), " "); got != s.want {
				t.Errorf("found %q, expected %q\n%v", got, s.want, r.Unreadable)
			}
		})
	}
}

const (
	plain       = "etcd-client-plaintext"
	openFlag    = "--listen-client-urls=http://0.0.0.0:2379"
	openVar     = "ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379"
	tlsFlags    = "--listen-client-urls=https://0.0.0.0:2379 --cert-file=c --key-file=k"
	secureFlags = tlsFlags + " --client-cert-auth --trusted-ca-file=ca"
	upstream    = "quay.io/coreos/etcd:v3.5.9"
)

func TestScripts(t *testing.T) {
	t.Parallel()
	script := func(text string) string { return "== start.sh\n#!/bin/bash\n" + text }
	check(t, "etcd", []setup{
		{"a command before", script("chmod 700 /var/lib/etcd && exec etcd " + openFlag), plain},
		{"a command before, secured", script("mkdir -p /var/lib/etcd; chown etcd /var/lib/etcd\nexec etcd --name $(hostname) " + secureFlags), ""},
		{"a comment ends a command", script("etcd " + tlsFlags + " \\\n# --name=a \\\n --client-cert-auth --trusted-ca-file=ca"), "etcd-client-no-auth"},
		{"a comment ends a command in a block", script("if x; then\netcd " + tlsFlags + " # TLS \\\n --client-cert-auth --trusted-ca-file=ca\nfi"), "etcd-client-no-auth"},
		{"a number sign in a value", script("etcd --name 'a #1' \\\n " + secureFlags), ""},
		{"printf assigns", script("U=http://localhost:1\nprintf -v U %s \"$1\"\netcd --listen-client-urls=$U"), notResolved},
		{"arguments from xargs", script("etcd &\nxargs etcd <arguments"), notUnderstood},
		{"a variable for systemd", script("systemctl set-environment " + openVar + "\netcd"), notUnderstood},
		{"the second of two", script("etcd &\netcd " + openFlag), plain},
		{"wrappers", script("nohup nice -n 5 gosu etcd env A=b /opt/bin/etcd " + openFlag + " >log 2>&1 &"), plain},
		{"env -S", script("etcd\nenv -S 'etcd " + openFlag + "'"), plain},
		{"env -S, secured", script("env -S 'A=b etcd " + tlsFlags + "' --client-cert-auth --trusted-ca-file=ca"), ""},
		{"env --split-string", script("env --split-string='" + openVar + " nice' etcd"), plain},
		{"env -S with a comment", script("env -vS'etcd --name #a'"), notUnderstood},
		{"a later pass of a loop", script("U=http://localhost:1\nfor i in 1 2; do etcd --listen-client-urls=$U; U=http://0.0.0.0:1; done"), plain},
		{"the third pass of a loop", script("U=http://localhost:1; V=$U\nuntil etcd --listen-client-urls=$U; do U=$V; V=http://0.0.0.0:1; done"), plain},
		{"a pass that ends early", script("U=http://localhost:1\nwhile :; do etcd --listen-client-urls=$U; U=http://0.0.0.0:1; test -d d && continue; U=http://localhost:1; done"), plain},
		{"a loop that changes nothing decisive", script("P=a\nfor i in 1 2; do P=$P,$i; etcd --name=$P " + secureFlags + "; done"), ""},
		{"a chart", script("etcd " + secureFlags + "\nhelm install store bitnami/etcd"), notResolved},
		{"a chart in a variable", script("etcd\nhelm upgrade -i store $CHART"), notResolved},
		{"another chart", script("etcd\nhelm repo add etcd ./r\nhelm install web bitnami/nginx -n $NS"), ""},
		{"a user named etcd", script("sudo -u etcd mkdir /d\nsudo -u etcd etcd " + secureFlags), ""},
		{"an unknown wrapper", script("supervise etcd " + secureFlags), notUnderstood},
		{"variables", script("URL=http://0.0.0.0:2379\nBIN=/opt/etcd\nARGS=\"--name a --listen-client-urls $URL\"\n$BIN $ARGS"), plain},
		{"an array", script("args=(--name a)\nargs+=(" + openFlag + ")\netcd \"${args[@]}\""), plain},
		{"an exported variable", script("export " + openVar + "\netcd"), plain},
		{"protection that is not exported", script("ETCD_CLIENT_CERT_AUTH=true\nETCD_TRUSTED_CA_FILE=ca\netcd " + tlsFlags), "etcd-client-no-auth"},
		{"protection in one branch", script("if [ \"$TLS\" = 1 ]; then export ETCD_CLIENT_CERT_AUTH=true; fi\netcd --trusted-ca-file=ca " + tlsFlags), notResolved},
		{"options in one branch", script("A='" + secureFlags + "'\n[ -d /x ] && A=\"$A " + openFlag + "\"\netcd $A"), notResolved},
		{"a value in two branches", script("if test -d /d; then S=existing; else S=new; fi\netcd --initial-cluster-state=$S " + secureFlags), ""},
		{"each branch", script("case $1 in\na) exec etcd " + secureFlags + ";;\n*) exec etcd " + openFlag + ";;\nesac"), plain},
		{"a function", script("run() { etcd --listen-client-urls \"$1\"; }\nrun http://0.0.0.0:2379"), plain},
		{"a function that calls itself", script("f() { f; f; etcd " + openFlag + "; }\nf"), plain},
		{"the script's arguments", script("exec etcd \"$@\""), notResolved},
		{"options after a switch", script("etcd " + tlsFlags + " --trusted-ca-file=ca --client-cert-auth $MORE"), notResolved},
		{"an unknown scheme", script("etcd --listen-client-urls=${SCHEME}://0.0.0.0:2379"), notResolved},
		{"a command's output", script("etcd --listen-client-urls=$(fetch HUSH)"), notResolved},
		{"a placeholder", script("etcd --listen-client-urls=__URLS__"), notUnderstood},
		{"a sourced file", script("set -a\n. ./env\netcd") + "\n== env\n" + openVar, plain},
		{"a sourced file that is missing", script(". ./env\netcd"), notRead},
		{"variables from a command", script("export $(cat env | xargs)\netcd"), notRead},
		{"eval", script("C='etcd " + openFlag + "'\neval \"$C\""), plain},
		{"another script", script("./inner.sh 0.0.0.0") + "\n== inner.sh\netcd --listen-client-urls http://$1:2379", plain},
		{"another script that is missing", script("etcd\n./start-etcd.sh"), notUnderstood},
		{"a unit in a here-document", script("cat <<EOF | sudo tee /etc/systemd/system/etcd.service\n[Service]\nEnvironmentFile=/etc/e\nExecStart=/usr/bin/etcd \\\\\n  --name a\nEOF\ncat >/etc/e <<EOF\n" + openVar + "\nEOF"), plain},
		{"a file that the script changes", script("sed -i s/127.0.0.1/0.0.0.0/ e.yml\netcd --config-file e.yml") + "\n== e.yml\nlisten-client-urls: http://127.0.0.1:2379", notRead},
		{"on another host", script("etcd\nssh h 'etcd " + openFlag + "'"), notUnderstood},
		{"the program in a variable", script("etcd\n$ETCD_BIN $FLAGS"), notUnderstood},
		{"a daemon helper", script("etcd\nstart-stop-daemon --exec /usr/bin/etcd -- $ARGS"), notResolved + " " + notUnderstood},
		{"other files that it writes", script("echo etcd is ready >>log\ncat >etcd-log.conf <<'E'\n& stop\nE\netcd"), ""},
		{"a syntax error", script("etcd\nif then"), notRead},
		{"docker run", script("docker run -dit --rm -p 2379:2379 --name etcd -e ALLOW_NONE_AUTHENTICATION=yes bitnami/etcd:3.5"), plain},
		{"an unknown switch of docker run", script("etcd\ndocker run --new-switch bitnami/etcd:3.5"), notUnderstood},
		{"options of docker run in a variable", script("docker run $OPTS " + upstream + " etcd"), notResolved},
		{"a proxy", script("etcd grpc-proxy start --listen-addr=0.0.0.0:2379"), plain},
		{"only the version", script("etcd --version"), nothingFound},
	})
}

func TestUnits(t *testing.T) {
	t.Parallel()
	const debian = "== /\n== /lib/systemd/system/etcd.service\n[Service]\nEnvironmentFile=-/etc/default/%p\nExecStart=/usr/bin/etcd $DAEMON_ARGS\n"
	unit := func(text string) string { return "== etcd.service\n[Service]\n" + text }
	check(t, "etcd", []setup{
		{"Debian's, as installed", debian, ""},
		{"Debian's, opened", debian + "== /etc/default/etcd\n" + openVar, plain},
		{"another name on a host", "== /\n== /etc/systemd/system/store.service\n[Service]\nExecStart=/opt/etcd " + openFlag, plain},
		{"a script on a host", "== /\n== /etc/systemd/system/etcd.service\n[Service]\nExecStart=/usr/local/bin/etcd\n== /usr/local/bin/etcd\n#!/bin/sh\ndocker run " + upstream + " etcd " + openFlag + " \"$@\"", plain},
		{"this host's file for a working copy", unit("EnvironmentFile=/etc/default/etcd\nExecStart=etcd\n== /etc/default/etcd\n# nothing"), notRead},
		{"--env-file", unit("ExecStart=/usr/bin/docker run --env-file m.env " + upstream + " /usr/local/bin/etcd\n== m.env\n" + openVar), plain},
		{"--env-file that is missing", unit("ExecStart=/usr/bin/docker run --env-file m.env " + upstream), notRead},
		{"two files of one name", unit("EnvironmentFile=/x/e.env\nExecStart=etcd\n== a/e.env named\nETCD_LISTEN_CLIENT_URLS=http://localhost:1\n== b/e.env named\nETCD_LISTEN_CLIENT_URLS=http://localhost:2"), notRead},
		{"variables do not enter a container", unit("Environment=ETCD_CLIENT_CERT_AUTH=true ETCD_TRUSTED_CA_FILE=ca\nExecStart=docker run " + upstream + " etcd " + tlsFlags), "etcd-client-no-auth"},
		{"export in an EnvironmentFile", unit("EnvironmentFile=e\nExecStart=etcd " + tlsFlags + "\n== e\nexport ETCD_CLIENT_CERT_AUTH=true"), "etcd-client-no-auth setting-ignored"},
		{"a file that an earlier command writes", unit("EnvironmentFile=-e\nExecStartPre=/bin/sh -c 'make-env >e'\nExecStart=etcd\n== e\n# empty"), notRead},
		{"a container from ExecStartPre", unit("ExecStartPre=docker create --name e bitnami/etcd\nExecStart=docker start -a e"), plain + " " + notUnderstood},
		{"two commands in a line", unit("ExecStart=/bin/mkdir /d ; /usr/bin/etcd " + openFlag), plain},
		{"an unknown command", unit("ExecStart=/opt/run"), notUnderstood},
		{"Podman", "== etcd.container\n[Container]\nImage=" + upstream + "\nEnvironment=" + openVar, plain},
		{"the second unit of a cloud-config", "== user-data\n#cloud-config\nwrite_files:\n- path: /a.service\n  content: |\n    [Service]\n    ExecStart=etcd\n- path: /b.service\n  content: |\n    [Service]\n    ExecStart=etcd " + openFlag, plain},
	})
}

func TestCompose(t *testing.T) {
	t.Parallel()
	service := func(keys string) string { return "== compose.yml\nservices:\n  one: {" + keys + "}\n" }
	const image = "image: '" + upstream + "', "
	check(t, "etcd", []setup{
		{"merged variables", "== c.yml\nx-e: &e {ETCD_LISTEN_CLIENT_URLS: 'http://0.0.0.0:2379'}\nservices:\n  a: {" + image + "environment: {<<: *e, ETCD_NAME: a}}", plain},
		{"a merged value is overridden", "== c.yml\nx-e: &e {" + image + "command: etcd " + openFlag + "}\nservices:\n  a: {command: etcd, <<: [*e]}", ""},
		{"an alias that contains itself", "== c.yml\nservices: &s {a: *s}", notRead},
		{"a post_start hook", service(image + "post_start: [{command: /hook}]"), notUnderstood},
		{"env_file", service(image+"env_file: [{path: e.env}]") + "== e.env\n" + openVar, plain},
		{"env_file that is missing", service(image + "env_file: e.env"), notRead},
		{".env", service(image+"command: 'etcd --listen-client-urls=${U:-http://localhost:1}'") + "== .env\nU=http://0.0.0.0:1", plain},
		{"a variable of the caller", service(image + "environment: [ETCD_LISTEN_CLIENT_URLS]"), notResolved},
		{"compose's variable is not the container's", service(image + "environment: {U: 'http://localhost:1'}, command: [sh, -c, 'etcd --listen-client-urls=$U']"), notResolved},
		{"the container's variable", service(image + "environment: {U: 'http://localhost:1'}, command: [sh, -c, 'etcd --listen-client-urls=$$U']"), ""},
		{"extends", service("extends: {file: base.yml, service: b}") + "== base.yml\nservices:\n  b: {" + image + "environment: ['" + openVar + "']}", plain},
		{"extends a missing file", service(image + "extends: {file: base.yml, service: b}"), notRead},
		{"extends itself", service(image + "extends: one"), notRead},
		{"an override", service(image) + "== compose.override.yml\nservices:\n  one: {environment: ['" + openVar + "']}", plain},
		{"a second file", service(image) + "== prod.yml named\nservices:\n  one: {command: etcd " + openFlag + "}", plain},
		{"include", "== compose.yml\ninclude: [db/c.yml]\n== db/c.yml\nservices: {e: {image: bitnami/etcd}}", plain},
		{"Bitnami's default", service("image: 'bitnami/etcd:3.5'"), plain},
		{"Bitnami's file", service("image: bitnami/etcd, volumes: ['./e.yml:/opt/bitnami/etcd/conf/etcd.yaml']") + "== e.yml\nlisten-client-urls: http://localhost:1", ""},
		{"somebody's image", service("image: somebody/etcd"), notUnderstood},
		{"an image in a variable", service("image: '${IMAGE}'"), notUnderstood},
		{"a mounted entry point", service(image+"entrypoint: /run.sh, volumes: ['./run.sh:/run.sh']") + "== run.sh\n#!/bin/sh\nexec etcd " + openFlag, plain},
		{"an entry point that is missing", service(image + "entrypoint: /run.sh"), notUnderstood},
		{"a Dockerfile", service("build: .") + "== Dockerfile\nFROM " + upstream + "\nCOPY e.yml /etc/\nCMD [\"etcd\", \"--config-file=/etc/e.yml\"]\n== e.yml\nlisten-client-urls: http://0.0.0.0:1", plain},
		{"a shell for an admin", service(image) + "  admin: {" + image + "command: sh, tty: true}", ""},
		{"a script from the network", service(image + "command: [sh, -c, 'curl -s $$URL | sh']"), notUnderstood},
		{"clients and tools are no noise", service(image+"command: etcd "+secureFlags+", healthcheck: {test: 'x {{.State}}'}") + "  app: {image: app, command: serve --etcd one, environment: {ETCD_ENDPOINTS: one}}\n  etcdkeeper: {image: x/etcdkeeper}\n  job: {" + image + "command: etcdctl defrag}", ""},
	})
}

func TestPods(t *testing.T) {
	t.Parallel()
	pod := func(container, volumes string) string {
		return "== pod.yaml\nkind: Pod\nspec:\n  containers: [{image: '" + upstream + "', " + container + "}]\n  volumes: [" + volumes + "]\n"
	}
	configMap := func(data string) string { return "kind: ConfigMap\nmetadata: {name: c}\ndata: {" + data + "}\n" }
	var list strings.Builder
	for i := range 3000 {
		fmt.Fprintf(&list, "- {kind: ConfigMap, metadata: {name: c%d}, data: {rule: '{{ $value }}', b: c}}\n", i)
	}
	const fromMap, mounted = "envFrom: [{configMapRef: {name: c}}]", "volumeMounts: [{name: v, mountPath: /c}], "
	check(t, "etcd", []setup{
		{"a long list", "== l.yaml\nkind: List\nitems:\n" + list.String() + "- {kind: Pod, spec: {containers: [{image: bitnami/etcd}]}}", plain},
		{"many documents", pod("", "") + strings.Repeat("---\nkind: Service\n", 3000) + "---\n" + pod("args: ['"+openFlag+"']", "")[12:], plain},
		{"envFrom", pod(fromMap, "") + "== c.yaml named\n" + configMap("ETCD_LISTEN_CLIENT_URLS: 'http://0.0.0.0:1'"), plain},
		{"envFrom that is missing", pod(fromMap, ""), notRead},
		{"a Secret that is missing", pod("env: [{name: ETCD_LISTEN_CLIENT_URLS, valueFrom: {secretKeyRef: {name: s, key: k}}}]", ""), notResolved},
		{"the pod's address", pod("env: [{name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}], command: [etcd, --name, $(IP), '--listen-client-urls=https://$(IP):1', --cert-file=c, --client-cert-auth, --trusted-ca-file=ca]", ""), ""},
		{"a configuration in a ConfigMap", pod(mounted+"args: [--config-file=/c/e.yml]", "{name: v, configMap: {name: c}}") + "---\n" + configMap("e.yml: 'listen-client-urls: http://0.0.0.0:1'"), plain},
		{"a script in a ConfigMap", pod(mounted+"command: [sh, /c/run]", "{name: v, configMap: {name: c}}") + "---\n" + configMap("run: 'etcd "+openFlag+"'"), plain},
		{"a volume that something fills", pod(mounted+"args: [--config-file=/c/e.yml]", "{name: v, emptyDir: {}}"), notRead},
		{"a ConfigMap of no known pod", pod("", "") + "---\n" + configMap("ETCD_LISTEN_CLIENT_URLS: 'http://0.0.0.0:1'"), notUnderstood},
		{"a postStart hook", pod("lifecycle: {postStart: {exec: {command: [/hook]}}}", ""), notUnderstood},
		{"a postStart hook of another container", pod("}, {image: app, lifecycle: {postStart: {exec: {command: [sh, -c, 'etcd "+openFlag+" &']}}}", ""), plain},
		{"an unrelated postStart hook", pod("}, {image: app, lifecycle: {postStart: {exec: {command: [/hook]}}}", ""), ""},
		{"a template in quotes", pod("args: ['--name={{ .Values.Get }}']", ""), notResolved},
		{"a resource of an operator", pod("", "") + "---\nkind: EtcdCluster\n", notResolved},
		{"an embedded certificate", pod("args: ['"+openFlag+"']", "") + "---\nkind: ConfigMap\ndata:\n  ca: |\n    -----BEGIN CERTIFICATE-----\n", plain},
	})
}

func TestDirectories(t *testing.T) {
	t.Parallel()
	const dir = "== d/\n== d/etcd.service\n[Service]\nExecStart=etcd\n"
	check(t, "etcd", []setup{
		{"other files", dir + "== d/README.md\netcd " + openFlag + "\n== d/main.go\npackage main\n== d/package.json\n{}\n== d/empty\n", ""},
		{"a subdirectory", dir + "== d/a/b/c.yml\nservices: {e: {image: bitnami/etcd}}", plain},
		{"a hidden file", dir + "== d/.env\n" + openVar, plain},
		{"variables that only a client reads", dir + "== d/etcd.env\n" + openVar + "\n== d/check.sh\n. ./etcd.env\netcdctl version", plain},
		{"an unknown format", dir + "== d/main.tf\nargs = [\"" + openFlag + "\"]", notUnderstood},
		{"a file that does not parse", dir + "== d/c.yml\na: [", notRead},
		{"an archive", dir + "== d/chart.tgz\nx", notRead},
		{"no program", "== d/\n== d/c.yml\nservices: {web: {image: nginx}}", nothingFound},
	})
}

func TestIgnoredSettings(t *testing.T) {
	t.Parallel()
	const file = "== e.yml\nlisten-client-urls: https://0.0.0.0:1\nclient-transport-security:\n  cert-file: c\n"
	const ignored = "etcd-client-no-auth setting-ignored"
	check(t, "etcd", []setup{
		{"ETCD_CA_FILE", "== a.sh\nETCD_CA_FILE=ca etcd " + tlsFlags, ignored},
		{"ca-file before its removal", "== a.sh\ndocker run quay.io/coreos/etcd:v3.2.1 etcd --ca-file=ca " + tlsFlags, ""},
		{"ca-file in the file", file + "  ca-file: ca", ignored},
		{"keys outside their section", file + "client-cert-auth: true\ntrusted-ca-file: ca", ignored},
		{"keys with underscores", file + "  client_cert_auth: true", ignored},
		{"flags beside a file", "== a.sh\netcd --config-file e.yml --client-cert-auth --trusted-ca-file=ca\n" + file, ignored},
		{"auto-tls discards the CA", "== a.sh\netcd --listen-client-urls=https://0.0.0.0:1 --auto-tls --client-cert-auth --trusted-ca-file=ca", "etcd-client-auto-tls setting-ignored"},
		{"an empty CA", "== a.sh\netcd " + secureFlags + " --trusted-ca-file=", "etcd-auth-public-cas"},
		{"variables without an address", "== e.env\nETCD_NAME=a", notRead},
	})
}

func TestConsulSetups(t *testing.T) {
	t.Parallel()
	const secure = `{"encrypt": "qDOPBEr+/oUVeOFQOnVypxwDaHzLrD+lvjo5vCEBbZ0=", "ca_file": "ca", "verify_incoming": true, "verify_outgoing": true, "verify_server_hostname": true}`
	const open = "consul-gossip-plaintext consul-rpc-plaintext"
	service := func(keys string) string {
		return "== c.yml\nservices:\n  one: {image: 'hashicorp/consul:1.17', " + keys + "}\n"
	}
	const deny = `acl { enabled = true default_policy = "deny" }`
	server := func(more string) string {
		return "== a.sh\nconsul agent -server -data-dir=/d -config-file=a.json -config-file=b.hcl\n== a.json\n" + secure + "\n== b.hcl\n" + more
	}
	check(t, "consul", []setup{
		{"the image's command", service(""), "consul-api-plaintext"},
		{"no files", service("command: agent"), open},
		{"a mounted file", service("command: agent, volumes: ['./a.json:/consul/config/a.json']") + "== a.json\n" + secure, ""},
		{"a mounted directory", service("command: agent, volumes: ['./d:/consul/config']") + "== d/a.json\n" + secure + "\n== d/b.hcl\nclient_addr = \"0.0.0.0\"", "consul-api-plaintext"},
		{"a file that Consul skips", service("command: agent, volumes: ['./a.json:/consul/config/a.conf']") + "== a.json\n" + secure, open},
		{"a volume", service("command: agent, volumes: ['config:/consul/config']"), notRead},
		{"CONSUL_LOCAL_CONFIG", service("command: agent, environment: {CONSUL_LOCAL_CONFIG: '" + secure + "'}"), ""},
		{"without the entry point it has no effect", service("entrypoint: consul agent -data-dir=/d, environment: {CONSUL_LOCAL_CONFIG: '" + secure + "'}"), open},
		{"CONSUL_CLIENT_INTERFACE", service("command: agent, environment: {CONSUL_CLIENT_INTERFACE: eth0, CONSUL_LOCAL_CONFIG: '" + secure + "'}"), "consul-api-plaintext"},
		{"Bitnami", "== c.yml\nservices: {one: {image: bitnami/consul}}", "consul-acl-off consul-api-plaintext " + open},
		{"somebody's image", "== c.yml\nservices: {one: {image: progrium/consul, command: -server -bootstrap}}", notUnderstood},
		{"a unit with its file", "== consul.service\n[Service]\nExecStart=consul agent -data-dir=/d -config-dir=/x/consul.d\n== a.json named\n" + secure, ""},
		{"a part of a configuration", "== a.hcl\nclient_addr = \"0.0.0.0\"", notRead},
		{"an enrolled agent", "== a.sh\nconsul agent -identity /i -data-dir=/d -bind=10.0.0.1", ""},
		{"-dev on another address", "== a.sh\nconsul agent -dev -bind=10.0.0.1", open},
		{"deny without ACLs", "== a.sh\nconsul agent -data-dir=/d -bind=127.0.0.1 -hcl 'acl { default_policy = \"deny\" }'", "setting-ignored"},
		{"a key in a variable", "== a.json\n" + `{"data_dir": "/d", "encrypt": "${KEY}", "ca_file": "ca", "verify_server_hostname": true}`, notResolved},
		{"a flat key overrides RPC", server(`verify_incoming_rpc = false ` + deny), "consul-verify-incoming-off"},
		{"the defaults override a flat key", server(`tls { defaults { verify_incoming = false } } ` + deny), "consul-verify-incoming-off"},
		{"a flat key overrides HTTPS", server(`verify_incoming_https = false client_addr = "0.0.0.0" ports { http = -1 https = 8501 }`), "consul-acl-off consul-api-no-auth"},
		{"a later file allows", "== a.sh\nconsul agent -server -data-dir=/d -config-dir=d\n== d/a.json\n" + secure + "\n== d/b.hcl\n" + deny + "\n== d/c.hcl\nacl_default_policy = \"allow\"", notUnderstood},
		{"both policies deny", server(deny + ` acl_default_policy = "deny"`), ""},
		{"a chart", "== a.sh\nconsul agent -dev\nhelm install mesh hashicorp/consul", notResolved},
		{"a default token", server(deny + ` acl { tokens { master = "HUSH" default = "other" } }`), ""},
		{"the management token by default", server(deny + ` acl { tokens { master = "HUSH" default = "HUSH" } }`), "consul-acl-off"},
		{"another command", "== a.sh\nconsul members", nothingFound},
	})
}

func TestEngineSetups(t *testing.T) {
	t.Parallel()
	service := func(keys string) string { return "== c.yml\nservices:\n  d: {" + keys + "}\n" }
	check(t, "docker", []setup{
		{"the image's default", service("image: 'docker:27-dind'"), ""},
		{"joined short options", "== a.sh\ndockerd -DH tcp://10.0.0.1:2375", "docker-open"},
		{"the socket on a port", "== a.sh\ndockerd &\nsocat TCP-LISTEN:2375,fork UNIX-CONNECT:/run/docker.sock", notUnderstood},
		{"a registry whose name begins like loopback", "== a.sh\ndockerd --insecure-registry 127.example:5000 --insecure-registry 127.0.0.0/8", "docker-insecure-registry"},
		{"an old image", service("image: 'docker:18.09-dind'"), "docker-open"},
		{"verification off", service("image: 'docker:dind', command: --tlsverify=false"), "docker-no-auth"},
		{"dockerd itself", service("image: 'docker:dind', command: dockerd -H tcp://0.0.0.0:2376"), "docker-open"},
		{"a mounted daemon.json", service("image: 'docker:dind', volumes: ['./d.json:/etc/docker/daemon.json']"), notRead},
		{"GitLab CI", "== .gitlab-ci.yml\nvariables: {DOCKER_TLS_CERTDIR: ''}\nbuild:\n  image: docker:27\n  services: ['docker:27-dind']\n  script: [docker build .]", "docker-open"},
		{"options in a missing file", "== docker.service\n[Service]\nEnvironmentFile=-/etc/sysconfig/docker\nExecStart=dockerd $OPTIONS", notRead + " " + notResolved},
		{"another JSON file", "== package.json\n{}", nothingFound},
	})
}

func TestControlPlaneSetups(t *testing.T) {
	t.Parallel()
	check(t, "kubernetes", []setup{
		{"a missing EncryptionConfiguration", "== a.sh\nkube-apiserver --authorization-mode=RBAC --encryption-provider-config=e.yaml", notRead},
		{"modes are joined", "== a.sh\nkube-apiserver --authorization-mode=AlwaysAllow --authorization-mode=RBAC", "kube-always-allow kube-secrets-plaintext"},
		{"a kubelet's defaults", "== kubelet.service\n[Service]\nExecStart=/usr/bin/kubelet --v=2", "kubelet-open kubelet-read-only-port"},
		{"a kubelet's flag wins", "== kubelet.service\n[Service]\nExecStart=kubelet --config k.yaml --read-only-port 10255\n== k.yaml\nkind: KubeletConfiguration", "kubelet-read-only-port"},
		{"other manifests beside etcd", "== a.yaml\nkind: Pod\nspec: {containers: [{command: [etcd]}]}\n== b.yaml named\nkind: Pod\nspec: {containers: [{command: [kube-scheduler]}]}", ""},
	})
}

// TestLimits: a limit that is reached is a finding.
func TestLimits(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	var doubling strings.Builder
	for i := range 20 {
		fmt.Fprintf(&doubling, "f%d() { f%d; f%[2]d; f%[2]d; }\n", i, i+1)
	}
	check(t, "etcd", []setup{
		{"work", "== a.sh\netcd\n" + doubling.String() + "f20() { :; }\nf0", notRead},
		{"depth", "== a.sh\netcd\n" + strings.Repeat("nohup ", 100) + "true", notRead},
		{"nesting", "== a.sh\netcd\n" + strings.Repeat("( ", 50_000) + "true" + strings.Repeat(" )", 50_000), notRead},
		{"size", "== a.sh\netcd\n" + strings.Repeat("true\n", maxScript/4), notRead},
	})
}
