package clustertest

import (
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Port names a listener of a host. In the mode Server, it is the suffix of a --listen flag.
type Port string

// The ports that the harness uses. A test may name others.
const (
	Client     Port = "client"
	Peer       Port = "peer" // also the RPC port of a Consul server
	Public     Port = "public"
	ConsulHTTP Port = "consul"
	DNS        Port = "dns"
	Gossip     Port = "gossip"
	Metrics    Port = "metrics"
)

// ReadyLine is what a member logs when it begins to serve.
const ReadyLine = "ready to serve client requests"

type role int

const (
	member role = iota
	agent
	standby
)

// Host is a member, an agent or a standby, with its own user. Its exported fields may change before
// any start.
type Host struct {
	*testkit.Process // the latest process, or nil

	Name    string
	Dir     string // contains the data directory and the user's home
	DataDir string
	IP      string
	// Binary is the program to run. The default is the binary under test. A program named etcd or
	// consul gets no subcommand, so it may be the original.
	Binary string
	Flags  []string       // follow the harness's flags, and therefore override them
	Env    []string       // for the server and for commands
	Config map[string]any // overrides the keys of a Consul agent's file; nil removes a key
	// ClientTLS, if set, replaces the admin's certificates in requests to this host.
	ClientTLS *tls.Config

	c       *Cluster
	role    role
	initial int // the size of the cluster that this member bootstraps, or 0
	ports   sync.Map
	web     webClient
}

// NewHost lays out a host that is not among the Members, such as the target of a restore.
func (c *Cluster) NewHost(name string) *Host {
	c.t.Helper()
	h := &Host{Name: name, Dir: c.Path("hosts", name), IP: "127.0.0.1", Config: map[string]any{}, c: c}
	h.DataDir = h.Path("data")
	testkit.Check(c.t, os.MkdirAll(h.Path("home"), 0o700))
	c.t.Cleanup(h.web.close)
	return h
}

// Flags returns a function for New and Start that adds flags.
func Flags(flags ...string) func(*Host) {
	return func(h *Host) { h.Flags = append(h.Flags, flags...) }
}

// Listen returns a function for New and Start that enables optional ports in the mode Server.
func Listen(ports ...Port) func(*Host) {
	return func(h *Host) {
		for _, p := range ports {
			address := h.URL(p)
			if p == DNS || p == Gossip {
				address = h.Address(p)
			}
			h.Flags = append(h.Flags, "--listen-"+string(p), address)
		}
	}
}

// String returns the name of the host.
func (h *Host) String() string { return h.Name }

// Path returns a path below Dir.
func (h *Host) Path(names ...string) string { return filepath.Join(h.Dir, filepath.Join(names...)) }

// Port returns the number of a port, which stays reserved while the host is down.
func (h *Host) Port(p Port) int {
	number, ok := h.ports.Load(p)
	if !ok {
		number, _ = h.ports.LoadOrStore(p, testkit.FreePort(h.c.t))
	}
	return number.(int)
}

// SetPort assigns the number of a port.
func (h *Host) SetPort(p Port, number int) { h.ports.Store(p, number) }

// Address returns the IP address and number of a port.
func (h *Host) Address(p Port) string { return fmt.Sprint(h.IP, ":", h.Port(p)) }

// URL returns the URL of a port.
func (h *Host) URL(p Port) string {
	if h.plaintext() {
		return "http://" + h.Address(p)
	}
	return "https://" + h.Address(p)
}

func (h *Host) isConsulAgent() bool { return h.c.Mode == Consul || h.role == agent }

func (h *Host) plaintext() bool { return h.isConsulAgent() || h.c.Mode == Etcd && h.c.CA == nil }

func (h *Host) binary() string {
	if h.Binary != "" {
		return h.Binary
	}
	if h.c.clock != nil {
		return LabBinary(h.c.t)
	}
	return Binary(h.c.t)
}

// Launch starts the host's server without waiting. The flags apply only to this start.
func (h *Host) Launch(flags ...string) {
	h.c.t.Helper()
	if h.Running() {
		h.c.t.Fatalf("%s is already running", h)
	}
	h.web.close()
	h.Process = h.Spawn(append(h.Args(), flags...)...)
}

// Start is like Launch, but waits until the host serves. A member needs a quorum for that.
func (h *Host) Start(flags ...string) {
	h.c.t.Helper()
	h.Launch(flags...)
	h.AwaitReady()
}

// AwaitReady waits until a member or an agent serves, or a standby follows.
func (h *Host) AwaitReady() {
	h.c.t.Helper()
	switch {
	case h.role == standby:
		h.AwaitLog("the standby is following the cluster")
	case h.isConsulAgent():
		h.Eventually(h.Name+" reads the catalog", func() error { return h.Call(ConsulHTTP, "GET /v1/catalog/nodes", nil, nil) })
	default:
		h.AwaitLog(ReadyLine)
	}
}

// Command returns a command of the host's binary, in the environment of the host's user.
func (h *Host) Command(args ...string) *exec.Cmd {
	cmd := exec.Command(h.binary(), args...)
	cmd.Dir, cmd.Env = h.c.Dir, append(Environment(), "HOME="+h.Path("home"))
	if h.isConsulAgent() {
		cmd.Env = append(cmd.Env, "CONSUL_HTTP_ADDR="+h.Address(ConsulHTTP), "CONSUL_HTTP_TOKEN="+h.c.Token)
	}
	if h.c.clock != nil {
		cmd.Env = append(cmd.Env, "HOLDFAST_LAB_CLOCK="+h.c.clock.file)
	}
	cmd.Env = append(cmd.Env, h.Env...)
	return cmd
}

// Environment returns the variables that programs inherit from a test.
func Environment() (env []string) {
	for _, name := range []string{"PATH", "TMPDIR", "GODEBUG", "GORACE", "GOCOVERDIR"} {
		if value, ok := os.LookupEnv(name); ok {
			env = append(env, name+"="+value)
		}
	}
	return env
}

// Spawn starts a long-running command, such as a plugin.
func (h *Host) Spawn(args ...string) *testkit.Process {
	h.c.t.Helper()
	return testkit.Spawn(h.c.t, h.Command(args...))
}

// Run runs a command, and returns the result of testkit.Output.
func (h *Host) Run(args ...string) (string, error) { return testkit.Output(h.Command(args...)) }

// Must runs a command that must succeed, and returns its standard output.
func (h *Host) Must(args ...string) string {
	h.c.t.Helper()
	out, err := h.Run(args...)
	testkit.Check(h.c.t, err)
	return out
}

// Retry repeats a command until it succeeds, and returns its standard output.
func (h *Host) Retry(args ...string) (out string) {
	h.c.t.Helper()
	testkit.Eventually(h.c.t, "a command succeeds on "+h.Name, func() (err error) {
		out, err = h.Run(args...)
		return err
	})
	return out
}

// Refused runs a command that must fail and print each of wants.
func (h *Host) Refused(args []string, wants ...string) {
	h.c.t.Helper()
	out, err := h.Run(args...)
	if err == nil {
		h.c.t.Fatalf("%q succeeded on %s, want an error:\n%s", args, h, out)
	}
	for _, want := range wants {
		if !strings.Contains(out, want) {
			h.c.t.Fatalf("the error does not contain %q: %v", want, err)
		}
	}
}
