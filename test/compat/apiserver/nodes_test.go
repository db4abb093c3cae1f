//go:build kubernetes

package apiserver

import (
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"sigs.k8s.io/yaml"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// site is a network of control plane nodes that only the test has.
type site struct {
	t        *testing.T
	bin      string // the programs; etcd is the store under test
	sealed   bool   // the store is Holdfast
	switched *testkit.Process
	nodes    []*node
}

// node is a host with its own network, /etc and /var/lib. The test is its kubelet.
type node struct {
	*site
	name, address, dir string
	holder             *testkit.Process // keeps the namespaces
	store, api         *testkit.Process
}

func isolated(t *testing.T) *testkit.Process {
	cmd := exec.Command("sleep", "infinity")
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	return testkit.Spawn(t, cmd)
}

func newSite(t *testing.T, store string) *site {
	s := &site{t: t, bin: nodePrograms(t, store), sealed: store == "holdfast", switched: isolated(t)}
	run(t, "nsenter", "-t", strconv.Itoa(s.switched.Pid()), "-n", "sh", "-ec", "ip link add switch type bridge; ip link set switch up")
	return s
}

// addNode connects a node and gives it certificates, from the CAs of the first node.
func (s *site) addNode() *node {
	i := len(s.nodes) + 1
	n := &node{site: s, name: fmt.Sprint("node", i), address: fmt.Sprint("10.77.0.", i), dir: s.t.TempDir(), holder: isolated(s.t)}
	s.nodes = append(s.nodes, n)
	run(s.t, "nsenter", "-t", strconv.Itoa(s.switched.Pid()), "-n", "sh", "-ec",
		fmt.Sprintf("ip link add %[1]s type veth peer name eth0 netns %[2]s; ip link set %[1]s master switch up", n.name, strconv.Itoa(n.holder.Pid())))
	n.shell(`ip link set lo up; ip addr add ADDRESS/24 dev eth0; ip link set eth0 up; ip route add default dev eth0
		mkdir -p etc/kubernetes/pki/etcd var/lib; mount --bind etc /etc; mount --bind var/lib /var/lib
		echo 127.0.0.1 localhost >/etc/hosts`)
	if first := s.nodes[0]; first != n {
		n.shell("cd " + first.path("/etc/kubernetes/pki") + "; cp --parents ca.* sa.* front-proxy-ca.* etcd/ca.* /etc/kubernetes/pki")
	}
	n.kubeadm(nil, "certs all", "control-plane apiserver", "kubeconfig super-admin")
	for _, found := range regexp.MustCompile(`client-(certificate|key)-data: (\S+)`).FindAllStringSubmatch(n.shell("cat /etc/kubernetes/super-admin.conf"), 2) {
		text, err := base64.StdEncoding.DecodeString(found[2])
		check(s.t, err)
		check(s.t, os.WriteFile(n.path("admin."+found[1]), text, 0o600))
	}
	return n
}

// path returns where the test finds a file of the node: below /etc or /var/lib, or in the working directory.
func (n *node) path(name string) string { return filepath.Join(n.dir, name) }

func (n *node) peer() string { return n.name + "=https://" + n.address + ":2380" }

func peers(nodes ...*node) string {
	var all []string
	for _, n := range nodes {
		all = append(all, n.peer())
	}
	return strings.Join(all, ",")
}

func (n *node) command(args ...string) *exec.Cmd {
	cmd := exec.Command("nsenter", slices.Concat([]string{"-t", strconv.Itoa(n.holder.Pid()), "-m", "-n"}, args)...)
	cmd.Env = []string{"PATH=" + n.bin + ":" + os.Getenv("PATH")}
	return cmd
}

// try runs commands as an admin types them, and returns their standard output. NODE and ADDRESS stand for those of n.
func (n *node) try(commands string) (string, error) {
	commands = strings.NewReplacer("NODE", n.name, "ADDRESS", n.address).Replace(commands)
	return testkit.Output(n.command("sh", "-ec", "cd "+n.dir+"\n"+commands))
}

func (n *node) shell(commands string) string {
	n.t.Helper()
	out, err := n.try(commands)
	check(n.t, err)
	return out
}

// kubeadm runs phases of kubeadm init, with additional flags for the store.
func (n *node) kubeadm(flags []string, phases ...string) {
	n.t.Helper()
	if n.sealed {
		flags = append(flags, "seal-kek=file:/etc/kubernetes/pki/etcd/sealing.key")
	}
	var extra []string
	for _, flag := range flags {
		name, value, _ := strings.Cut(flag, "=")
		extra = append(extra, fmt.Sprintf("{name: %q, value: %q}", name, value))
	}
	commands := `cat >kubeadm.yaml <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: ADDRESS}
nodeRegistration: {name: NODE}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version -o short)
encryptionAlgorithm: ECDSA-P256
etcd: {local: {extraArgs: [` + strings.Join(extra, ", ") + `]}}
END
`
	for _, phase := range phases {
		commands += "kubeadm init phase " + phase + " --config kubeadm.yaml\n"
	}
	n.shell(commands)
}

// staticPod is what a kubelet needs of a manifest.
type staticPod struct {
	Spec struct {
		Containers []struct {
			Command      []string
			VolumeMounts []struct{ Name, MountPath string }
		}
		Volumes []struct {
			Name     string
			HostPath struct{ Path string }
		}
	}
}

// startPod runs the command of a manifest. As in a container, its volumes are mount points and the rest of /var/lib is empty and
// read-only. A variable such as ETCD_NAME=… replaces the corresponding flag.
func (n *node) startPod(manifest string, variables ...string) *testkit.Process {
	n.t.Helper()
	text, err := os.ReadFile(n.path("/etc/kubernetes/manifests/" + manifest))
	check(n.t, err)
	var p staticPod
	check(n.t, yaml.Unmarshal(text, &p))
	container, mounts := p.Spec.Containers[0], "mount -t tmpfs tmpfs /var/lib\n"
	for _, m := range container.VolumeMounts {
		for _, v := range p.Spec.Volumes {
			if v.Name == m.Name && strings.HasPrefix(m.MountPath, "/var/lib/") {
				mounts += fmt.Sprintf("mkdir -p %[1]s %[2]s; mount --bind %[1]s %[2]s\n", n.path(v.HostPath.Path), m.MountPath)
			}
		}
	}
	for _, variable := range variables {
		name, _, _ := strings.Cut(strings.TrimPrefix(variable, "ETCD_"), "=")
		flag := "--" + strings.ToLower(strings.ReplaceAll(name, "_", "-")) + "="
		container.Command = slices.DeleteFunc(container.Command, func(arg string) bool { return strings.HasPrefix(arg, flag) })
	}
	cmd := n.command(slices.Concat([]string{"unshare", "-m", "sh", "-ec", mounts + `mount -o remount,ro /var/lib; exec "$0"/"$@"`, n.bin}, container.Command)...)
	cmd.Env = append(cmd.Env, variables...)
	return testkit.Spawn(n.t, cmd)
}

// succeeds repeats commands until they succeed, while p runs.
func (n *node) succeeds(p *testkit.Process, commands string) (out string) {
	n.t.Helper()
	p.Eventually(n.name+" can run "+commands, func() (err error) {
		out, err = n.try(commands)
		return err
	})
	return out
}

// startStores starts the members of nodes and waits for the readiness probe of their manifests.
func startStores(nodes ...*node) {
	for _, n := range nodes {
		n.store = n.startPod("etcd.yaml")
	}
	for _, n := range nodes {
		n.storeReady()
	}
}

func (n *node) storeReady() {
	n.t.Helper()
	n.succeeds(n.store, "curl -fsS -m 5 http://127.0.0.1:2381/readyz")
}

// curl is the start of a command that calls the API server of the node as an admin.
const curl = "curl -sS -m 60 --cacert /etc/kubernetes/pki/ca.crt --cert admin.certificate --key admin.key -H Content-Type:application/json "

func (n *node) startAPI() {
	n.t.Helper()
	n.api = n.startPod("kube-apiserver.yaml")
	n.succeeds(n.api, curl+"-f https://ADDRESS:6443/readyz https://ADDRESS:6443/api/v1/namespaces/default")
}
