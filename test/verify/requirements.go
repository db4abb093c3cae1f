package main

// condaDir is an environment whose programs the Makefile adds to PATH.
const condaDir = "bin/conda"

var requirements = []requirement{
	{name: "root", probe: `[ "$(id -u)" = 0 ] && unshare --net --mount --pid --fork true`, advice: "Run as root, with permission to create namespaces."},
	{name: "fuse", probe: "test -c /dev/fuse", advice: "Use a kernel that provides /dev/fuse."},
	{name: "cgroup-v1", probe: "test -d /sys/fs/cgroup/memory", advice: "Use a machine with cgroup v1."},
	{name: "amd64", probe: `[ "$(uname -m)" = x86_64 ]`, advice: "Use an amd64 machine."},
	{name: "age", debian: "age"},
	{name: "ansible-playbook", debian: "ansible-core"},
	{name: "certbot", debian: "certbot"},
	{name: "cfssl", debian: "golang-cfssl"},
	{name: "chromium", probe: "command -v chromium-headless-shell chromium chromium-browser google-chrome", debian: "chromium-headless-shell"},
	{name: "cni", probe: `test -x "${CNI_PATH:-/usr/lib/cni}/bridge"`, debian: "containernetworking-plugins"},
	{name: "curl", debian: "curl"},
	{name: "debootstrap", debian: "debootstrap"},
	{name: "dig", debian: "dnsutils"},
	{name: "dockerd", debian: "docker.io"},
	{name: "iptables", debian: "iptables"},
	{name: "easy-rsa", probe: "test -d /usr/share/easy-rsa", debian: "easy-rsa"},
	{name: "etcd-3.4", probe: `"${ETCD34:-/usr/bin}/etcd" --version | grep 'Version: 3.4' && test -x "${ETCD34:-/usr/bin}/etcdctl"`, advice: "Put etcd and etcdctl 3.4 in /usr/bin or in the directory ETCD34. Debian 12 has them."},
	{name: "gcc", debian: "gcc"},
	{name: "haproxy", debian: "haproxy"},
	{name: "ip", debian: "iproute2"},
	{name: "jq", debian: "jq"},
	{name: "keytool", debian: "default-jre-headless"},
	{name: "lego", debian: "lego"},
	{name: "mkfs.ext4", debian: "e2fsprogs"},
	{name: "nginx", debian: "nginx"},
	{name: "node", probe: `node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)'`, advice: "Put Node.js 26 or later in PATH."},
	{name: "openssl", debian: "openssl"},
	{name: "patroni", debian: "patroni"},
	{name: "patroni-4", probe: "patroni --version | grep -v 'patroni [0-3]\\.'", advice: "Put Patroni 4.0.6 or later in PATH. Debian 13 has it."},
	{name: "pki", probe: "pki --gen --type ecdsa", debian: "libstrongswan-standard-plugins strongswan-pki"},
	{name: "postgresql", probe: "ls /usr/lib/postgresql/*/bin/postgres", debian: "postgresql"},
	{name: "prometheus", debian: "prometheus"},
	{name: "python3-consul", probe: "/usr/bin/python3 -c 'import consul'", debian: "python3-consul"},
	{name: "scp", debian: "openssh-client"},
	{name: "python3-etcd", probe: "/usr/bin/python3 -c 'import etcd'", debian: "python3-etcd"},
	{name: "python3-etcd3", probe: "/usr/bin/python3 -c 'import etcd3'", debian: "python3-etcd3"},
	{name: "qemu-aarch64-static", debian: "qemu-user-static"},
	{name: "qemu-system-x86_64", debian: "qemu-system-x86"},
	{name: "swtpm", debian: "swtpm"},
	{name: "tcpdump", debian: "tcpdump"},
	{name: "vmagent", debian: "victoria-metrics"},
	{name: "zstd", debian: "zstd"},
	{name: "caddy", conda: "caddy"},
	{name: "consul", probe: "consul version | grep 'Consul v1.7.3'", conda: "consul=1.7.3"},
	{name: "coredns", conda: "coredns"},
	{name: "docker-compose", conda: "docker-compose"},
	{name: "helm", conda: "kubernetes-helm"},
	{name: "kube-apiserver", conda: "kubernetes-server"},
	{name: "kubeadm", conda: "kubernetes-node"},
	{name: "kubectl", conda: "kubernetes-client"},
	{name: "kubelet", conda: "kubernetes-node"},
	{name: "nomad", conda: "nomad=1.6.3"}, // an open-source release
	{name: "pwsh", conda: "powershell"},
	{name: "rabbitmq-server", conda: "rabbitmq-server"},
	{name: "tofu", conda: "opentofu"},
	{name: "traefik", conda: "traefik"},
	{name: "weed", conda: "seaweedfs"},
	{name: "npm", advice: "Put Node.js 26 or later in PATH."},
	{name: "aws-encryption-provider", advice: "Put Kubernetes' aws-encryption-provider in PATH."},
	{name: "vault", conda: "vault=v1.1.3"}, // an open-source release
	{
		// Debian's build lacks Consul discovery, and would come first in PATH.
		name:     "prometheus-consul",
		probe:    "test -x " + condaDir + "/bin/prometheus",
		conda:    "prometheus",
		variable: `PATH="$ROOT/` + toolDir + `:$ROOT/` + condaDir + `/bin:$PATH"`,
	},

	{
		name:     "packages",
		build:    `rm -rf bin/packages; go -C tools/package run . build -arch "$(go env GOARCH)" -dist "$ROOT/bin/packages"`,
		variable: `HOLDFAST_PACKAGES="$ROOT/bin/packages"`,
	},
	{
		// With a cold cache, this build would use up the timeout of the test that needs it.
		name:     "packages-arm64",
		build:    `rm -rf bin/packages-arm64; go -C tools/package run . build -arch arm64 -dist "$ROOT/bin/packages-arm64"`,
		variable: `HOLDFAST_PACKAGES_ARM64="$ROOT/bin/packages-arm64"`,
	},
	{name: "node_modules", build: "make test/console/node_modules"},
	{name: "consul-template", build: install("test/compat/consul/template", "tool")},
	{name: "etcdctl", build: `go -C test/compat/etcd build -o "$ROOT/` + toolDir + `/etcdctl" go.etcd.io/etcd/etcdctl/v3`},
	{name: "staticcheck", build: install("tools", "honnef.co/go/tools/cmd/staticcheck")},
	{name: "step", build: install("test/compat/programs", "tool")}, // and go-discover
	{
		name:     "versitygw",
		build:    install("test/compat/s3", "github.com/versity/versitygw/cmd/versitygw"),
		variable: `VERSITYGW="$ROOT/` + toolDir + `/versitygw"`,
	},
}

// install returns the command that builds a program in the version that a module pins.
func install(module, program string) string {
	return `GOBIN="$ROOT/` + toolDir + `" go -C ` + module + " install " + program
}
