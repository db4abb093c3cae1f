package e2e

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
)

// engine is a dockerd in namespaces of its own: /run is its own, because dockerd looks for plugins there only, and its processes end with the test.
type engine struct {
	*secured
	inner          string // a process in the namespaces
	port           int
	daemon, plugin *insider
}

// insider is a program in the engine's namespaces. It is the child of nsenter, which does not pass signals on.
type insider struct {
	*process
	inner *os.Process // unlike a process ID, it never names another process later
}

func (i *insider) signal(s syscall.Signal) {
	i.t.Helper()
	check(i.t, i.inner.Signal(s))
}

// dockerTools skips the test where something is missing that it needs.
func dockerTools(t *testing.T) {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("only root can run dockerd")
	}
	t.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin:/sbin")
	for _, name := range []string{"dockerd", "containerd", "docker", "unshare", "nsenter", "pgrep"} {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("%s is missing: apt-get install docker.io util-linux procps", name)
		}
	}
}

func newEngine(t *testing.T, s *secured) *engine {
	t.Helper()
	e := &engine{secured: s, port: freePorts(t, 1)[0]}
	e.must("ca", "init", "docker", "--mode", "self-signed", "--profiles", "docker-engine,docker-client")
	e.must("ca", "issue", "docker", "--profile", "docker-engine", "--name", "engine", "--host", "127.0.0.1", "--out", e.path("engine"))
	var trusted []byte
	for _, name := range []string{"team", "stray"} { // authorities with a root above them
		e.must("ca", "init", name)
		e.client(name, name+"-client")
		more, err := os.ReadFile(e.path(name+"-client", "ca.pem"))
		check(t, err)
		trusted = append(trusted, more...)
	}
	own, err := os.ReadFile(e.path("engine", "ca.pem"))
	check(t, err)
	check(t, os.WriteFile(e.path("trusted.pem"), append(trusted, own...), 0o600))
	check(t, os.WriteFile(e.path("team.yaml"), []byte(e.must("ca", "show", "team", "--output", "renew")), 0o600))
	for _, name := range []string{"team-client", "stray-client"} {
		check(t, os.WriteFile(e.path(name, "ca.pem"), own, 0o600)) // by which docker verifies the engine
	}
	outer := launch(t, exec.Command("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--propagation", "private",
		"sh", "-c", "mount -t tmpfs tmpfs /run && echo mounted && exec sleep 1000"))
	if !outer.log.wait("mounted", 10*time.Second) {
		t.Skipf("no namespaces here: %s", outer.log)
	}
	pid, err := exec.Command("pgrep", "-P", fmt.Sprint(outer.cmd.Process.Pid)).Output()
	check(t, err)
	e.inner = strings.TrimSpace(string(pid))
	check(t, os.WriteFile(e.path("rules.yaml"), []byte("users: {ann: all, bob: read-only}\nothers: none\n"), 0o600))
	check(t, os.WriteFile(e.path("daemon.json"), []byte(`{"authorization-plugins": ["holdfast"]}`), 0o600))
	e.startPlugin()
	t.Cleanup(func() {
		made, err := filepath.Glob("/sys/fs/cgroup/*" + e.cgroup())
		for _, dir := range append(made, "/sys/fs/cgroup"+e.cgroup()) {
			os.Remove(dir)
		}
		check(t, err)
	})
	e.startDaemon()
	return e
}

func (e *engine) startDaemon() {
	e.t.Helper()
	e.daemon = e.inside("dockerd", "--config-file", e.path("daemon.json"), "--bridge=none", "--iptables=false", "--ip6tables=false", "--storage-driver=vfs",
		"--data-root", e.path("docker"), "--exec-root", e.path("run"), "--pidfile", e.path("docker.pid"), "--cgroup-parent", e.cgroup(), "-H", e.socket(),
		"-H", fmt.Sprintf("tcp://127.0.0.1:%d", e.port), "--tlsverify", "--tlscacert", e.path("trusted.pem"), "--tlscert", e.path("engine", "cert.pem"), "--tlskey", e.path("engine", "key.pem"))
	e.t.Cleanup(e.stopDaemon) // before it is killed and the namespaces end, so that it unmounts what it has mounted
	if !e.daemon.log.wait("API listen on", 60*time.Second) {
		e.t.Fatalf("dockerd does not run:\n%s", tail(e.daemon.log.String()))
	}
}

func (e *engine) stopDaemon() {
	e.daemon.inner.Signal(syscall.SIGTERM) // it may have exited
	select {
	case <-e.daemon.done:
	case <-time.After(30 * time.Second):
		e.t.Error("dockerd does not end")
	}
}

