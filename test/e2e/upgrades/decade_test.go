package upgrades

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
	"holdfast.dev/holdfast/test/upgrade"
)

const (
	year = 365 * 24 * time.Hour
	// decadeStep is just below the shortest lifetime, so that no certificate expires within a step.
	decadeStep = 28 * 24 * time.Hour
)

// decade is a cluster whose programs run for ten years on the laboratory clock, without a restart.
type decade struct {
	*fixture.TestCluster
	clock   *clustertest.Clock
	began   time.Time
	serving *clustertest.Host // the member whose address the stock clients have
	standby *clustertest.Host
	plugin  fixture.HostProgram
	web     *tls.Config             // what the stock clients of the CA web have loaded
	clients map[string]func() error // each sends its requests once, without retries
	renewed []string                // the certificate files that Holdfast's programs maintain
}

var withDiscovery = clustertest.Listen(clustertest.ConsulHTTP, clustertest.Gossip)

func newDecade(t *testing.T, start time.Time) *decade {
	t.Parallel()
	fixture.Require(t, "openssl")
	c := clustertest.New(t, clustertest.Server, 3, withDiscovery)
	return &decade{TestCluster: fixture.WithClients(t, c), clock: c.UseClock(start), began: start, serving: c.Members[1], clients: map[string]func() error{}}
}

// TestDecade lets time pass under running programs. A step cannot be longer than decadeStep, so the
// gate runs only the first year of the new cluster, and then the failover and the restores.
func TestDecade(t *testing.T) {
	t.Parallel()
	t.Run("new", decadeOfNewCluster)
	if sample.Full() {
		t.Run("released", decadeOfReleasedCluster)
	}
}

// decadeOfNewCluster replaces the founder in year 1, so that no member has the root key.
func decadeOfNewCluster(t *testing.T) {
	d := newDecade(t, time.Now())
	d.Start()
	testkit.Check(t, os.WriteFile(d.Path("code"), []byte(d.Must("backup", "recovery", "create")), 0o600))
	testkit.Check(t, os.Mkdir(d.Path("backups"), 0o700))
	d.Must("backup", "schedule", d.Path("backups"), "--log-every", "1s")
	d.Must("ca", "create", "web", "--san", "dns:**.example.com", "--san", "ip:127.0.0.1")
	d.startPrograms()

	d.runUntil(year/2, nil)
	founder := d.Members[0]
	d.AddMember()
	d.Forget(founder)
	d.Admin.Retry("member", "remove", founder.Name) // refused until the new member has been connected for a while
	<-founder.Done()
	d.Settle()
	d.finish(nil, "")
	record.Figure(t, "decade", "A new cluster ran for %d days in steps of 28 days, and no client failed.", d.day())
}

