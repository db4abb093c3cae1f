//go:build kubernetes

package apiserver

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"sigs.k8s.io/yaml"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// inside is the directory of the test, for the process that runs in namespaces of its own.
const inside = "HOLDFAST_KUBEADM_DIR"

// address is that of the control plane, on a network that only the test has.
const address = "10.77.0.1"

// TestKubeadm has a real kubeadm write the manifests of a control plane from deploy/kubernetes, and runs what they say: the store and the API
// server. kubeadm wants its directories and an address that is not loopback, so this happens in namespaces of the test's own.
func TestKubeadm(t *testing.T) {
	if os.Getuid() != 0 {
		t.Fatal("kubeadm needs root")
	}
	for name, scenario := range map[string]func(*testing.T){"local": replaceLocalEtcd, "external": useExternalStore} {
		t.Run(name, func(t *testing.T) {
			if os.Getenv(inside) != "" {
				scenario(t)
				return
			}
			dir := nodePrograms(t, "holdfast")
			check(t, os.Symlink(program(t, "holdfast"), filepath.Join(dir, "holdfast")))
			check(t, os.Symlink(program(t, "etcd"), filepath.Join(dir, "real-etcd")))
			cmd := exec.Command("/proc/self/exe", "-test.run=^TestKubeadm$/^"+name+"$", "-test.v")
			cmd.Env = append(os.Environ(), inside+"="+dir, "HOME="+t.TempDir(), "XDG_CONFIG_HOME=")
			cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET}
			out, err := cmd.CombinedOutput()
			if err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
				t.Fatalf("%v\n%s", err, out)
			}
		})
	}
}

// host is the machine as kubeadm sees it.
type host struct {
	t   *testing.T
	dir string
}

func newHost(t *testing.T) *host {
	h := &host{t, os.Getenv(inside)}
	for _, line := range []string{
		"ip link set lo up", "ip link add test0 type veth peer name test1", "ip link set test1 up", "ip addr add " + address + "/24 dev test0", "ip link set test0 up", "ip route add default dev test0",
		"mount -t tmpfs tmpfs /etc", "mount -t tmpfs tmpfs /var/lib",
	} {
		words := strings.Fields(line)
		run(t, words[0], words[1:]...)
	}
	return h
}

func (h *host) program(name string) string { return filepath.Join(h.dir, name) }

// configure writes kubeadm's configuration from one that people are given, with the place of this test.
func (h *host) configure(name string, change ...string) string {
	h.t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "..", "deploy", "kubernetes", name))
	check(h.t, err)
	node := "localAPIEndpoint: {advertiseAddress: " + address + "}\nnodeRegistration: {name: node1}\n"
	release := strings.TrimSpace(run(h.t, h.program("kubeadm"), "version", "-o", "short"))
	all := strings.Replace(string(text), "\netcd:\n", "\nkubernetesVersion: "+release+"\netcd:\n", 1)
	if before, after, ok := strings.Cut(all, "kind: InitConfiguration\n"); ok {
		all = before + "kind: InitConfiguration\n" + node + after
	} else {
		all += "---\napiVersion: kubeadm.k8s.io/v1beta4\nkind: InitConfiguration\n" + node
	}
	file := filepath.Join(h.t.TempDir(), "kubeadm.yaml")
	check(h.t, os.WriteFile(file, []byte(strings.NewReplacer(change...).Replace(all)), 0o600))
	run(h.t, h.program("kubeadm"), "config", "validate", "--config", file)
	return file
}

func (h *host) phase(config string, phase ...string) {
	h.t.Helper()
	run(h.t, h.program("kubeadm"), slices.Concat([]string{"init", "phase"}, phase, []string{"--config", config})...)
}

// pod is what the test reads of a manifest.
type pod struct {
	Spec struct {
		SecurityContext struct{ RunAsUser *int }
		Containers      []struct {
			Command []string
			Image   string
		}
	}
}

// commands returns what docs/cluster/containers.md has below a mark.
func (h *host) commands(mark string, change ...string) string {
	h.t.Helper()
	return documented(h.t, "containers.md", mark, change...)
}

// shell runs commands as people type them.
func (h *host) shell(commands string) {
	h.t.Helper()
	cmd := exec.Command("sh", "-e")
	cmd.Stdin, cmd.Env = strings.NewReader(commands), append(os.Environ(), "PATH="+h.dir+":"+os.Getenv("PATH"))
	if out, err := cmd.CombinedOutput(); err != nil {
		h.t.Fatalf("%v\n%s\n%s", err, commands, out)
	}
}

// start runs the program of a manifest that kubeadm has written; instead, if it is given, in its place.
func (h *host) start(manifest string, instead ...string) (*testkit.Process, pod) {
	h.t.Helper()
	text, err := os.ReadFile("/etc/kubernetes/manifests/" + manifest)
	check(h.t, err)
	var p pod
	check(h.t, yaml.Unmarshal(text, &p))
	command := slices.Clone(p.Spec.Containers[0].Command)
	copy(command, instead)
	return testkit.Spawn(h.t, exec.Command(h.program(command[0]), command[1:]...)), p
}

