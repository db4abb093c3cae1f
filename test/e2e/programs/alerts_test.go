package programs

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// prometheus is a real one that scrapes a cluster as docs/cluster/alerts.md has it.
type prometheus struct {
	t   *testing.T
	url string
	p   *testkit.Process
}

func newPrometheus(t *testing.T, s *fixture.TestCluster, targets []int) *prometheus {
	t.Helper()
	s.Must("cert", "issue", "client", "--name", "prometheus", "--out", s.Path("prometheus"))
	rules, err := filepath.Abs("../../../deploy/prometheus/alerts.yaml")
	testkit.Check(t, err)
	var list []string
	for _, port := range targets {
		list = append(list, fmt.Sprintf("127.0.0.1:%d", port))
	}
	config, err := json.Marshal(map[string]any{
		"global":     map[string]string{"evaluation_interval": "1s"},
		"rule_files": []string{rules},
		"scrape_configs": []any{map[string]any{
			"job_name": "holdfast", "scrape_interval": "1s", "scheme": "https", "static_configs": []any{map[string]any{"targets": list}},
			"tls_config": map[string]string{"ca_file": s.Path("prometheus", "ca.pem"), "cert_file": s.Path("prometheus", "cert.pem"), "key_file": s.Path("prometheus", "key.pem")},
		}},
	})
	testkit.Check(t, err)
	testkit.Check(t, os.WriteFile(s.Path("prometheus.yaml"), config, 0o600))
	port := testkit.FreePort(t)
	cmd := exec.Command("prometheus", "--config.file", s.Path("prometheus.yaml"), "--storage.tsdb.path", s.Path("tsdb"), fmt.Sprintf("--web.listen-address=127.0.0.1:%d", port))
	return &prometheus{t, fmt.Sprintf("http://127.0.0.1:%d", port), testkit.Spawn(t, cmd)}
}

// active returns the alerts that are pending or firing, and since when.
func (p *prometheus) active() (map[string]time.Time, error) {
	resp, err := http.Get(p.url + "/api/v1/alerts")
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	var answer struct {
		Data struct {
			Alerts []struct {
				Labels   map[string]string
				ActiveAt time.Time
			}
		}
	}
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil {
		return nil, err
	}
	out := map[string]time.Time{}
	for _, a := range answer.Data.Alerts {
		if name := a.Labels["alertname"]; name != "HoldfastNoBackupSchedule" { // pending all the time
			out[name] = a.ActiveAt
		}
	}
	return out, nil
}

// scraped waits until Prometheus has metrics of so many members.
func (p *prometheus) scraped(members int) {
	p.t.Helper()
	p.p.Eventually("Prometheus has scraped all members", func() error {
		resp, err := http.Get(p.url + "/api/v1/query?query=" + url.QueryEscape(`holdfast_needs{reason="no-quorum"}`))
		var answer struct{ Data struct{ Result []any } }
		if err == nil {
			err = errors.Join(json.NewDecoder(resp.Body).Decode(&answer), resp.Body.Close())
		}
		if err == nil && len(answer.Data.Result) == members {
			return nil
		}
		return fmt.Errorf("got %d members (%v), want %d", len(answer.Data.Result), err, members)
	})
}

// wait waits until exactly these alerts are active, and returns when the last of them came.
func (p *prometheus) wait(after string, want ...string) (last time.Time) {
	p.t.Helper()
	slices.Sort(want)
	p.p.Eventually("the alerts match the state: "+after, func() error {
		active, err := p.active()
		var names []string
		last = time.Time{}
		for name, at := range active {
			names = append(names, name)
			if at.After(last) {
				last = at
			}
		}
		slices.Sort(names)
		if err == nil && slices.Equal(names, want) {
			return nil
		}
		return fmt.Errorf("got alerts %v (%v), want %v", names, err, want)
	})
	return last
}

// TestAlertsFireOnlyForTheirFault breaks a cluster under a real Prometheus: each fault has its alert, no fault has another one, and all end when it is mended.
func TestAlertsFireOnlyForTheirFault(t *testing.T) {
	t.Parallel()
	fixture.Require(t, "prometheus")
	config := filepath.Join(t.TempDir(), "holdfast.yaml")
	testkit.Check(t, os.WriteFile(config, []byte("limits:\n  quota-bytes: 4000000\n"), 0o600))
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 3, clustertest.Flags("--config", config), clustertest.Listen(clustertest.Metrics)))
	p := newPrometheus(t, s, s.Ports(clustertest.Metrics))
	p.scraped(3)
	for _, fault := range []struct {
		what        string
		cause, mend func()
		want        []string
	}{
		{"nothing", func() {}, func() {}, nil},
		{"a member is killed", func() { s.Members[2].Kill() }, s.Start, []string{"HoldfastDown", "HoldfastMemberSilent"}},
		{"two of three are killed", func() { s.Members[1].Kill(); s.Members[2].Kill() }, s.Start,
			[]string{"HoldfastDown", "HoldfastMemberSilent", "HoldfastMemberCutOff", "HoldfastNoQuorum"}},
		{"the store is full", func() {
			for i := 0; ; i++ {
				if _, err := s.Run("ctl", "put", fmt.Sprintf("fill/%d", i), strings.Repeat("x", 100_000)); err != nil {
					return
				}
			}
		}, func() {
			s.Must("ctl", "del", "--prefix", "fill/")
			var status struct{ Revision int64 }
			testkit.Check(t, json.Unmarshal([]byte(s.Must("status", "--output", "json")), &status))
			s.Must("ctl", "compact", fmt.Sprint(status.Revision))
			s.Must("ctl", "alarm", "disarm")
		}, []string{"HoldfastNoSpace", "HoldfastStoreFills"}},
		{"the cluster is made read-only", func() { s.Must("read-only", "on") }, func() { s.Must("read-only", "off") }, []string{"HoldfastReadOnly"}},
	} {
		fault.cause()
		from := time.Now()
		at := p.wait(fault.what, fault.want...)
		if len(fault.want) > 0 {
			t.Logf("%s: %s after %.1f s", fault.what, strings.Join(fault.want, ", "), max(at.Sub(from).Seconds(), 0))
		}
		fault.mend()
		p.wait(fault.what + ", and has recovered")
	}
}
