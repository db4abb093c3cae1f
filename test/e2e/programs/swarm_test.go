package programs

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// swarmHost is a host of a swarm: an engine with an address of its own.
type swarmHost struct {
	s       *fixture.TestCluster
	name    string
	address string
	net     string // pid of a process in its network namespace; empty: that of the test
	daemon  *testkit.Process
}

// newHosts makes n engines with addresses of a network between them. The first shares the network namespace of the cluster.
func newHosts(s *fixture.TestCluster, n int) (hosts []*swarmHost) {
	s.T.Helper()
	sh := func(script string) {
		s.T.Helper()
		if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
			s.T.Fatalf("%s: %v\n%s", script, err, out)
		}
	}
	s.T.Cleanup(func() { // after the engines, which leave mounts behind
		mounts, err := os.ReadFile("/proc/self/mounts")
		testkit.Check(s.T, err)
		lines := strings.Split(string(mounts), "\n")
		for _, line := range slices.Backward(lines) {
			if f := strings.Fields(line); len(f) > 1 && strings.HasPrefix(f[1], s.Dir) {
				testkit.Check(s.T, syscall.Unmount(f[1], syscall.MNT_DETACH))
			}
		}
	})
	sh("ip link add hosts type bridge; ip addr add 10.77.0.1/24 dev hosts; ip link set hosts up")
	for i := range n {
		h := &swarmHost{s: s, name: fmt.Sprintf("host%d", i+1), address: fmt.Sprintf("10.77.0.%d", i+1)}
		if i > 0 {
			other := testkit.Spawn(s.T, exec.Command("unshare", "--net", "sh", "-c", "ip link set lo up && echo apart && exec sleep 1000"))
			other.AwaitLog("apart")
			h.net = fmt.Sprint(other.Pid())
			sh(fmt.Sprintf("ip link add port%d type veth peer name eth0 netns %s; ip link set port%[1]d master hosts up; nsenter -t %[2]s -n sh -ec 'ip addr add %[3]s/24 dev eth0; ip link set eth0 up'", i, h.net, h.address))
		}
		h.start()
		hosts = append(hosts, h)
	}
	return hosts
}

func (h *swarmHost) command(name string, args ...string) *exec.Cmd {
	args = append([]string{"--uts", "sh", "-c", `hostname "$0" && exec "$@"`, h.name, name}, args...)
	if h.net != "" {
		return exec.Command("nsenter", append([]string{"-t", h.net, "-n", "unshare"}, args...)...)
	}
	return exec.Command("unshare", args...)
}

func (h *swarmHost) socket() string { return "unix://" + h.s.Path(h.name+".sock") }

func (h *swarmHost) start() {
	h.s.T.Helper()
	cmd := h.command("dockerd", "--bridge=none", "--iptables=false", "--ip6tables=false", "--storage-driver=vfs", "--data-root", h.s.Path(h.name), "--exec-root", h.s.Path(h.name+"-run"),
		"--pidfile", h.s.Path(h.name+".pid"), "--cgroup-parent", os.Getenv(clustertest.CgroupVariable), "-H", h.socket())
	h.daemon = testkit.Spawn(h.s.T, cmd)
	h.s.T.Cleanup(h.stop)
	h.daemon.AwaitLog("API listen on")
}

func (h *swarmHost) stop() {
	h.s.T.Helper()
	h.daemon.Signal(syscall.SIGTERM)
	select {
	case <-h.daemon.Done():
	case <-time.After(30 * time.Second):
		h.daemon.Kill()
	}
}

// docker runs docker's client at this engine, and returns what it prints.
func (h *swarmHost) docker(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, "docker", append([]string{"-H", h.socket()}, args...)...).CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (h *swarmHost) must(args ...string) string {
	h.s.T.Helper()
	out, err := h.docker(args...)
	if err != nil {
		h.s.T.Fatalf("docker %s on %s: %v\n%s\n%s", strings.Join(args, " "), h.name, err, out, h.daemon.Log.Tail())
	}
	return out
}

// issuer says who has issued the certificate of a node.
func (h *swarmHost) issuer() string {
	h.s.T.Helper()
	out := h.s.MustOpenSSL("x509", "-in", h.s.Path(h.name, "swarm", "certificates", "swarm-node.crt"), "-noout", "-issuer")
	return strings.TrimSpace(out)
}

