package usage

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
)

func request(conn *Conn) *Request {
	r := new(Request)
	r.Begin(context.Background(), conn)
	return r
}

// visit connects as c, and makes the given number of requests.
func visit(table *Table, c Caller, requests int) {
	conn := table.Connect(c)
	defer conn.Close()
	request(conn).Add(Requests, requests)
}

func TestFleetNeitherDisplacesNorHidesHeavyCallers(t *testing.T) {
	for _, kind := range []string{Address, Token} {
		table, light := NewTable(), Caller{Subject, "light"}
		early, late := Caller{kind, "early"}, Caller{kind, "late"}
		visit(table, light, 1)
		visit(table, early, 1000)
		const fleet = 5 * maxNamed
		for i := range 2 * fleet {
			visit(table, Caller{kind, strconv.Itoa(i)}, 1)
			if i >= fleet {
				visit(table, late, 1)
			}
		}
		all := table.Counts()
		if all[early][Requests] != 1000 || all[late][Requests] < fleet-1 {
			t.Errorf("%s: the heavy callers have %d and %d requests, want 1000 and %d", kind, all[early][Requests], all[late][Requests], fleet)
		}
		if kind == Address && all[light][Requests] != 1 {
			t.Error("addresses have displaced a subject, want separate limits")
		}
		var requests, connections int64
		for _, c := range all {
			requests, connections = requests+c[Requests], connections+c[Connections]
		}
		if want := int64(1001 + 3*fleet); requests != want || connections != 0 || len(all) > maxNamed+1 {
			t.Errorf("%s: got %d requests, %d connections and %d rows, want %d, 0 and at most %d", kind, requests, connections, len(all), want, maxNamed+1)
		}
	}
}

func TestCurrentValuesOfRemovedCallersReturnToZero(t *testing.T) {
	table := NewTable()
	var open []*Request
	for i := range 3 * maxAddresses {
		r := request(table.Connect(Caller{Address, strconv.Itoa(i)}))
		r.Watch(2)
		open = append(open, r)
	}
	for _, r := range open {
		r.Watch(-2)
		r.conn.Close()
	}
	for c, counts := range table.Counts() {
		if counts != (Counts{}) {
			t.Fatalf("%v has %v, want only zeros", c, counts)
		}
	}
}

func TestTokenTakesOverWatchAndAnonymousConnection(t *testing.T) {
	host, agent, token := Caller{Address, "192.0.2.1"}, Caller{Certificate, "web1"}, Caller{Token, "accessor"}
	for own, wantConnections := range map[Caller]int64{host: 1, agent: 0} {
		table := NewTable()
		r := request(table.Connect(own))
		r.Watch(1)
		r.Identify(token)
		r.Identify(Caller{Token, "the agent's own"})
		r.Worked(time.Second)
		r.Finish(10, 20, false)
		request(r.conn).Finish(1, 2, true) // its token was not verified
		all := table.Counts()
		want := Counts{Requests: 1, BytesRead: 10, BytesWritten: 20, WorkNanoseconds: 1e9, Watches: 1, Connections: wantConnections}
		if all[token] != want {
			t.Errorf("on %v, the token has %v, want %v", own, all[token], want)
		}
		if want = (Counts{Requests: 1, Errors: 1, BytesRead: 1, Connections: 1 - wantConnections}); all[own] != want {
			t.Errorf("%v has %v, want %v", own, all[own], want)
		}
	}
}

func TestSlowExchangeIsLoggedUnlessItBlocks(t *testing.T) {
	for _, blocks := range []bool{false, true} {
		var e Exchange
		var log bytes.Buffer
		w, r := e.Wrap(httptest.NewRecorder(), httptest.NewRequest(http.MethodPut, "/v1/kv/secret", strings.NewReader("value")), NewTable().Connect(Caller{Subject, "shop"}))
		io.Copy(io.Discard, r.Body)
		io.WriteString(w, "true")
		if blocks {
			From(r.Context()).Watch(1)
		}
		e.start = e.start.Add(-time.Second)
		e.LogIfSlow(slog.New(slog.NewTextHandler(&log, nil)), 0, "/v1/kv/")
		named := strings.Contains(log.String(), `client="subject shop" "request size"=5 "response size"=4`)
		if named == blocks || strings.Contains(log.String(), "secret") {
			t.Errorf("blocks=%t: got %q, want the caller and the sizes of a request that does not block, and no key", blocks, &log)
		}
	}
}

// count does what the etcd API does for one call.
func count(r *Request, conn *Conn, who policy.Principal) {
	*r = Request{}
	r.Begin(context.Background(), conn)
	From(r).IdentifyUser(who)
	r.Finish(100, 100, false)
}

func TestCountingDoesNotAllocate(t *testing.T) {
	r, conn := new(Request), NewTable().Connect(Caller{Address, "192.0.2.1"})
	who := policy.NewAnonymous().WithUser("shop", 1, true)
	if n := testing.AllocsPerRun(100, func() { count(r, conn, who) }); n != 0 {
		t.Errorf("a request causes %v allocations, want none", n)
	}
}

func BenchmarkRequest(b *testing.B) {
	r, conn := new(Request), NewTable().Connect(Caller{Subject, "shop"})
	for b.Loop() {
		count(r, conn, policy.Principal{})
	}
}
