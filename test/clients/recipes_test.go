package clients

import (
	"cmp"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

const recipesPage = "../../docs/start/recipes.md"

// recipe is a section of the page, with its row of the page's table.
type recipe struct {
	connectsTo, afterRenewal string
	access                   string   // the `access add` command, or "" if the program needs no subject
	blocks                   []string // the other code blocks
}

// runner runs the program of a recipe.
type runner struct {
	needs string // programs in PATH
	// start starts the program. Each call of the result makes the program do its job with new data,
	// which is named after the round, and waits until it has done so.
	start func(*trial) func(round string)
}

var runners = map[string]runner{
	"kube-apiserver":  {"kube-apiserver", tryKubeAPIServer},
	"Patroni":         {"patroni", tryPatroni},
	"CoreDNS":         {"coredns", tryCoreDNS},
	"RabbitMQ":        {"rabbitmq-server", tryRabbitMQ},
	"SeaweedFS":       {"weed", trySeaweedFS},
	"etcdctl":         {"etcdctl", tryEtcdctl},
	"Traefik":         {"haproxy traefik", tryTraefik},
	"Prometheus":      {"haproxy prometheus", tryPrometheus},
	"vmagent":         {"haproxy vmagent", tryVMAgent},
	"consul-template": {"haproxy consul-template", tryConsulTemplate},
	"OpenTofu":        {"haproxy tofu", tryOpenTofu},
	"Vault":           {"vault", tryVault},
	"Nomad":           {"nomad", tryNomad},
	"HAProxy":         {"haproxy", tryHAProxy},
}

// afterRenewal has the actions that the page's table may name.
var afterRenewal = map[string]func(*daemon){
	"Nothing":        func(*daemon) {},
	"Send `SIGHUP`":  func(d *daemon) { d.Signal(syscall.SIGHUP) },
	"Send `SIGUSR1`": func(d *daemon) { d.Signal(syscall.SIGUSR1) },
	"Restart": func(d *daemon) {
		_ = d.Stop() // the exit code after SIGTERM differs between programs
		d.Process = d.spawn()
	},
}

func documentedRecipes(t *testing.T) map[string]recipe {
	text, err := os.ReadFile(recipesPage)
	check(t, err)
	recipes, sections := map[string]recipe{}, strings.Split(string(text), "\n## ")
	for _, section := range sections[1:] {
		name, _, _ := strings.Cut(section, "\n")
		row := regexp.MustCompile(`(?m)^\| \[` + regexp.QuoteMeta(name) + `\].* \| (.*) \| (.*) \|$`).FindStringSubmatch(sections[0])
		if row == nil {
			t.Fatalf("the table of %s has no row for %s", recipesPage, name)
		}
		r := recipe{connectsTo: strings.ToLower(row[1]), afterRenewal: row[2]}
		for _, block := range regexp.MustCompile("(?s)```\\w*\n(.*?)```").FindAllStringSubmatch(section, -1) {
			if strings.HasPrefix(block[1], "holdfast access add ") {
				r.access = block[1]
			} else {
				r.blocks = append(r.blocks, block[1])
			}
		}
		recipes[name] = r
	}
	if rows := strings.Count(sections[0], "\n| ["); rows != len(recipes) {
		t.Fatalf("the table of %s has %d rows, want one for each of the %d sections", recipesPage, rows, len(recipes))
	}
	return recipes
}

func TestEveryRecipeHasARunner(t *testing.T) {
	t.Parallel()
	recipes := documentedRecipes(t)
	if got, want := slices.Sorted(maps.Keys(runners)), slices.Sorted(maps.Keys(recipes)); !slices.Equal(got, want) {
		t.Errorf("there are runners for %q, want one for each recipe: %q", got, want)
	}
	for name, r := range recipes {
		if afterRenewal[r.afterRenewal] == nil {
			t.Errorf("the action of %s is %q, want one of %q", name, r.afterRenewal, slices.Sorted(maps.Keys(afterRenewal)))
		}
	}
}

// A prefix matches bytes, so "tofu/web" would also cover the keys of a project named webshop.
func TestNoRecipeReachesIntoAnotherPrefix(t *testing.T) {
	t.Parallel()
	flags := regexp.MustCompile(`--(etcd|consul-kv)-r[ow] (\S+)`)
	owners := map[string]string{}
	for name, r := range documentedRecipes(t) {
		for _, flag := range flags.FindAllStringSubmatch(r.access, -1) {
			prefix := flag[1] + " " + flag[2]
			if !strings.HasSuffix(prefix, "/") && !strings.HasSuffix(prefix, ".") {
				t.Errorf("%s has the prefix %s, want it to end with a separator", name, prefix)
			}
			for other, owner := range owners {
				if strings.HasPrefix(prefix, other) || strings.HasPrefix(other, prefix) {
					t.Errorf("the prefix %s of %s overlaps %s of %s", prefix, name, other, owner)
				}
			}
			owners[prefix] = name
		}
	}
}

// gateRecipes are the recipes that the gate runs, half for each API.
var gateRecipes = []string{"kube-apiserver", "Patroni", "CoreDNS", "etcdctl", "Prometheus", "consul-template", "Vault", "HAProxy"}

// TestRecipes runs each program through a failover and a renewal. Each recipe runs in a network
// namespace that has only a loopback interface, so programs can use their default ports, and reach
// nothing else.
func TestRecipes(t *testing.T) {
	needsRealPrograms(t)
	fixture.RequireRoot(t)
	recipes := documentedRecipes(t)
	for _, name := range sample.Pick(gateRecipes, slices.Sorted(maps.Keys(recipes))) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Require(t, strings.Fields(runners[name].needs)...)
			if !clustertest.InNamespaces(t) {
				return
			}
			tr := newTrial(t, recipes[name])
			work := runners[name].start(tr)
			work("started")
			tr.killLeader()
			work("failover")
			tr.renew()
			work("renewed")
		})
	}
}

