package programs

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// engine is a dockerd in namespaces of its own: /run is its own, because dockerd looks for plugins there only, and its processes end with the test.
type engine struct {
	*fixture.TestCluster
	inner          string // a process in the namespaces
	port           int
	daemon, plugin *insider
}

// insider is a program in the engine's namespaces. It is the child of nsenter, which does not pass signals on.
type insider struct {
	*testkit.Process
	t     *testing.T
	inner *os.Process // unlike a process ID, it never names another process later
}

func (i *insider) signal(s syscall.Signal) {
	i.t.Helper()
	testkit.Check(i.t, i.inner.Signal(s))
}

// requireDocker fails the test unless it can run dockerd.
func requireDocker(t *testing.T) {
	t.Helper()
	fixture.RequireRoot(t)
	fixture.Require(t, "dockerd", "containerd", "docker", "unshare", "nsenter", "pgrep")
}

func newEngine(t *testing.T, s *fixture.TestCluster) *engine {
	t.Helper()
	e := &engine{TestCluster: s, port: testkit.FreePort(t)}
	e.Must("ca", "create", "docker", "--mode", "self-signed", "--profiles", "docker-engine,docker-client")
	e.Must("cert", "issue", "docker", "--profile", "docker-engine", "--name", "engine", "--host", "127.0.0.1", "--out", e.Path("engine"))
	var trusted []byte
	for _, name := range []string{"team", "stray"} { // authorities with a root above them
		e.Must("ca", "create", name)
		e.client(name, name+"-client")
		more, err := os.ReadFile(e.Path(name+"-client", "ca.pem"))
		testkit.Check(t, err)
		trusted = append(trusted, more...)
	}
	own, err := os.ReadFile(e.Path("engine", "ca.pem"))
	testkit.Check(t, err)
	testkit.Check(t, os.WriteFile(e.Path("trusted.pem"), append(trusted, own...), 0o600))
	testkit.Check(t, os.WriteFile(e.Path("team.yaml"), []byte(e.Must("ca", "show", "team", "--output", "renew")), 0o600))
	for _, name := range []string{"team-client", "stray-client"} {
		testkit.Check(t, os.WriteFile(e.Path(name, "ca.pem"), own, 0o600)) // by which docker verifies the engine
	}
	outer := testkit.Spawn(t, exec.Command("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--propagation", "private",
		"sh", "-c", "mount -t tmpfs tmpfs /run && echo mounted && exec sleep 1000"))
	if !fixture.LogsWithin(outer, "mounted", 10*time.Second) {
		t.Fatalf("this test needs namespaces: %s", outer.Log)
	}
	pid, err := exec.Command("pgrep", "-P", fmt.Sprint(outer.Pid())).Output()
	testkit.Check(t, err)
	e.inner = strings.TrimSpace(string(pid))
	testkit.Check(t, os.WriteFile(e.Path("rules.yaml"), []byte("users: {ann: all, bob: read-only}\nothers: none\n"), 0o600))
	testkit.Check(t, os.WriteFile(e.Path("daemon.json"), []byte(`{"authorization-plugins": ["holdfast"]}`), 0o600))
	e.startPlugin()
	t.Cleanup(func() {
		made, err := filepath.Glob("/sys/fs/cgroup/*" + e.cgroup())
		for _, dir := range append(made, "/sys/fs/cgroup"+e.cgroup()) {
			os.Remove(dir)
		}
		testkit.Check(t, err)
	})
	e.startDaemon()
	return e
}

func (e *engine) startDaemon() {
	e.T.Helper()
	e.daemon = e.inside("dockerd", "--config-file", e.Path("daemon.json"), "--bridge=none", "--iptables=false", "--ip6tables=false", "--storage-driver=vfs",
		"--data-root", e.Path("docker"), "--exec-root", e.Path("run"), "--pidfile", e.Path("docker.pid"), "--cgroup-parent", e.cgroup(), "-H", e.socket(),
		"-H", fmt.Sprintf("tcp://127.0.0.1:%d", e.port), "--tlsverify", "--tlscacert", e.Path("trusted.pem"), "--tlscert", e.Path("engine", "cert.pem"), "--tlskey", e.Path("engine", "key.pem"))
	e.T.Cleanup(e.stopDaemon) // before it is killed and the namespaces end, so that it unmounts what it has mounted
	e.daemon.AwaitLog("API listen on")
}

func (e *engine) stopDaemon() {
	e.daemon.inner.Signal(syscall.SIGTERM) // it may have exited
	select {
	case <-e.daemon.Done():
	case <-time.After(30 * time.Second):
		e.T.Error("dockerd did not exit after SIGTERM")
	}
}

func (e *engine) cgroup() string { return fmt.Sprintf("/holdfast-e2e-%d-%d", os.Getpid(), e.port) }
func (e *engine) socket() string { return "unix://" + e.Path("docker.sock") }