func (e *engine) cgroup() string { return fmt.Sprintf("/holdfast-e2e-%d", os.Getpid()) }
func (e *engine) socket() string { return "unix://" + e.path("docker.sock") }

// inside runs a program in the engine's namespaces.
func (e *engine) inside(args ...string) *insider {
	e.t.Helper()
	cmd := exec.Command("nsenter", append([]string{"--target", e.inner, "--mount", "--pid"}, args...)...)
	cmd.Env = append(os.Environ(), e.env(0)...)
	cmd.WaitDelay = 5 * time.Second // programs that dockerd has started have its output open
	i := &insider{process: launch(e.t, cmd)}
	within(e.t, args[0]+" is started", func() bool {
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
	e.t.Cleanup(func() { i.inner.Kill() })
	return i
}

func (e *engine) startPlugin() {
	e.t.Helper()
	e.plugin = e.inside(build(e.t).holdfast, "docker", "authz", e.path("engine"), e.path("team.yaml"), "--rules", e.path("rules.yaml"), "--grace", "3s")
	if !e.plugin.log.wait("serving dockerd", 20*time.Second) {
		e.t.Fatalf("the plugin does not run:\n%s", e.plugin.log)
	}
}

// client issues a certificate for somebody.
func (e *engine) client(authority, name string) {
	e.t.Helper()
	e.must("ca", "issue", authority, "--profile", "docker-client", "--name", name, "--out", e.path(name))
}

// docker runs docker's client as somebody at a port; as nobody it is root at the engine's own socket.
func (e *engine) docker(who string, port int, args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	e.t.Cleanup(cancel)
	host := e.socket()
	env := []string{"PATH=" + os.Getenv("PATH"), "HOME=" + e.path("home0")}
	if who != "" {
		host = fmt.Sprintf("tcp://127.0.0.1:%d", port)
		env = append(env, "DOCKER_TLS_VERIFY=1", "DOCKER_CERT_PATH="+e.path(who))
	}
	cmd := exec.CommandContext(ctx, "docker", append([]string{"-H", host}, args...)...)
	cmd.Env = env
	return cmd
}

// says runs docker's client and looks for a text in its output; a client that is refused fails.
func (e *engine) says(refused bool, want, who string, port int, args ...string) {
	e.t.Helper()
	out, err := e.docker(who, port, args...).CombinedOutput()
	if refused != (err != nil) || !strings.Contains(string(out), want) {
		e.t.Errorf("docker %s as %q: %v, without %q:\n%s", strings.Join(args, " "), who, err, want, out)
	}
}

// TestDocker: a real dockerd refuses clients by rules, by revocations and while the cluster is away, and says why; and `holdfast proxy` in front of
// its socket cuts `docker events` when the certificate of who watches is revoked.
func TestDocker(t *testing.T) {
	dockerTools(t)
	e := newEngine(t, newSecured(t, 1))
	for _, name := range []string{"ann", "bob", "eve", "carl"} {
		e.client("docker", name)
	}
	e.says(false, "many", "ann", e.port, "volume", "create", "many")
	e.says(false, "many", "bob", e.port, "volume", "ls")
	e.says(true, "this engine's rules do not allow bob to make this request (POST ", "bob", e.port, "volume", "create", "more")
	e.says(true, "this engine's rules do not allow eve to make this request", "eve", e.port, "ps")
	e.says(false, "more", "", 0, "volume", "create", "more")
	if !e.plugin.log.wait(`from="local socket"`, time.Second) {
		t.Errorf("the plugin has not logged what root did:\n%s", e.plugin.log)
	}
	check(t, os.WriteFile(e.path("rules.yaml"), []byte("others: all"), 0o600))
	e.plugin.signal(syscall.SIGHUP)
	if !e.plugin.log.wait("reloaded the rules", 10*time.Second) {
		t.Error("SIGHUP does nothing")
	}
	e.says(false, "CONTAINER", "eve", e.port, "ps")

	// Several authorities: dockerd trusts all of them, and the plugin those that it follows.
	e.says(false, "CONTAINER", "team-client", e.port, "ps")
	e.says(true, "from a CA whose revocations this host does not track", "stray-client", e.port, "ps")
	e.must("ca", "revoke", "team", "--name", "team-client")
	within(t, "a client of the second authority is refused", func() bool {
		out, err := e.docker("team-client", e.port, "ps").CombinedOutput()
		return err != nil && strings.Contains(string(out), "the certificate is revoked")
	})

	proxyPort := freePorts(t, 1)[0]
	proxy := e.inside(build(t).holdfast, "proxy", e.path("engine"), "--listen", fmt.Sprintf("127.0.0.1:%d", proxyPort), "--to", e.socket(), "--grace", "3s")
	if !proxy.log.wait("msg=serving", 20*time.Second) {
		t.Fatalf("the proxy does not run:\n%s", proxy.log)
	}
	e.says(false, "many", "bob", proxyPort, "volume", "ls")
	e.containers(proxyPort)

	// Revoked while events are watched.
	for _, name := range []string{"bob", "carl"} {
		events := launch(t, e.docker(name, proxyPort, "events"))
		within(t, "events are watched", func() bool {
			e.says(false, "", "", 0, "volume", "create", fmt.Sprintf("v%d", time.Now().UnixNano()))
			return strings.Contains(events.log.String(), "volume create")
		})
		begun := time.Now()
		e.must("ca", "revoke", "docker", "--name", name)
		revoked := time.Now()
		select {
		case <-events.done:
			t.Logf("docker events ended %.2f s after the revocation, %.2f s after the command for it began", time.Since(revoked).Seconds(), time.Since(begun).Seconds())
		case <-time.After(5 * time.Second): // a second, unless the machine is busy
			t.Error("docker events runs on with a revoked certificate")
		}
		within(t, "the plugin knows it too", func() bool {
			out, err := e.docker(name, e.port, "ps").CombinedOutput()
			return err != nil && strings.Contains(string(out), "the certificate is revoked")
		})
		e.says(true, "", name, proxyPort, "ps")
	}

	// The cluster is away, and comes back.
	member := e.members[0].cmd.Process
	check(t, member.Signal(syscall.SIGSTOP))
	defer member.Signal(syscall.SIGCONT)
	for _, port := range []int{e.port, proxyPort} {
		within(t, "clients are refused while the cluster is away", func() bool {
			out, err := e.docker("ann", port, "ps").CombinedOutput()
			return err != nil && strings.Contains(string(out), "the Holdfast cluster is not responding")
		})
	}
	e.says(false, "CONTAINER", "", 0, "ps")
	check(t, member.Signal(syscall.SIGCONT))
	within(t, "clients are let in again", func() bool { return e.docker("ann", e.port, "ps").Run() == nil })
	within(t, "by the proxy too", func() bool { return e.docker("ann", proxyPort, "ps").Run() == nil })

	// The plugin is away: dockerd waits for it. Without it, the way back is the engine's configuration.
	e.stopPlugin()
	waiting := launch(t, e.docker("ann", e.port, "ps"))
	e.startPlugin()
	<-waiting.done
	if waiting.err != nil {
		t.Errorf("a request did not wait for the plugin: %v\n%s", waiting.err, waiting.log)
	}
	e.stopPlugin()
	check(t, os.WriteFile(e.path("daemon.json"), []byte(`{}`), 0o600))
	e.daemon.signal(syscall.SIGHUP)
	within(t, "dockerd asks nobody any more", func() bool { return e.docker("", 0, "ps").Run() == nil })
}

func (e *engine) stopPlugin() {
	e.t.Helper()
	e.plugin.signal(syscall.SIGTERM)
	<-e.plugin.done
}

// containers runs a program in a container whose input ends before its output, through the proxy.
func (e *engine) containers(proxyPort int) {
	e.t.Helper()
	check(e.t, os.MkdirAll(e.path("image"), 0o700))
	source := "package main\n\nimport (\n\t\"fmt\"\n\t\"io\"\n\t\"os\"\n)\n\nfunc main() {\n\tall, err := io.ReadAll(os.Stdin)\n\tfmt.Println(len(all), \"bytes\", err)\n}\n"
	check(e.t, os.WriteFile(e.path("image", "main.go"), []byte(source), 0o600))
	compile := exec.Command("go", "build", "-o", e.path("image", "count"), e.path("image", "main.go"))
	compile.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := compile.CombinedOutput(); err != nil {
		e.t.Fatalf("%v: %s", err, out)
	}
	layer, err := exec.Command("tar", "-c", "-C", e.path("image"), "count").Output()
	check(e.t, err)
	load := e.docker("", 0, "import", "-", "count")
	load.Stdin = bytes.NewReader(layer)
	if out, err := load.CombinedOutput(); err != nil {
		e.t.Fatalf("%v: %s", err, out)
	}
	run := func(who string) (string, error) {
		cmd := e.docker(who, proxyPort, "run", "--rm", "-i", "--network", "none", "count", "/count")
		cmd.Stdin = strings.NewReader("hello")
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	if out, err := run(""); err != nil {
		e.t.Logf("this machine runs no containers, so those are not tried: %s", out)
		return
	}
	if out, err := run("ann"); err != nil || out != "5 bytes <nil>\n" {
		e.t.Errorf("%q, %v", out, err)
	}
}