// TestDockerSwarmKeepsServingWhileItsCAChanges: a swarm with a CA of its own moves to an authority, back, and to the authority again once that has another key, while its service answers.
func TestDockerSwarmKeepsServingWhileItsCAChanges(t *testing.T) {
	t.Parallel()
	requireDocker(t)
	if !clustertest.InNamespaces(t) {
		return
	}
	port := testkit.FreePort(t)
	url := fmt.Sprintf("https://10.77.0.1:%d", port)
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1, clustertest.Flags("--listen-cfssl", "swarm="+url)))
	s.Must("ca", "create", "swarm", "--mode", "self-signed", "--profiles", "swarm-node,server")
	hosts := newHosts(s, 2)
	first, second := hosts[0], hosts[1]
	manager := []string{"--docker", first.socket()}
	move := append([]string{"swarm", "move", "swarm", "--url", url}, manager...)
	leave := append([]string{"swarm", "leave", "swarm"}, manager...)
	s.Admin.Refused(move, "not a swarm manager", "not part of a swarm")
	first.must("swarm", "init", "--advertise-addr", first.address)
	second.join(first)
	asked := serve(s, hosts)

	// What cannot work changes nothing.
	s.Admin.Refused([]string{"swarm", "move", "swarm", "--url", url, "--docker", second.socket()}, "not a swarm manager")
	s.Admin.Refused(append([]string{"swarm", "move", "swarm", "--url", "https://10.77.0.1:1"}, manager...), "the swarm's leader cannot connect", "connection refused")
	s.Must("ca", "create", "strict", "--mode", "self-signed", "--profiles", "swarm-node,server", "--subject", "/O=Example/CN=strict", "--field", "organizationName=match")
	s.Admin.Refused(append([]string{"swarm", "move", "strict", "--url", url}, manager...), "organizationName")
	s.Must("ca", "create", "web", "--mode", "self-signed", "--profiles", "server")
	s.Admin.Refused(append([]string{"swarm", "move", "web", "--url", url}, manager...), "swarm-node")
	issued := func(by string) {
		t.Helper()
		for _, h := range hosts {
			if got := h.issuer(); got != "issuer=CN = "+by {
				t.Errorf("the certificate of %s: %s, want %s", h.name, got, by)
			}
		}
	}
	issued("swarm-ca")

	s.Must(move...)
	issued("swarm")
	s.Must(move...) // again, with nothing to do
	s.Admin.Refused([]string{"rotate", "ca", "swarm"}, "holdfast swarm leave swarm")
	s.Must(leave...)
	issued("swarm-ca")
	former := s.Must("ca", "show", "swarm", "--output", "ca")
	s.Must("rotate", "ca", "swarm")
	if s.Must("ca", "show", "swarm", "--output", "ca") == former {
		t.Error("the CA still has its previous key")
	}
	s.Must(move...)
	issued("swarm")
	for _, a := range asked {
		t.Logf("%d requests to the service on %s, %d failed", a.requests.Load(), a.host.name, a.failed.Load())
		if a.failed.Load() > 0 {
			t.Errorf("requests to the service on %s failed, want no failure", a.host.name)
		}
	}
}

// join takes a host into the swarm of a manager.
func (h *swarmHost) join(manager *swarmHost) {
	h.s.T.Helper()
	h.must("swarm", "join", "--token", manager.must("swarm", "join-token", "-q", "worker"), manager.address+":2377")
}

// asked counts the requests to a service on one host.
type asked struct {
	host             *swarmHost
	requests, failed atomic.Int64
}

// serve has a service on every host of the swarm, which is asked all the time.
func serve(s *fixture.TestCluster, hosts []*swarmHost) (all []*asked) {
	t := s.T
	t.Helper()
	testkit.Check(t, os.MkdirAll(s.Path("image"), 0o700))
	testkit.Check(t, os.WriteFile(s.Path("image", "main.go"), []byte("package main\n\nimport \"net/http\"\n\nfunc main() { panic(http.ListenAndServe(\":8080\", http.NotFoundHandler())) }\n"), 0o600))
	compile := exec.Command("go", "build", "-o", s.Path("image", "serve"), s.Path("image", "main.go"))
	compile.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := compile.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	layer, err := exec.Command("tar", "-c", "-C", s.Path("image"), "serve").Output()
	testkit.Check(t, err)
	for _, h := range hosts {
		load := exec.Command("docker", "-H", h.socket(), "import", "-", "serve:1")
		load.Stdin = bytes.NewReader(layer)
		if out, err := load.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	hosts[0].must("service", "create", "--detach", "--name", "serve", "--mode", "global", "--network", "host", "--no-resolve-image", "serve:1", "/serve")
	client := &http.Client{Timeout: 5 * time.Second}
	ask := func(h *swarmHost) error {
		r, err := client.Get("http://" + h.address + ":8080/")
		if err == nil {
			r.Body.Close()
		}
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	t.Cleanup(stop)
	for _, h := range hosts {
		testkit.Until(t, "the service runs on "+h.name, func() bool { return ask(h) == nil })
		a := &asked{host: h}
		all = append(all, a)
		go func() {
			pause := time.NewTicker(20 * time.Millisecond)
			defer pause.Stop()
			for ctx.Err() == nil {
				if a.requests.Add(1); ask(h) != nil {
					a.failed.Add(1)
				}
				<-pause.C
			}
		}()
	}
	return all
}
