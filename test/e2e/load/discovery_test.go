package load

import (
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/miekg/dns"

	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestCostOfDiscoveryIsReported prints the member's CPU time for an answer with 50 instances.
func TestCostOfDiscoveryIsReported(t *testing.T) {
	c := fixture.NewCrowdedService(t)
	health := func(int) error { return c.Ask(http.MethodGet, "/v1/health/service/web?passing", "", io.Discard) }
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
				if conn, err = client.Dial(c.DNS); err != nil {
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
				if err := c.Register(0, []string{"warning", "passing"}[i/10%2]); err != nil {
					return err
				}
			}
			return health(i)
		}},
		{"DNS SRV query, all 50 records", srv(8192, 50)},
		{"DNS SRV query, response limited to 1,232 bytes", srv(1232, 10)},
	} {
		n := sample.Pick(2000, 10_000)
		before := fixture.CPUTime(t, c.Members[0].Process)
		fixture.InParallel(t, 8, n, load.ask)
		record.Row(t, "discovery", "%s | %d", load.name, (fixture.CPUTime(t, c.Members[0].Process)-before).Microseconds()/int64(n))
	}
}