// decadeOfReleasedCluster begins with the data of 755b44de, whose issuers and CAs last five years.
func decadeOfReleasedCluster(t *testing.T) {
	golden := filepath.Join("..", "..", "upgrade", "testdata", "format-5-released", "server-list")
	var written upgrade.Record
	text, err := os.ReadFile(golden + ".json")
	testkit.Check(t, err)
	testkit.Check(t, json.Unmarshal(text, &written))
	d := newDecade(t, written.Written.Add(time.Minute))
	testkit.Check(t, upgrade.Unpack(golden+".tar.gz", d.Dir))
	testkit.Check(t, os.Rename(d.Path("files", "code"), d.Path("code")))
	founder := d.Members[0]
	founder.Name, founder.DataDir = "golden", d.Path("data")
	var list []string
	for _, m := range d.Members {
		list = append(list, fmt.Sprintf("%q", m.Name+"="+m.Address(clustertest.Public)))
		m.Flags = append(m.Flags, "--config", d.Path("files", "holdfast.yaml"), "--seal-kek", "file:"+d.Path("files", "kek"))
	}
	text, err = os.ReadFile(d.Path("files", "holdfast.yaml"))
	testkit.Check(t, err)
	text = regexp.MustCompile(`members: \[.*\]`).ReplaceAll(text, []byte("members: ["+strings.Join(list, ", ")+"]"))
	testkit.Check(t, os.WriteFile(d.Path("files", "holdfast.yaml"), text, 0o600))
	for _, m := range d.Members {
		m.Launch()
	}
	for _, m := range d.Members {
		m.AwaitReady()
	}
	testkit.Check(t, os.WriteFile(d.Path("policy.yaml"), []byte(`{sans: ["dns:**.example.com", "ip:127.0.0.1"], life: 30d}`), 0o600))
	d.Must("ca", "policy", "web", "--set", "policy.yaml")
	d.startPrograms()

	// The admin's only task is to replace the copies of ca.pem, a year before the announced date.
	announcement := regexp.MustCompile(`^CA (\w+) was extended.* until (\S+)$`)
	var replaced []string
	d.finish(func(s admintypes.Status) {
		for _, advice := range s.Advice {
			m := announcement.FindStringSubmatch(advice.What)
			if m == nil {
				continue
			}
			expiry, err := time.Parse(time.DateOnly, m[2])
			testkit.Check(t, err)
			if left := expiry.Sub(d.clock.Now()); left < year {
				t.Fatalf("day %d: %q was announced less than a year ahead", d.day(), advice.What)
			} else if left < year+decadeStep {
				d.loadWebCA()
				d.Admin.Retry("ca", "confirm", m[1]) // the agent reports its file after the renewal
				replaced = append(replaced, m[1])
			}
		}
	}, "new-issuers")
	if slices.Sort(replaced); !slices.Equal(replaced, []string{"closed", "web"}) {
		t.Errorf("status asked for the copies of %q, want closed and web", replaced)
	}
	record.Figure(t, "decade", "A cluster of 755b44de ran for %d days, and needed only new copies of its named CAs' ca.pem.", d.day())
}

func (d *decade) day() int { return int(d.clock.Now().Sub(d.began).Hours() / 24) }

// startPrograms starts everything that depends on the cluster.
func (d *decade) startPrograms() {
	d.standby = d.NewStandby("standby")
	withDiscovery(d.standby)
	d.standby.Start()
	d.Must("access", "add", "app", "--etcd-rw", "/app/", "--consul-kv-rw", "app/", "--consul-token", "--out", "app")
	d.Must("cert", "issue", "web", "--profile", "server", "--name", "site.example.com", "--host", "site.example.com,127.0.0.1", "--out", "site")
	for _, dir := range []string{"app", "site"} {
		d.NewHost(dir).Spawn("cert", "agent", d.Path(dir))
	}
	d.plugin = fixture.KMSPlugin(d.TestCluster)
	testkit.Eventually(d.T, "the KMS plugin serves", d.plugin.Works)
	d.clients[d.plugin.Name] = d.plugin.Works
	d.renewed = []string{d.standby.Path("identity", "cert.pem"), d.Path("app", "cert.pem"), d.Path("site", "cert.pem"), d.Path("kms", "identity.pem")}
	d.addStoreClients()
	d.addSiteClients()
	d.addACMEClient()
	d.addConsulClient()
}

// finish runs the rest of the decade, and restores the backups of year 1. inYear7 is what a restore
// must then do with the cluster CA.
func (d *decade) finish(attend func(admintypes.Status), inYear7 string) {
	d.runUntil(year-decadeStep, attend)
	testkit.Eventually(d.T, "the backups are copied", func() error { // retention may delete a file meanwhile
		testkit.Check(d.T, os.RemoveAll(d.Path("year-1")))
		return os.CopyFS(d.Path("year-1"), os.DirFS(d.Path("backups")))
	})
	d.runUntil(sample.Pick(year-decadeStep, 5*year+year/2), attend)
	d.failOver()
	d.runUntil(sample.Pick(year, 10*year), attend)
	d.restoreIn(7, inYear7)
	d.restoreIn(16, "new-root")
}

// runUntil steps the clock until the cluster has the given age. attend, if not nil, gets each status.
func (d *decade) runUntil(age time.Duration, attend func(admintypes.Status)) {
	for {
		var s admintypes.Status
		if err := testkit.PollSlowly(d.T.Context(), 3*time.Minute, func() error { return d.caughtUp(&s) }); err != nil {
			d.T.Fatalf("day %d: %v", d.day(), err)
		}
		if attend != nil {
			attend(s)
		}
		d.useClients("after the renewals")
		if d.clock.Now().Sub(d.began) >= age {
			d.T.Logf("day %d: the certificate records have %d bytes", d.day(), s.CASize)
			return
		}
		if d.clock.Step(decadeStep); d.day()%365 < 28 {
			d.T.Logf("day %d", d.day())
		}
		d.useClients("right after a step")
	}
}

