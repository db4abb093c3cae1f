package main

import (
	"cmp"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// requirement is something that a suite needs besides Go, make and git.
type requirement struct {
	name  string
	probe string // a shell command that succeeds if it is met; by default, name must be in PATH
	// One of these says how to meet it.
	debian, conda, advice string
}

var requirements = []requirement{
	{name: "root", probe: `[ "$(id -u)" = 0 ] && unshare --net --mount --pid --fork true`, advice: "Run as root, with permission to create namespaces."},
	{name: "fuse", probe: "test -c /dev/fuse", advice: "Use a kernel that provides /dev/fuse."},
	{name: "cgroup-v1", probe: "test -d /sys/fs/cgroup/memory", advice: "Use a machine with cgroup v1."},
	{name: "amd64", probe: `[ "$(uname -m)" = x86_64 ]`, advice: "Use an amd64 machine."},
	{name: "age", debian: "age"},
	{name: "ansible-playbook", debian: "ansible-core"},
	{name: "certbot", debian: "certbot"},
	{name: "cfssl", debian: "golang-cfssl"},
	{name: "chromium", probe: "command -v chromium-headless-shell || command -v chromium", debian: "chromium-headless-shell"},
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
	{name: "node", debian: "nodejs"},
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
	{name: "nomad", conda: "nomad=1.6.3"},                                                              // an open-source release
	{name: "prometheus-consul", probe: "test -x " + condaDir + "/bin/prometheus", conda: "prometheus"}, // Debian's build lacks Consul discovery
	{name: "pwsh", conda: "powershell"},
	{name: "rabbitmq-server", conda: "rabbitmq-server"},
	{name: "tofu", conda: "opentofu"},
	{name: "traefik", conda: "traefik"},
	{name: "weed", conda: "seaweedfs"},
	{name: "aws-encryption-provider", advice: "Put Kubernetes' aws-encryption-provider in PATH."},
	{name: "vault", conda: "vault=v1.1.3"}, // an open-source release
}

// missing returns the requirements of s that this machine does not meet.
func (s suite) missing() (missing []requirement) {
	for name := range strings.FieldsSeq(s.needs) {
		r := requirement{name: name, advice: "Put " + name + " in PATH."}
		if i := slices.IndexFunc(requirements, func(r requirement) bool { return r.name == name }); i >= 0 {
			r = requirements[i]
		}
		if exec.Command("sh", "-c", cmp.Or(r.probe, "command -v "+name)).Run() != nil {
			missing = append(missing, r)
		}
	}
	return missing
}

func describe(missing []requirement) string {
	var names []string
	for _, r := range missing {
		names = append(names, r.name)
	}
	return "needs " + strings.Join(names, ", ")
}

// installAdvice returns the commands and steps that meet the requirements. The runner installs
// nothing itself, because several of the packages start a service.
func installAdvice(missing []requirement) (lines []string) {
	var debian, conda, other []string
	for _, r := range missing {
		switch {
		case r.debian != "":
			debian = append(debian, r.debian)
		case r.conda != "":
			conda = append(conda, r.conda)
		default:
			other = append(other, r.advice)
		}
	}
	if len(debian) > 0 {
		lines = append(lines, "apt-get install -y "+strings.Join(sortedSet(debian), " "))
	}
	if len(conda) > 0 {
		verb := "create"
		if _, err := os.Stat(condaDir); err == nil {
			verb = "install"
		}
		lines = append(lines, "micromamba "+verb+" -y -c conda-forge -p ./"+condaDir+" "+strings.Join(sortedSet(conda), " "))
	}
	return append(lines, sortedSet(other)...)
}

// condaDir is an environment whose programs the Makefile adds to PATH.
const condaDir = "bin/conda"
