package standby

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// The standby follows after a restart of the member at each step, or is off for all of them.
func TestFollowThroughRotation(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	for _, keepRoot := range []bool{false, true} {
		t.Run(fmt.Sprint("keepRoot=", keepRoot), func(t *testing.T) {
			t.Parallel()
			a := newHost(t, "a").serve()
			on, off := standbyOf(a, "on"), standbyOf(a, "off")
			off.stop()
			for _, step := range []string{"stage", "apply", "finish"} {
				a.rotate(step, keepRoot)
				a.stop()
				a.serve()
				on.catchUp(a)
			}
			must(t, off.follow(false))
			off.catchUp(a)
			off.mustTakeOver(false)
		})
	}
}

func TestTakeOverDuringRotation(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	for _, steps := range [][]string{{"stage"}, {"stage", "apply"}} {
		t.Run(steps[len(steps)-1], func(t *testing.T) {
			t.Parallel()
			a := newHost(t, "a").serve()
			b := standbyOf(a, "b")
			mustCall(a, api.RotateSecret, api.Empty{})
			for _, step := range steps {
				a.rotate(step, false)
			}
			b.mustTakeOver(false)
			wantText(t, a.setReadOnly(admintypes.ReadOnlyChange{}), "has taken over and is running")
			c := standbyOf(b, "c")
			for _, step := range []string{"stage", "apply", "finish"}[len(steps):] {
				b.rotate(step, false)
			}
			c.catchUp(b)
		})
	}
}

func TestStandbyLearnsMembers(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	a2 := newHost(t, "a2").join(a)
	a3 := newHost(t, "a3").join(a)
	inprocess.Settle(a, a2, a3)
	b.await("it knows them", func(s admintypes.StandbyStatus) bool {
		return slices.Contains(s.From, a2.endpoint()) && slices.Contains(s.From, a3.endpoint())
	})
	b.stop()
	a.stop() // the only member on its command line
	must(t, b.follow(false))
	b.catchUp(a2)
}

func TestStandbyFindsSuccessorOfLostCluster(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	a := newHost(t, "a").serve()
	b, c := standbyOf(a, "b"), standbyOf(a, "c")
	testkit.Until(t, "host b knows the other standby", func() bool {
		o, _ := hostcert.ReadOrigin(filepath.Join(b.Dir, hostcert.OriginFile))
		return len(o.Standbys) == 2
	})
	a.stop()
	taken := c.mustTakeOver(true)
	b.await("it names the successor", func(s admintypes.StandbyStatus) bool {
		return strings.Contains(fmt.Sprint(s), "to follow cluster "+taken.Cluster)
	})
	if done := b.reseed(); done.Cluster != taken.Cluster {
		t.Errorf("the standby follows cluster %s, want %s", done.Cluster, taken.Cluster)
	}
}

// The certificate is renewed after two thirds of its lifetime, also without a public port.
func TestRenew(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	b.stop()
	a.stop()
	for _, c := range []struct {
		after   time.Duration
		public  bool
		renewed bool
	}{{17, true, false}, {21, true, true}, {38, true, false}, {42, false, true}} {
		a.Env.Now = func() time.Time { return time.Now().Add(c.after * 24 * time.Hour) }
		b.Env.Now = a.Env.Now
		if !c.public {
			a.Config.Advertise.Host = "localhost"
			a.Config.Listen.Public = nil
			must(t, os.Remove(filepath.Join(b.Dir, hostcert.OriginFile)))
		}
		a.serve()
		before, _, err := hostcert.In(b.Dir).Pair()
		must(t, err)
		testkit.Until(t, "host b reaches the member", func() bool { // which renews its own certificate first
			members, err := (&access{env: b.Env}).refresh(t.Context(), b.from)
			return err == nil && len(members) == 1
		})
		after, _, err := hostcert.In(b.Dir).Pair()
		must(t, err)
		if after.Equal(before) == c.renewed || after.Subject.CommonName != "b" {
			t.Errorf("after %d days: %v until %v, before until %v", c.after, after.Subject, after.NotAfter, before.NotAfter)
		}
		a.stop()
	}
}

func TestMetrics(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	url := "https://" + inprocess.Address(t)
	b := standbyOf(a, "b", func(c *config.Config) {
		var err error
		c.Listen.Metrics, err = config.ParseURLs(url)
		must(t, err)
	})
	own, err := authn.OutboundConfig(authn.Outbound{CAFile: b.from.CAFile, CertFile: b.from.CertFile, KeyFile: b.from.KeyFile}, authn.Env{Now: time.Now})
	must(t, err)
	scrape := func(c *tls.Config) (string, error) {
		client := &http.Client{Transport: &http.Transport{TLSClientConfig: c, DisableKeepAlives: true}}
		resp, err := client.Get(url + "/metrics")
		if err != nil {
			return "", err
		}
		text, err := io.ReadAll(resp.Body)
		return string(text), errors.Join(err, resp.Body.Close())
	}
	shows := func(line string) {
		testkit.Until(t, line, func() bool { text, _ := scrape(own); return strings.Contains(text, "\n"+line+"\n") })
	}
	shows("holdfast_standby_connected 1")
	shows("holdfast_standby_problems 0")
	rules, err := os.ReadFile("../../../deploy/prometheus/alerts.yaml")
	must(t, err)
	served, err := scrape(own)
	must(t, err)
	for _, name := range regexp.MustCompile(`holdfast_standby_\w+`).FindAllString(string(rules), -1) {
		if !strings.Contains(served, "\n"+name+" ") {
			t.Errorf("an alert rule uses %s, which is not served", name)
		}
	}
	anonymous := own.Clone()
	anonymous.Certificates = nil
	if text, err := scrape(anonymous); err == nil {
		t.Errorf("served without a certificate:\n%s", text)
	}
	a.stop()
	shows("holdfast_standby_connected 0")
	b.mustTakeOver(true) // the member gets the port
	shows("holdfast_backup_scheduled 0")
}

func TestReadLeafIgnoresPendingRenewal(t *testing.T) {
	t.Parallel()
	file := testca.New(t, "ca").Issue("standby").CertFile()
	must(t, os.WriteFile(file+".renewed", []byte("pending"), 0o600))
	if leaf := readLeaf(file); leaf == nil || leaf.Subject.CommonName != "standby" {
		t.Error("readLeaf did not return the installed certificate")
	}
	if readLeaf(file+".missing") != nil {
		t.Error("readLeaf returned a certificate for a missing file")
	}
}

func TestPromotedStandbyIsNotReportedAsExpiring(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	testkit.Until(t, "the cluster lists the standby", func() bool { return len(a.cluster().Standbys) == 1 })
	leaf, _, err := hostcert.In(b.Dir).Pair()
	must(t, err)
	b.mustTakeOver(false)
	b.stop()
	ahead := time.Until(leaf.NotAfter) - time.Hour
	b.Env.Now = func() time.Time { return time.Now().Add(ahead) }
	for _, need := range b.serve().cluster().Needs {
		if strings.Contains(need.What, "has not been renewed; it was requested") {
			t.Errorf("status reports %q", need.What)
		}
	}
}