// ready waits until the API server says that it works, which needs the store.
func (h *host) ready(p *testkit.Process) {
	h.t.Helper()
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	p.Eventually("the API server is ready", func() error { return answers(client, "https://"+address+":6443/readyz") })
}

func answers(client *http.Client, url string) error {
	r, err := client.Get(url)
	if err != nil {
		return err
	}
	defer r.Body.Close()
	if r.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, r.Status)
	}
	return nil
}

// replaceLocalEtcd begins with the control plane that kubeadm makes by default, and puts Holdfast in its etcd's place.
func replaceLocalEtcd(t *testing.T) {
	h := newHost(t)
	patch, err := os.ReadFile("../../../deploy/kubernetes/patches/etcd.yaml")
	check(t, err)
	check(t, os.MkdirAll("/etc/kubernetes/patches", 0o755))
	check(t, os.WriteFile("/etc/kubernetes/patches/etcd.yaml", patch, 0o644))
	config := h.configure("kubeadm.yaml")
	h.phase(h.configure("kubeadm.yaml", "imageRepository: localhost", "", "imageTag:", "#", "extraArgs:", "", "- name: seal-kek", "", "value: file:/etc/kubernetes/pki/etcd/sealing.key", ""), "etcd", "local")
	h.phase(config, "certs", "all")
	h.phase(config, "control-plane", "apiserver")

	etcd, _ := h.start("etcd.yaml", "real-etcd")
	api, _ := h.start("kube-apiserver.yaml")
	h.ready(api)
	stopStore(t, etcd)
	h.shell(h.commands("from kubeadm's etcd", "NODE", "node1", "ADDRESS", address, "kubeadm.yaml", config, "/root/", t.TempDir()))

	store, p := h.start("etcd.yaml")
	if user := p.Spec.SecurityContext.RunAsUser; user == nil || *user != 0 || !strings.HasPrefix(p.Spec.Containers[0].Image, "localhost/etcd:") {
		t.Errorf("kubeadm has written %+v, want user 0 and the image localhost/etcd", p)
	}
	for _, probe := range []string{"/readyz", "/livez"} { // those of the manifest
		store.Eventually(probe+" succeeds", func() error { return answers(http.DefaultClient, "http://127.0.0.1:2381"+probe) })
	}
	h.ready(api) // the same process: it has waited
	stopAPI(t, api)
	stopStore(t, store)

	again, _ := h.start("etcd.yaml") // with the key and the data that the volumes keep
	again.AwaitLog(clustertest.ReadyLine)
	out := run(t, h.program("etcdctl"), "--endpoints=https://127.0.0.1:2379", "--cacert=/etc/kubernetes/pki/etcd/ca.crt", "--cert=/etc/kubernetes/pki/etcd/healthcheck-client.crt",
		"--key=/etc/kubernetes/pki/etcd/healthcheck-client.key", "get", "--prefix", "/registry/namespaces/", "--keys-only")
	if !strings.Contains(out, "/registry/namespaces/kube-system") {
		t.Errorf("after a restart the store has %q, want the namespace kube-system", out)
	}
	stopStore(t, again)
}

// useExternalStore gives the API server the rights that the page names, and no others.
func useExternalStore(t *testing.T) {
	h := newHost(t)
	store := testkit.Spawn(t, exec.Command(h.program("holdfast"), "server", "--data-dir", filepath.Join(t.TempDir(), "data"), "--advertise-host", address))
	store.AwaitLog(clustertest.ReadyLine)
	certificate := filepath.Join(t.TempDir(), "kube-apiserver")
	h.shell(h.commands("rights of an API server", "--out kube-apiserver", "--out "+certificate))
	check(t, os.MkdirAll("/etc/kubernetes/pki", 0o755))
	run(t, "cp", "-r", certificate, "/etc/kubernetes/pki/holdfast")
	config := h.configure("kubeadm-external.yaml", "store1.example.com", address, "      - https://store2.example.com:2379\n", "", "      - https://store3.example.com:2379\n", "")
	h.phase(config, "certs", "all")
	h.phase(config, "control-plane", "apiserver")
	api, _ := h.start("kube-apiserver.yaml")
	h.ready(api)
	out := run(t, h.program("etcdctl"), "--endpoints=https://"+address+":2379", "--cacert=/etc/kubernetes/pki/holdfast/ca.pem", "--cert=/etc/kubernetes/pki/holdfast/cert.pem",
		"--key=/etc/kubernetes/pki/holdfast/key.pem", "compact", "2") // as the API server does every five minutes
	if !strings.Contains(out, "compacted revision 2") {
		t.Errorf("got %q, want compacted revision 2", out)
	}
	stopAPI(t, api)
	stopStore(t, store)
}