// inside runs a program in the engine's namespaces.
func (e *engine) inside(args ...string) *insider {
	e.T.Helper()
	cmd := exec.Command("nsenter", append([]string{"--target", e.inner, "--mount", "--pid"}, args...)...)
	cmd.Env = append(os.Environ(), "HOME="+e.Admin.Path("home"))
	i := &insider{t: e.T, Process: testkit.Spawn(e.T, cmd)}
	testkit.Until(e.T, args[0]+" is started", func() bool {
		child, err := exec.Command("pgrep", "-P", fmt.Sprint(cmd.Process.Pid)).Output()
		if err != nil {
			return false
		}
		pid, err := strconv.Atoi(strings.TrimSpace(string(child)))
		if err == nil {
			i.inner, err = os.FindProcess(pid)
		}
		return err == nil
	})
	e.T.Cleanup(func() { i.inner.Kill() })
	return i
}

func (e *engine) startPlugin() {
	e.T.Helper()
	e.plugin = e.inside(clustertest.Binary(e.T), "docker", "authz", e.Path("engine"), e.Path("team.yaml"), "--rules", e.Path("rules.yaml"), "--grace", "3s")
	e.plugin.AwaitLog("serving dockerd")
}

// client issues a certificate for somebody.
func (e *engine) client(authority, name string) {
	e.T.Helper()
	e.Must("cert", "issue", authority, "--profile", "docker-client", "--name", name, "--out", e.Path(name))
}

// docker runs docker's client as somebody at a port; as nobody it is root at the engine's own socket.
func (e *engine) docker(who string, port int, args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	e.T.Cleanup(cancel)
	host := e.socket()
	env := []string{"PATH=" + os.Getenv("PATH"), "HOME=" + e.Admin.Path("home")}
	if who != "" {
		host = fmt.Sprintf("tcp://127.0.0.1:%d", port)
		env = append(env, "DOCKER_TLS_VERIFY=1", "DOCKER_CERT_PATH="+e.Path(who))
	}
	cmd := exec.CommandContext(ctx, "docker", append([]string{"-H", host}, args...)...)
	cmd.Env = env
	return cmd
}

// says runs docker's client and looks for a text in its output; a client that is refused fails.
func (e *engine) says(refused bool, want, who string, port int, args ...string) {
	e.T.Helper()
	out, err := e.docker(who, port, args...).CombinedOutput()
	if refused != (err != nil) || !strings.Contains(string(out), want) {
		e.T.Errorf("docker %s as %q: %v, without %q:\n%s", strings.Join(args, " "), who, err, want, out)
	}
}