// trial is the cluster for one recipe, whose addresses and directories are those of the test. The
// site's agent is the leader.
type trial struct {
	*site
	recipe
	credentials string // the directory of the certificate that carries the program's requests
	issuer      string // the CA of that certificate
	daemons     []*daemon
	tls         *tls.Config // for the test's requests to the program
}

// daemon is a process that must keep running.
type daemon struct {
	*testkit.Process
	spawn func() *testkit.Process
}

// balancerAddress replaces the page's address of the load balancer.
const balancerAddress = "127.0.0.1:8501"

// newTrial starts a cluster and what the recipe connects to, and runs the `access add` command.
func newTrial(t *testing.T, r recipe) *trial {
	usesAgent, usesBalancer := strings.Contains(r.connectsTo, "local agent"), strings.Contains(r.connectsTo, "load balancer")
	var ports []clustertest.Port
	if usesAgent {
		ports = append(ports, clustertest.ConsulHTTP, clustertest.Gossip)
	} else if usesBalancer {
		ports = append(ports, clustertest.ConsulHTTP)
	}
	c := clustertest.Start(t, clustertest.Server, 3, clustertest.Listen(ports...))
	tr := &trial{site: &site{c, t, c.Leader()}, recipe: r, issuer: "client"}
	for dir := c.Dir; strings.HasPrefix(dir, os.TempDir()); dir = filepath.Dir(dir) {
		check(t, os.Chmod(dir, 0o755)) // some programs run as another user
	}

	// The leader comes first, so that a program which uses the first address loses its member.
	first := slices.Index(c.Members, tr.agent)
	members := slices.Concat(c.Members[first:], c.Members[:first])
	pairs := []string{"/etc/", c.Path("etc") + "/", "holdfast.example.com:8501", balancerAddress}
	for i, m := range members {
		pairs = append(pairs, fmt.Sprintf("10.0.0.%d:2379", i+1), m.Address(clustertest.Client))
	}
	local := strings.NewReplacer(pairs...)
	tr.blocks = nil
	for _, block := range r.blocks {
		tr.blocks = append(tr.blocks, local.Replace(block))
	}
	if args := strings.Fields(local.Replace(r.access)); len(args) > 0 {
		tr.credentials = args[slices.Index(args, "--out")+1]
		check(t, os.MkdirAll(filepath.Dir(tr.credentials), 0o755)) // the program's package creates it
		c.Must(args[1:]...)
	}
	if usesBalancer {
		tr.startBalancer(members)
	}
	if usesAgent {
		agent := c.NewAgent("app1")
		agent.SetPort(clustertest.ConsulHTTP, 8500)
		agent.SetPort(clustertest.DNS, 8600)
		agent.Start()
		tr.credentials, tr.issuer = agent.Path("identity"), "agent"
	}
	return tr
}

// haproxyDefaults begins a configuration of HAProxy.
const haproxyDefaults = `global
  maxconn 100
defaults
  timeout connect 5s
  timeout client 1h
  timeout server 1h
  option redispatch 1
`