// useClients requires every client to succeed at its first attempt.
func (d *decade) useClients(when string) {
	for _, name := range slices.Sorted(maps.Keys(d.clients)) {
		if err := d.clients[name](); err != nil {
			d.T.Fatalf("day %d, %s: %s fails: %v", d.day(), when, name, err)
		}
	}
}

// caughtUp returns nil when the programs have done the work of the last step: every certificate outlasts
// the next step, no rotation waits for members, and status passes. Until then, status may report that
// backups and renewals are 28 days late.
func (d *decade) caughtUp(s *admintypes.Status) error {
	next := d.clock.Now().Add(decadeStep + time.Hour)
	for _, name := range d.renewed {
		text, err := os.ReadFile(name)
		testkit.Check(d.T, err)
		chain, err := pemfile.Certificates(text, pemfile.Known)
		testkit.Check(d.T, err)
		if chain[0].NotAfter.Before(next) {
			return fmt.Errorf("%s expires at %v", name, chain[0].NotAfter)
		}
	}
	out, err := d.Run("status", "--check", "--output", "json")
	if err != nil {
		return err
	}
	*s = admintypes.Status{}
	testkit.Check(d.T, json.Unmarshal([]byte(out), s))
	for _, m := range s.Members {
		if m.Certificate == nil || m.Certificate.NotAfter.Before(next) {
			return fmt.Errorf("member %s has the certificate %+v", m.Name, m.Certificate)
		}
	}
	if p := s.Backups.Progress; p == nil || d.clock.Now().Sub(p.State) > decadeStep/2 {
		return fmt.Errorf("the backups have reached %+v", p)
	}
	return nil
}

// failOver follows docs/cluster/failover.md. Clients may fail until it returns.
func (d *decade) failOver() {
	d.standby.Must("standby", "promote", "--data-dir", d.standby.DataDir, "--code-file", "code")
	d.serving, d.Admin = d.standby, d.standby
	d.plugin.Knows(d.T, "former:")
	for _, m := range d.Members {
		testkit.Check(d.T, m.Stop())
	}
	d.renewed = d.renewed[1:] // the standby has become a member
	testkit.Eventually(d.T, "the Consul agent has followed", d.clients["the client of the Consul agent"])
}

// restoreIn restores the backups of year 1 in a later year. want is what verify must predict for the
// cluster CA.
func (d *decade) restoreIn(n int, want string) {
	c := clustertest.New(d.T, clustertest.Server, 1)
	r := &decade{TestCluster: fixture.WithClients(d.T, c), clock: c.UseClock(d.began.Add(time.Duration(n)*year - year/2)), serving: c.Admin}
	for _, command := range [][]string{{"backup", "verify"}, {"restore", "--data-dir", c.Admin.DataDir, "--name", c.Admin.Name}} {
		var got struct{ ClusterCA string }
		testkit.Check(d.T, json.Unmarshal([]byte(c.Must(append(command, d.Path("year-1"), "--code-file", d.Path("code"), "--output", "json")...)), &got))
		if got.ClusterCA != want {
			d.T.Errorf("year %d: %s reports %q for the cluster CA, want %q", n, command[0], got.ClusterCA, want)
		}
	}
	c.Admin.Start()
	c.Must("access", "add", "app", "--out", "app")
	trusted := d.Path(clusterCopy)
	if want == "new-root" {
		trusted = r.Path("app", "ca.pem")
	}
	testkit.Check(d.T, r.opensslGet(c.Admin.Address(clustertest.Client), "/version", "-CAfile", trusted, "-cert", "app/cert.pem", "-cert_chain", "app/cert.pem", "-key", "app/key.pem"))
	if got := c.Get("/app/0"); got != "v" {
		d.T.Errorf("year %d: the restored key is %q, want v", n, got)
	}
	testkit.Check(d.T, c.Admin.Stop())
}
