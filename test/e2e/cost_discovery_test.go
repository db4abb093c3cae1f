package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// crowdedService is a member with 50 instances of the service web, each on a node of its own, with two checks.
type crowdedService struct {
	*testCluster
	http      *http.Client
	base, dns string
}

func newCrowdedService(t *testing.T) *crowdedService {
	t.Helper()
	s := withClients(t, clustertest.Start(t, clustertest.Server, 1, clustertest.Listen(clustertest.ConsulHTTP, clustertest.DNS)))
	c := &crowdedService{testCluster: s, base: s.Admin.URL(clustertest.ConsulHTTP), dns: s.Admin.Address(clustertest.DNS)}
	conf, _ := c.issue("admin", "reader")
	c.http = &http.Client{Transport: &http.Transport{TLSClientConfig: conf, MaxIdleConnsPerHost: 16, DisableCompression: true}, Timeout: time.Minute}
	t.Cleanup(c.http.CloseIdleConnections)
	for i := range 50 {
		testkit.Eventually(t, "an instance is registered", func() error { return c.register(i, "passing") })
	}
	return c
}

func (c *crowdedService) ask(method, path, body string, into io.Writer) error {
	req, err := http.NewRequestWithContext(c.t.Context(), method, c.base+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if _, err = io.Copy(into, resp.Body); err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", path, resp.Status)
	}
	return err
}

func (c *crowdedService) register(i int, status string) error {
	return c.ask(http.MethodPut, "/v1/catalog/register", fmt.Sprintf(`{"Node":"n%02[1]d","Address":"10.0.0.%[1]d","NodeMeta":{"rack":"r%[2]d"},
		"Service":{"Service":"web","Port":80,"Tags":["t%[3]d"]},
		"Checks":[{"CheckID":"up","Name":"up","Status":"passing"},{"CheckID":"web","Name":"web","ServiceID":"web","Status":%[4]q}]}`, i, i%5, i%2, status), io.Discard)
}

// TestSharedResponsesMatchQueryAndState: answers are encoded once for all who ask the same, but nobody gets that of other parameters, or one from before a change.
func TestSharedResponsesMatchQueryAndState(t *testing.T) {
	t.Parallel()
	c := newCrowdedService(t)
	for round := range 6 {
		failing := round / 2 // so each question is also asked without a change in between
		if failing > 0 {
			check(t, c.register(failing, "critical"))
		}
		for path, want := range map[string]struct {
			entries int
			begins  string
		}{
			"health/service/web":                           {50, `[{"Node":{`},
			"health/service/web?pretty":                    {50, "[\n"},
			"catalog/service/web":                          {50, `[{"ID":"","Node":"n00"`},
			"catalog/service/web?near=n07":                 {50, `[{"ID":"","Node":"n07"`},
			"health/service/web?passing":                   {50 - failing, ""},
			"health/service/web?tag=t1":                    {25, ""},
			"health/service/web?node-meta=rack:r1":         {10, ""},
			"health/service/web?filter=Node.Node%3D%3Dn03": {1, ""},
		} {
			var body strings.Builder
			var entries []any
			check(t, c.ask(http.MethodGet, "/v1/"+path, "", &body))
			check(t, json.Unmarshal([]byte(body.String()), &entries))
			if len(entries) != want.entries || !strings.HasPrefix(body.String(), want.begins) {
				t.Fatalf("round %d, %s: got %d entries in %.60s, want %+v", round, path, len(entries), body.String(), want)
			}
		}
	}
}

// TestScaleReportsCostOfDiscovery prints the member's CPU time for an answer with 50 instances.
func TestScaleReportsCostOfDiscovery(t *testing.T) {
	if os.Getenv("HOLDFAST_SCALE") == "" {
		t.Skip("a measurement; `make test-scale` runs it")
	}
	c := newCrowdedService(t)
	health := func(int) error { return c.ask(http.MethodGet, "/v1/health/service/web?passing", "", io.Discard) }
	srv := func(size uint16, least int) func(int) error {
		conns := make(chan *dns.Conn, 8)
		for range cap(conns) {
			conns <- nil
		}
		client := &dns.Client{Timeout: time.Minute}
		return func(int) (err error) {
			conn := <-conns
			defer func() { conns <- conn }()
			if conn == nil {
				if conn, err = client.Dial(c.dns); err != nil {
					return err
				}
				t.Cleanup(func() { conn.Close() })
			}
			r, _, err := client.ExchangeWithConn(new(dns.Msg).SetQuestion("web.service.consul.", dns.TypeSRV).SetEdns0(size, false), conn)
			if err == nil && len(r.Answer) < least {
				err = fmt.Errorf("got %d records, want at least %d", len(r.Answer), least)
			}
			return err
		}
	}
	for _, load := range []struct {
		name string
		ask  func(int) error
	}{
		{"HTTP health query", health},
		{"HTTP health query, including one service update per ten queries", func(i int) error {
			if i%10 == 0 {
				if err := c.register(0, []string{"warning", "passing"}[i/10%2]); err != nil {
					return err
				}
			}
			return health(i)
		}},
		{"DNS SRV query, all 50 records", srv(8192, 50)},
		{"DNS SRV query, response limited to 1,232 bytes", srv(1232, 10)},
	} {
		const n = 10_000
		before := spent(t, c.Members[0].Process)
		inParallel(t, 8, n, load.ask)
		record.Row(t, "discovery", "%s | %d", load.name, (spent(t, c.Members[0].Process)-before).Microseconds()/n)
	}
}

// spent returns the CPU time that a process has used.
func spent(t *testing.T, p *testkit.Process) time.Duration {
	t.Helper()
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.Pid()))
	check(t, err)
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')'):]))
	var user, system time.Duration
	_, err = fmt.Sscan(fields[12]+" "+fields[13], &user, &system)
	check(t, err)
	return (user + system) * 10 * time.Millisecond
}