// TestDockerRefusesRevokedAndUnauthorizedClients: a real dockerd refuses clients by rules, by revocations and while the cluster is away, and says why; and `holdfast proxy` in front of
// its socket cuts `docker events` when the certificate of who watches is revoked.
func TestDockerRefusesRevokedAndUnauthorizedClients(t *testing.T) {
	t.Parallel()
	requireDocker(t)
	e := newEngine(t, fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1)))
	for _, name := range []string{"ann", "bob", "eve", "carl"} {
		e.client("docker", name)
	}
	e.says(false, "many", "ann", e.port, "volume", "create", "many")
	e.says(false, "many", "bob", e.port, "volume", "ls")
	e.says(true, "this engine's rules do not allow bob to make this request (POST ", "bob", e.port, "volume", "create", "more")
	e.says(true, "this engine's rules do not allow eve to make this request", "eve", e.port, "ps")
	e.says(false, "more", "", 0, "volume", "create", "more")
	e.plugin.AwaitLog(`from="local socket"`)
	testkit.Check(t, os.WriteFile(e.Path("rules.yaml"), []byte("others: all"), 0o600))
	e.plugin.signal(syscall.SIGHUP)
	e.plugin.AwaitLog("reloaded the rules")
	e.says(false, "CONTAINER", "eve", e.port, "ps")

	// Several authorities: dockerd trusts all of them, and the plugin those that it follows.
	e.says(false, "CONTAINER", "team-client", e.port, "ps")
	e.says(true, "from a CA whose revocations this host does not track", "stray-client", e.port, "ps")
	e.Must("cert", "revoke", "team", "--name", "team-client")
	testkit.Until(t, "a client of the second authority is refused", func() bool {
		out, err := e.docker("team-client", e.port, "ps").CombinedOutput()
		return err != nil && strings.Contains(string(out), "the certificate is revoked")
	})

	proxyPort := testkit.FreePort(t)
	proxy := e.inside(clustertest.Binary(t), "proxy", e.Path("engine"), "--listen", fmt.Sprintf("127.0.0.1:%d", proxyPort), "--to", e.socket(), "--grace", "3s")
	proxy.AwaitLog("msg=serving")
	e.says(false, "many", "bob", proxyPort, "volume", "ls")
	e.containers(proxyPort)

	// Revoked while events are watched.
	for _, name := range []string{"bob", "carl"} {
		events := testkit.Spawn(t, e.docker(name, proxyPort, "events"))
		testkit.Until(t, "events are watched", func() bool {
			e.says(false, "", "", 0, "volume", "create", fmt.Sprintf("v%d", time.Now().UnixNano()))
			return events.Log.Contains("volume create")
		})
		begun := time.Now()
		e.Must("cert", "revoke", "docker", "--name", name)
		revoked := time.Now()
		select {
		case <-events.Done():
			t.Logf("docker events ended %.2f s after the revocation, %.2f s after the command for it began", time.Since(revoked).Seconds(), time.Since(begun).Seconds())
		case <-time.After(5 * time.Second): // a second, unless the machine is busy
			t.Error("docker events is still running, want it to end after the revocation")
		}
		testkit.Until(t, "the plugin refuses the revoked certificate", func() bool {
			out, err := e.docker(name, e.port, "ps").CombinedOutput()
			return err != nil && strings.Contains(string(out), "the certificate is revoked")
		})
		e.says(true, "", name, proxyPort, "ps")
	}

	// The cluster is away, and comes back.
	member := e.Members[0].Cmd.Process
	testkit.Check(t, member.Signal(syscall.SIGSTOP))
	defer member.Signal(syscall.SIGCONT)
	for _, port := range []int{e.port, proxyPort} {
		testkit.Until(t, "clients are refused while the cluster is away", func() bool {
			out, err := e.docker("ann", port, "ps").CombinedOutput()
			return err != nil && strings.Contains(string(out), "the Holdfast cluster is not responding")
		})
	}
	e.says(false, "CONTAINER", "", 0, "ps")
	testkit.Check(t, member.Signal(syscall.SIGCONT))
	testkit.Until(t, "clients are accepted again", func() bool { return e.docker("ann", e.port, "ps").Run() == nil })
	testkit.Until(t, "the proxy accepts clients again", func() bool { return e.docker("ann", proxyPort, "ps").Run() == nil })

	// The plugin is away: dockerd waits for it. Without it, the way back is the engine's configuration.
	e.stopPlugin()
	waiting := testkit.Spawn(t, e.docker("ann", e.port, "ps"))
	e.startPlugin()
	<-waiting.Done()
	if waiting.Wait() != nil {
		t.Errorf("a request did not wait for the plugin: %v\n%s", waiting.Wait(), waiting.Log)
	}
	e.stopPlugin()
	testkit.Check(t, os.WriteFile(e.Path("daemon.json"), []byte(`{}`), 0o600))
	e.daemon.signal(syscall.SIGHUP)
	testkit.Until(t, "dockerd serves without the plugin", func() bool { return e.docker("", 0, "ps").Run() == nil })
}

func (e *engine) stopPlugin() {
	e.T.Helper()
	e.plugin.signal(syscall.SIGTERM)
	<-e.plugin.Done()
}

// containers runs a program in a container whose input ends before its output, through the proxy.
func (e *engine) containers(proxyPort int) {
	e.T.Helper()
	testkit.Check(e.T, os.MkdirAll(e.Path("image"), 0o700))
	source := "package main\n\nimport (\n\t\"fmt\"\n\t\"io\"\n\t\"os\"\n)\n\nfunc main() {\n\tall, err := io.ReadAll(os.Stdin)\n\tfmt.Println(len(all), \"bytes\", err)\n}\n"
	testkit.Check(e.T, os.WriteFile(e.Path("image", "main.go"), []byte(source), 0o600))
	compile := exec.Command("go", "build", "-o", e.Path("image", "count"), e.Path("image", "main.go"))
	compile.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := compile.CombinedOutput(); err != nil {
		e.T.Fatalf("%v: %s", err, out)
	}
	layer, err := exec.Command("tar", "-c", "-C", e.Path("image"), "count").Output()
	testkit.Check(e.T, err)
	load := e.docker("", 0, "import", "-", "count")
	load.Stdin = bytes.NewReader(layer)
	if out, err := load.CombinedOutput(); err != nil {
		e.T.Fatalf("%v: %s", err, out)
	}
	run := func(who string) (string, error) {
		cmd := e.docker(who, proxyPort, "run", "--rm", "-i", "--network", "none", "count", "/count")
		cmd.Stdin = strings.NewReader("hello")
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	if out, err := run(""); err != nil {
		e.T.Logf("this machine runs no containers, so those are not tried: %s", out)
		return
	}
	if out, err := run("ann"); err != nil || out != "5 bytes <nil>\n" {
		e.T.Errorf("the container printed %q (%v), want 5 bytes", out, err)
	}
}