// startBalancer gives each connection to the Consul API to the next member.
func (tr *trial) startBalancer(members []*clustertest.Host) {
	config := haproxyDefaults + "listen members\n  bind " + balancerAddress + "\n  balance roundrobin\n"
	for _, m := range members {
		config += fmt.Sprintln("  server", m.Name, m.Address(clustertest.ConsulHTTP))
		m.Eventually("the leader has seen the new node", func() error {
			var checks json.RawMessage
			err := m.Call(clustertest.ConsulHTTP, "GET /v1/health/node/"+m.Name, nil, &checks)
			return cmp.Or(err, contains(string(checks), "serfHealth"))
		})
	}
	testkit.Spawn(tr.t, tr.command("haproxy", "-f", tr.write("balancer.cfg", config))).Eventually("the load balancer listens", func() error {
		conn, err := net.Dial("tcp", balancerAddress)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// killLeader kills the leader, which stays down.
func (tr *trial) killLeader() {
	tr.Leader().Kill()
	tr.agent = tr.Leader()
	tr.Admin = tr.agent
}

// renew renews the certificate, does what the page says, and revokes the previous certificate. The
// revocation closes its connections, as its expiry would.
func (tr *trial) renew() {
	previous, err := os.ReadFile(filepath.Join(tr.credentials, "cert.pem"))
	check(tr.t, err)
	tr.Must("cert", "renew", tr.credentials)
	for _, d := range tr.daemons {
		afterRenewal[tr.afterRenewal](d)
	}
	tr.Must("cert", "revoke", tr.issuer, "--cert", tr.write("previous.pem", string(previous)), "--reason", "superseded")
}

// serve starts a daemon. It calls command again for a restart.
func (tr *trial) serve(command func() *exec.Cmd) *daemon {
	d := &daemon{spawn: func() *testkit.Process { return testkit.Spawn(tr.t, command()) }}
	d.Process = d.spawn()
	tr.daemons = append(tr.daemons, d)
	return d
}

// run is like serve, for a command that needs no environment.
func (tr *trial) run(program string, arguments ...string) *daemon {
	return tr.serve(func() *exec.Cmd { return tr.command(program, arguments...) })
}

// eventually waits until probe succeeds. It fails as soon as a daemon has exited.
func (tr *trial) eventually(what string, probe func() error) {
	tr.t.Helper()
	testkit.Eventually(tr.t, what, func() error {
		for _, d := range tr.daemons {
			if !d.Running() {
				return testkit.Permanent(fmt.Errorf("%s has exited", d))
			}
		}
		return probe()
	})
}

// fetch sends a request, such as "GET http://127.0.0.1/", to a program. Headers are pairs of a name
// and a value. It returns an error unless the request succeeds.
func (tr *trial) fetch(request, body string, headers ...string) (string, error) {
	method, url, _ := strings.Cut(request, " ")
	r, err := http.NewRequest(method, url, strings.NewReader(body))
	check(tr.t, err)
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	client := http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{TLSClientConfig: tr.tls, DisableKeepAlives: true}}
	response, err := client.Do(r)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode >= 300 {
		err = fmt.Errorf("%s: %s", response.Status, text)
	}
	return string(text), err
}

// expect repeats a request until it succeeds with a response that contains want, and returns that
// response.
func (tr *trial) expect(want, request, body string, headers ...string) (response string) {
	tr.t.Helper()
	tr.eventually(fmt.Sprintf("%s returns %q", request, want), func() (err error) {
		if response, err = tr.fetch(request, body, headers...); err != nil {
			return err
		}
		return contains(response, want)
	})
	return response
}

func contains(text, want string) error {
	if !strings.Contains(text, want) {
		return fmt.Errorf("got %.500q, want %q in it", text, want)
	}
	return nil
}

// webServer is an instance of the service "web". It answers with a metric that is named after its
// round.
type webServer struct {
	*httptest.Server
	visited atomic.Bool
}

// registerWeb starts a web server, and makes it the only instance of the service "web".
func (tr *trial) registerWeb(round string, tags ...string) *webServer {
	web := new(webServer)
	web.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		web.visited.Store(true)
		fmt.Fprintln(w, round, 1)
	}))
	tr.t.Cleanup(web.Close)
	service := object{"Service": "web", "Port": web.Listener.Addr().(*net.TCPAddr).Port, "Tags": tags}
	tr.eventually("the service is registered", func() error {
		return tr.agent.Call(clustertest.ConsulHTTP, "PUT /v1/catalog/register", object{"Node": "web1", "Address": "127.0.0.1", "Service": service}, nil)
	})
	return web
}
