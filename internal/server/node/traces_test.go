package node_test

import (
	"context"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// traceCollector takes traces over OTLP.
type traceCollector struct {
	collector.UnimplementedTraceServiceServer
	address string

	mu    sync.Mutex
	spans []collectedSpan
	raw   strings.Builder
}

// collectedSpan is a span and the member that it is of.
type collectedSpan struct {
	service, instance, name, trace, id, parent string
	begin, end                                 uint64
	failed                                     bool
}

func (s collectedSpan) String() string { return s.instance + ": " + s.name }

func collectTraces(t *testing.T, o ...grpc.ServerOption) *traceCollector {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Check(t, err)
	c := &traceCollector{address: l.Addr().String()}
	s := grpc.NewServer(o...)
	collector.RegisterTraceServiceServer(s, c)
	go s.Serve(l)
	t.Cleanup(s.Stop)
	return c
}

func (c *traceCollector) Export(_ context.Context, r *collector.ExportTraceServiceRequest) (*collector.ExportTraceServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fmt.Fprintln(&c.raw, r)
	for _, of := range r.ResourceSpans {
		about := map[string]string{}
		for _, a := range of.Resource.Attributes {
			about[a.Key] = a.Value.GetStringValue()
		}
		for _, scope := range of.ScopeSpans {
			for _, s := range scope.Spans {
				c.spans = append(c.spans, collectedSpan{about["service.name"], about["service.instance.id"], s.Name, hex.EncodeToString(s.TraceId),
					hex.EncodeToString(s.SpanId), hex.EncodeToString(s.ParentSpanId), s.StartTimeUnixNano, s.EndTimeUnixNano, s.Status.GetCode() == 2})
			}
		}
	}
	return &collector.ExportTraceServiceResponse{}, nil
}

// wait waits until the collector has exactly these spans of a trace, and returns them by their names.
func (c *traceCollector) wait(t *testing.T, trace string, want ...string) map[string]collectedSpan {
	t.Helper()
	slices.Sort(want)
	found := map[string]collectedSpan{}
	testkit.Eventually(t, "the collector has trace "+trace, func() error {
		c.mu.Lock()
		for _, s := range c.spans {
			if s.trace == trace {
				found[s.String()] = s
			}
		}
		c.mu.Unlock()
		if got := slices.Sorted(maps.Keys(found)); !slices.Equal(got, want) {
			return fmt.Errorf("got spans %q, want %q", got, want)
		}
		return nil
	})
	return found
}

// traced returns a context whose calls are part of a client's trace.
func traced(t *testing.T, trace, parent string) context.Context {
	return metadata.AppendToOutgoingContext(inprocess.Context(t), "traceparent", "00-"+trace+"-"+parent+"-01")
}

// TestTraces: a put at a follower is one trace, from the client to every member's log. A member without traces takes part in the cluster and not in
// the trace, as one of an earlier release does. Requests without a trace make none, and no span has a key or a value.
func TestTraces(t *testing.T) {
	t.Parallel()
	c := collectTraces(t)
	members := inprocess.NewEtcd(t, 4, func(i int, config *config.Config) {
		config.Tracing.Enabled, config.Tracing.Endpoint, config.Tracing.InstanceID = i < 3, c.address, config.Name
	})
	inprocess.Start(members...)
	cl := inprocess.Dial(t, members[0])
	status, err := cl.Status(inprocess.Context(t), cl.Endpoints()[0])
	testkit.Check(t, err)
	var leader, asked, other *inprocess.Member
	for _, m := range members[:3] {
		switch {
		case m.Node.MemberID() == status.Leader:
			leader = m
		case asked == nil:
			asked = m
		default:
			other = m
		}
	}
	if leader == nil {
		_, err := inprocess.Dial(t, members[3]).MoveLeader(inprocess.Context(t), members[0].Node.MemberID())
		testkit.Check(t, err)
		leader, asked, other = members[0], members[1], members[2]
		inprocess.Settle(members...)
	}
	const trace, parent = "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"
	cl = inprocess.Dial(t, asked)
	_, err = cl.Put(inprocess.Context(t), "secret-key", "secret-value")
	testkit.Check(t, err)
	_, err = cl.Put(traced(t, trace, parent), "secret-key", "secret-value")
	testkit.Check(t, err)
	at := func(m *inprocess.Member, names ...string) (out []string) {
		for _, name := range names {
			out = append(out, m.Config.Name+": "+name)
		}
		return out
	}
	log := []string{"sync log", "commit", "apply"}
	const root = "etcdserverpb.KV/Put"
	spans := c.wait(t, trace, slices.Concat(at(asked, root, "queue", "forward to leader"), at(asked, log...), at(leader, log...), at(other, log...))...)
	of := func(m *inprocess.Member, name string) collectedSpan { return spans[m.Config.Name+": "+name] }
	call := of(asked, root)
	if call.parent != parent || call.service != "etcd" {
		t.Errorf("the call's span: %+v", call)
	}
	forward := of(asked, "forward to leader")
	for _, s := range spans {
		want := call.id
		if s.instance == leader.Config.Name {
			want = forward.id
		}
		if s != call && s.parent != want {
			t.Errorf("%s: parent %s, want %s", s, s.parent, want)
		}
		if s.end < s.begin || s.begin < call.begin || s.failed {
			t.Errorf("%s: %+v, and the call began at %d", s, s, call.begin)
		}
	}
	if queue := of(asked, "queue"); forward.begin < queue.end || of(leader, "commit").end < of(leader, "sync log").begin {
		t.Errorf("out of order: %v", spans)
	}

	const readTrace = "1af7651916cd43dd8448eb211c80319c"
	_, err = cl.Get(traced(t, readTrace, parent), "secret-key")
	testkit.Check(t, err)
	c.wait(t, readTrace, at(asked, "etcdserverpb.KV/Range", "confirm read")...)

	const failed = "2af7651916cd43dd8448eb211c80319c"
	if _, err := cl.Put(traced(t, failed, parent), "", ""); err == nil {
		t.Error("an empty key was written")
	}
	for _, s := range c.wait(t, failed, at(asked, root)...) {
		if !s.failed {
			t.Errorf("%+v", s)
		}
	}

	const json = "3af7651916cd43dd8448eb211c80319c"
	r, err := http.NewRequestWithContext(inprocess.Context(t), http.MethodPost, leader.Config.Listen.Client.Strings()[0]+"/v3/kv/range", strings.NewReader(`{"key": "YQ==", "serializable": true}`))
	testkit.Check(t, err)
	r.Header.Set("traceparent", "00-"+json+"-"+parent+"-01")
	resp, err := http.DefaultClient.Do(r)
	testkit.Check(t, err)
	_, err = io.Copy(io.Discard, resp.Body)
	testkit.Check(t, err)
	testkit.Check(t, resp.Body.Close())
	c.wait(t, json, at(leader, "etcdserverpb.KV/Range")...)

	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.spans {
		if !slices.Contains([]string{trace, readTrace, failed, json}, s.trace) {
			t.Errorf("nobody has asked for %+v", s)
		}
	}
	if raw := c.raw.String(); strings.Contains(raw, "secret") || !strings.Contains(raw, "holdfast.index") {
		t.Errorf("the collector got:\n%s", raw)
	}
}

// TestSecuredTraces: `holdfast server` sends traces over TLS, to the collector that its CA file is for, and begins as many as it is told to. A
// request of Consul's API is traced like one of etcd's.
func TestSecuredTraces(t *testing.T) {
	t.Parallel()
	ca := testca.New(t, "collectors")
	pair := ca.Issue("collector")
	credentials, err := credentials.NewServerTLSFromFile(pair.CertFile(), pair.KeyFile())
	testkit.Check(t, err)
	c := collectTraces(t, grpc.Creds(credentials))
	m := inprocess.NewServer(t, "one")
	m.Config.Listen.Consul = config.MustURLs("https://" + inprocess.Address(t))
	m.Config.Tracing.Endpoint, m.Config.Tracing.SamplingRate = "https://"+c.address, config.AllRequests
	_, _ = x509.SystemCertPool() // loading the roots must not use up the export's timeout
	m.Start()                    // the collector's CA is none of the system's
	_, err = m.Client().Put(inprocess.Context(t), "secret-key", "secret-value")
	testkit.Check(t, err)
	m.AwaitLog("failed to send traces to the collector")
	m.AwaitLog("certificate signed by unknown authority")
	m.Stop()

	m.Config.Tracing.CAFile = ca.CertFile()
	m.Start()
	m.AwaitLog("serving discovery")
	m.ConsulRequest(http.MethodPut, "/v1/kv/secret-key", "secret-value")
	want := []string{"one: PUT /v1/kv/", "one: apply", "one: commit", "one: queue", "one: sync log"}
	testkit.Until(t, "the request is traced", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		i := slices.IndexFunc(c.spans, func(s collectedSpan) bool { return s.String() == want[0] })
		if i < 0 {
			return false
		}
		var got []string
		for _, s := range c.spans {
			if s.trace == c.spans[i].trace && s.service == "holdfast" {
				got = append(got, s.String())
			}
		}
		slices.Sort(got)
		return slices.Equal(got, want)
	})

	c.mu.Lock()
	defer c.mu.Unlock()
	if raw := c.raw.String(); strings.Contains(raw, "secret") {
		t.Errorf("the collector got:\n%s", raw)
	}
}
