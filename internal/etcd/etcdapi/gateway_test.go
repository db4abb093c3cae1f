package etcdapi

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/gorilla/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func readBody(t testing.TB, resp *http.Response) (int, string) {
	t.Helper()
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	must(t, err)
	return resp.StatusCode, string(b)
}

// post sends JSON to the gateway.
func (m *member) post(path, body string, header ...string) (int, string) {
	m.t.Helper()
	req, err := http.NewRequest(http.MethodPost, m.web.URL+path, strings.NewReader(body))
	must(m.t, err)
	for i := 0; i+1 < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	must(m.t, err)
	return readBody(m.t, resp)
}

func b64(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }

func TestGateway(t *testing.T) {
	m := startMember(t, memberOptions{})
	code, body := m.post("/v3/kv/put", fmt.Sprintf(`{"key":%q,"value":%q,"unknown":1}`, b64("k"), b64("v")))
	if want := `{"header":{"cluster_id":"291","member_id":"2748","revision":"2","raft_term":"2"}}`; code != 200 || normalJSON(t, body) != normalJSON(t, want) {
		t.Errorf("put: %d %s", code, body)
	}
	code, body = m.post("/v3beta/kv/range", fmt.Sprintf(`{"key":%q}`, b64("k")))
	if code != 200 || !strings.Contains(body, `"count":"1"`) || !strings.Contains(body, b64("v")) || strings.Contains(body, `"more"`) {
		t.Errorf("range: %d %s", code, body)
	}
	code, body = m.post("/v3/kv/txn", fmt.Sprintf(`{"compare":[{"target":"VALUE","key":%q,"value":%q}],"success":[{"request_put":{"key":%q}}]}`, b64("k"), b64("v"), b64("t")))
	if code != 200 || !strings.Contains(body, `"succeeded":true`) {
		t.Errorf("txn: %d %s", code, body)
	}
	code, body = m.post("/v3/kv/put", `{}`)
	if code != 400 || !strings.Contains(body, "etcdserver: key is not provided") || !strings.Contains(body, `"code":3`) {
		t.Errorf("put without key: %d %s", code, body)
	}
	if code, _ := m.post("/v3/kv/put", `{"key":5}`); code != 400 {
		t.Errorf("malformed: %d", code)
	}
	if code, _ := m.post("/v3/kv/nothing", `{}`); code != 404 {
		t.Errorf("unknown path: %d", code)
	}
	if code, body = m.post("/v3/maintenance/defragment", `{}`); code != 200 || body != `{}` {
		t.Errorf("defragment: %d %s", code, body)
	}
	code, body = m.post("/v3/maintenance/status", `{}`)
	for _, field := range []string{`"version":"3.7.5"`, `"dbSize"`, `"leader"`, `"raftIndex"`, `"raftTerm"`, `"raftAppliedIndex"`, `"dbSizeInUse"`, `"storageVersion":"3.7.0"`} {
		if code != 200 || !strings.Contains(strings.ReplaceAll(body, " ", ""), field) {
			t.Errorf("status: %d %s has no %s", code, body, field)
		}
	}
	code, body = m.post("/v3/lease/grant", `{"TTL":20,"ID":"77"}`)
	if code != 200 || !strings.Contains(body, `"ID":"77"`) || !strings.Contains(body, `"TTL":"20"`) {
		t.Errorf("grant: %d %s", code, body)
	}
	code, body = m.post("/v3/lease/keepalive", `{"ID":"77"}`)
	if code != 200 || !strings.Contains(body, `"result":{`) || !strings.Contains(body, `"TTL":"20"`) {
		t.Errorf("keepalive: %d %s", code, body)
	}
	if code, body := m.post("/v3/kv/lease/timetolive", `{"ID":"77"}`); code != 200 || !strings.Contains(body, `"grantedTTL":"20"`) {
		t.Errorf("timetolive: %d %s", code, body)
	}
	if code, body := m.post("/v3/cluster/member/list", `{}`); code != 200 || !strings.Contains(body, `"name":"m1"`) {
		t.Errorf("member list: %d %s", code, body)
	}
	nobody := policy.Principal{}
	m.who.Store(&nobody)
	if code, body := m.post("/v3/maintenance/snapshot", `{}`); code == 200 && !strings.Contains(body, "error") || !strings.Contains(body, "permission denied") {
		t.Errorf("snapshot: %d %.300s", code, body)
	}
}

// normalJSON returns s without the random blanks of protojson.
func normalJSON(t *testing.T, s string) string {
	t.Helper()
	var out bytes.Buffer
	must(t, json.Compact(&out, []byte(s)))
	return out.String()
}

func TestGatewayWatch(t *testing.T) {
	m := startMember(t, memberOptions{})
	m.post("/v3/kv/put", fmt.Sprintf(`{"key":%q,"value":%q}`, b64("foo"), b64("bar")))
	ctx, cancel := context.WithCancel(short(t))
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, m.web.URL+"/v3/watch", strings.NewReader(fmt.Sprintf(`{"create_request":{"key":%q,"start_revision":1}}`, b64("foo"))))
	must(t, err)
	resp, err := http.DefaultClient.Do(req)
	must(t, err)
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	for i, want := range []string{`"created":true`, b64("bar")} {
		if !lines.Scan() || !strings.HasPrefix(lines.Text(), `{"result":{`) || !strings.Contains(lines.Text(), want) {
			t.Fatalf("line %d: %q (%v)", i, lines.Text(), lines.Err())
		}
	}
	// The stream goes on although the request has ended.
	m.post("/v3/kv/put", fmt.Sprintf(`{"key":%q,"value":%q}`, b64("foo"), b64("baz")))
	if !lines.Scan() || !strings.Contains(lines.Text(), b64("baz")) {
		t.Fatalf("later event: %q (%v)", lines.Text(), lines.Err())
	}
}

func TestGatewayCreatesManyWatchesInOneRequest(t *testing.T) {
	const watches = 200
	m := startMember(t, memberOptions{})
	body := strings.Repeat(fmt.Sprintf(`{"create_request":{"key":%q}}`, b64("foo")), watches)
	req, err := http.NewRequestWithContext(short(t), http.MethodPost, m.web.URL+"/v3/watch", strings.NewReader(body))
	must(t, err)
	resp, err := http.DefaultClient.Do(req)
	must(t, err)
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	for i := range watches {
		if !lines.Scan() || !strings.Contains(normalJSON(t, lines.Text()), `"created":true`) {
			t.Fatalf("response %d is %q (%v), want a created watch", i, lines.Text(), lines.Err())
		}
	}
}

func TestGatewayReadsChunksAfterFirstResponse(t *testing.T) {
	m := startMember(t, memberOptions{})
	ctx, create := short(t), fmt.Sprintf(`{"create_request":{"key":%q}}`, b64("foo"))
	later, send := io.Pipe()
	defer send.Close()
	context.AfterFunc(ctx, func() { send.Close() })
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, m.web.URL+"/v3/watch", io.MultiReader(strings.NewReader(create), later))
	must(t, err)
	resp, err := http.DefaultClient.Do(req)
	must(t, err)
	defer resp.Body.Close()
	if !resp.Close {
		t.Error("the connection can be reused, although the body may be left unread")
	}
	lines := bufio.NewScanner(resp.Body)
	for i := range 200 {
		if !lines.Scan() || !strings.Contains(normalJSON(t, lines.Text()), `"created":true`) {
			t.Fatalf("response %d is %q (%v), want a created watch", i, lines.Text(), lines.Err())
		}
		_, err := io.WriteString(send, create)
		must(t, err)
	}
}

func TestGatewayWebsocket(t *testing.T) {
	m := startMember(t, memberOptions{})
	ws, _, err := websocket.DefaultDialer.DialContext(short(t), "ws"+strings.TrimPrefix(m.web.URL, "http")+"/v3/watch", nil)
	must(t, err)
	defer ws.Close()
	must(t, ws.WriteMessage(websocket.TextMessage, []byte(fmt.Sprintf(`{"create_request":{"key":%q}}`, b64("k")))))
	_, msg, err := ws.ReadMessage()
	must(t, err)
	if !strings.Contains(string(msg), `"created":true`) {
		t.Fatalf("first: %s", msg)
	}
	m.post("/v3/kv/put", fmt.Sprintf(`{"key":%q,"value":%q}`, b64("k"), b64("v")))
	_, msg, err = ws.ReadMessage()
	must(t, err)
	if !strings.Contains(string(msg), b64("v")) {
		t.Fatalf("event: %s", msg)
	}
}

// debugLog makes the API write to log at the debug level.
func debugLog(log *testkit.Log) func(*Options) {
	return func(o *Options) {
		o.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
}

// TestWebsocketEnds: an open websocket does not keep the API from ending.
func TestWebsocketEnds(t *testing.T) {
	m := startMember(t, memberOptions{})
	ws, _, err := websocket.DefaultDialer.DialContext(short(t), "ws"+strings.TrimPrefix(m.web.URL, "http")+"/v3/lease/keepalive", nil)
	must(t, err)
	defer ws.Close()
	must(t, ws.WriteMessage(websocket.TextMessage, []byte(`{"ID":1}`)))
	_, _, err = ws.ReadMessage()
	must(t, err)
	m.api.Wait()
	_, msg, err := ws.ReadMessage()
	if err == nil && strings.HasPrefix(string(msg), `{"error"`) { // the stream's error may precede the close
		_, msg, err = ws.ReadMessage()
	}
	if err == nil {
		t.Errorf("got the message %s, want a closed connection", msg)
	}
}

// endless is a body that begins with a text and then repeats a letter without end.
type endless struct {
	head string
	fill byte
	sent atomic.Int64
}

func (e *endless) Read(b []byte) (int, error) {
	n := copy(b, e.head)
	e.head = e.head[n:]
	for ; n < len(b); n++ {
		b[n] = e.fill
	}
	if e.sent.Add(int64(n)) > 1<<30 {
		return n, io.ErrUnexpectedEOF
	}
	return n, nil
}

// TestGatewayMessageSize: the messages of a stream have a maximum size too, also before the caller is identified.
func TestGatewayMessageSize(t *testing.T) {
	log := new(testkit.Log)
	m := startMember(t, memberOptions{api: debugLog(log)})
	for name, text := range map[string]struct {
		head string
		fill byte
	}{
		"string":   {head: `{"create_request":{"key":"`, fill: 'A'},
		"escapes":  {head: `{"create_request":{"key":"`, fill: '\\'},
		"blanks":   {fill: ' '},
		"arrays":   {fill: '['},
		"nonsense": {head: `{"create_request":{}}{"create_request":5} `, fill: 'x'},
	} {
		for _, path := range []string{"/v3/watch", "/v3/lease/keepalive", "/v3/kv/range"} {
			body := &endless{head: text.head, fill: text.fill}
			req, err := http.NewRequestWithContext(short(t), http.MethodPost, m.web.URL+path, body)
			must(t, err)
			resp, err := http.DefaultClient.Do(req)
			if errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s to %s: no end", name, path)
			}
			if err == nil {
				io.Copy(io.Discard, resp.Body)
				resp.Body.Close()
			}
			if sent := body.sent.Load(); sent > 64<<20 {
				t.Errorf("%s to %s: %d bytes were taken", name, path, sent)
			}
		}
	}
	ws, _, err := websocket.DefaultDialer.DialContext(short(t), "ws"+strings.TrimPrefix(m.web.URL, "http")+"/v3/watch", nil)
	must(t, err)
	defer ws.Close()
	w, err := ws.NextWriter(websocket.TextMessage)
	must(t, err)
	var sent int64
	for block := bytes.Repeat([]byte("A"), 1<<20); err == nil && sent < 1<<30; sent += int64(len(block)) {
		_, err = w.Write(block)
	}
	if err == nil {
		t.Error("a websocket message without end was taken")
	}
	if text := log.String(); !strings.Contains(text, "exceeds the maximum request size") { // written before the socket is closed
		t.Errorf("nothing says so: %s", text)
	}
}

// TestMessageBound: the limit is for each message, not for the whole stream.
func TestMessageBound(t *testing.T) {
	t.Parallel()
	one := `{"a":"}\\\"]{", "b":[1,{"c":2}]}` + "\n "
	for limit, whole := range map[int64]bool{int64(len(one)) + 2: true, int64(len(one)) - 4: false} {
		text := strings.Repeat(one, 1000)
		got, err := io.ReadAll(&messages{body: io.NopCloser(iotest.OneByteReader(strings.NewReader(text))), limit: limit})
		if (err == nil && string(got) == text) != whole {
			t.Errorf("limit %d: %d bytes, %v", limit, len(got), err)
		}
	}
}

// TestWebsocketKeepsSecrets: data sent over a websocket is not logged at any level.
func TestWebsocketKeepsSecrets(t *testing.T) {
	log := new(testkit.Log)
	m := startMember(t, memberOptions{api: debugLog(log)})
	ws, _, err := websocket.DefaultDialer.DialContext(short(t), "ws"+strings.TrimPrefix(m.web.URL, "http")+"/v3/watch", nil)
	must(t, err)
	defer ws.Close()
	must(t, ws.WriteMessage(websocket.TextMessage, []byte(fmt.Sprintf(`{"create_request":{"key":%q}}`, b64("canary-key")))))
	if _, msg, err := ws.ReadMessage(); err != nil || !strings.Contains(string(msg), "created") {
		t.Fatalf("%s, %v", msg, err)
	}
	m.post("/v3/kv/put", fmt.Sprintf(`{"key":%q,"value":%q}`, b64("canary-key"), b64("canary-value")))
	if _, msg, err := ws.ReadMessage(); err != nil || !strings.Contains(string(msg), b64("canary-value")) {
		t.Fatalf("%s, %v", msg, err)
	}
	if text := log.String(); strings.Contains(text, b64("canary-key")) || strings.Contains(text, b64("canary-value")) {
		t.Errorf("the log holds a key or a value: %s", text)
	}
}

// TestGatewayPrincipal checks that the gateway enforces rights: those of the connection's principal and of the token.
func TestGatewayPrincipal(t *testing.T) {
	m := startMember(t, memberOptions{})
	nobody, anonymous := policy.Principal{}, policy.NewAnonymous()
	m.who.Store(&nobody)
	if code, body := m.post("/v3/kv/range", fmt.Sprintf(`{"key":%q}`, b64("k"))); code != 403 {
		t.Errorf("nobody reads: %d %s", code, body)
	}
	m.who.Store(&anonymous)
	enableAuth(t, m.client(), short(t))
	if code, body := m.post("/v3/kv/range", fmt.Sprintf(`{"key":%q}`, b64("u/k"))); code != 400 || !strings.Contains(body, "user name is empty") {
		t.Errorf("without a token: %d %s", code, body)
	}
	_, body := m.post("/v3/auth/authenticate", `{"name":"user","password":"userpw"}`)
	var auth struct{ Token string }
	must(t, json.Unmarshal([]byte(body), &auth))
	for _, h := range [][]string{
		{"Authorization", auth.Token}, {"Authorization", "Bearer " + auth.Token},
		{"Grpc-Metadata-Token", auth.Token}, {"Grpc-Metadata-Authorization", auth.Token},
	} {
		if code, body := m.post("/v3/kv/range", fmt.Sprintf(`{"key":%q}`, b64("u/k")), h...); code != 200 {
			t.Errorf("with a token in %s: %d %s", h[0], code, body)
		}
		if code, body := m.post("/v3/kv/range", fmt.Sprintf(`{"key":%q}`, b64("other")), h...); code != 403 || !strings.Contains(body, "permission denied") {
			t.Errorf("another key: %d %s", code, body)
		}
	}
	if code, _ := m.post("/v3/kv/range", fmt.Sprintf(`{"key":%q}`, b64("u/k")), "Authorization", "nonsense"); code != 401 {
		t.Errorf("with a bad token: %d", code)
	}
}

func TestWebGuards(t *testing.T) {
	m := startMember(t, memberOptions{web: func(o *WebOptions) {
		o.CORS, o.HostWhitelist = []string{"https://good.example"}, []string{"127.0.0.1"}
	}})
	request := func(method, host, origin string) *http.Response {
		req, err := http.NewRequest(method, m.web.URL+"/version", nil)
		must(t, err)
		if host != "" {
			req.Host = host
		}
		if origin != "" {
			req.Header.Set("Origin", origin)
		}
		resp, err := http.DefaultClient.Do(req)
		must(t, err)
		return resp
	}
	code, body := readBody(t, request("GET", "", ""))
	if code != 200 || body != `{"etcdserver":"3.7.5","etcdcluster":"3.7.0","storage":"3.7.0"}` {
		t.Errorf("version: %d %s", code, body)
	}
	if code, body := readBody(t, request("GET", "evil.example", "")); code != http.StatusMisdirectedRequest || !strings.Contains(body, "CVE-2018-5702") {
		t.Errorf("foreign host: %d %s", code, body)
	}
	if code, _ := readBody(t, request("POST", "", "")); code != http.StatusMethodNotAllowed {
		t.Errorf("POST of version: %d", code)
	}
	other := m.api.CheckHost([]string{"good.example"}, http.NotFoundHandler())
	for host, want := range map[string]int{"evil.example": 421, "good.example:1": 404, "localhost": 404, "[::1]:1": 404} {
		w := httptest.NewRecorder()
		if other.ServeHTTP(w, httptest.NewRequest("GET", "http://"+host, nil)); w.Code != want {
			t.Errorf("another handler answers the host %s with %d, want %d", host, w.Code, want)
		}
	}
	for origin, want := range map[string]struct {
		allowed string
		code    int
	}{"https://good.example": {"https://good.example", 200}, "https://evil.example": {"", 403}, "null": {"", 403}, m.web.URL: {"", 200}} {
		for _, method := range []string{"OPTIONS", "GET"} {
			resp := request(method, "", origin)
			if got := resp.Header.Get("Access-Control-Allow-Origin"); got != want.allowed || resp.StatusCode != want.code {
				t.Errorf("%s %s: %d, allowed %q", method, origin, resp.StatusCode, got)
			}
			readBody(t, resp)
		}
	}
	// The websocket proxy itself does not check the origin.
	_, resp, err := websocket.DefaultDialer.DialContext(short(t), "ws"+strings.TrimPrefix(m.web.URL, "http")+"/v3/watch", http.Header{"Origin": {"https://evil.example"}})
	if err == nil || resp == nil || resp.StatusCode != http.StatusForbidden {
		t.Errorf("websocket of a foreign page: %v", err)
	}
	if code, _ := m.get("/debug/pprof/"); code != 404 {
		t.Errorf("pprof without being asked for: %d", code)
	}
	code, body = m.get("/debug/vars")
	if code != 200 || !strings.Contains(body, "memstats") || strings.Contains(body, "cmdline") || !json.Valid([]byte(body)) {
		t.Errorf("vars: %d, valid %v", code, json.Valid([]byte(body)))
	}
}

func TestHealthPages(t *testing.T) {
	m := startMember(t, memberOptions{core: func(o *core.Options) { o.Election = 50 * time.Millisecond }})
	metrics := httptest.NewServer(m.api.NewMetricsHandler())
	defer metrics.Close()
	for path, want := range map[string]string{
		"/health": `{"health":"true","reason":""}`, "/health?serializable=true": `{"health":"true","reason":""}`,
		"/livez": "ok\n", "/readyz": "ok\n", "/readyz/data_corruption": "ok\n", "/livez/serializable_read": "ok\n",
		"/livez?verbose": "[+]serializable_read ok\nok\n", "/readyz?verbose&exclude=linearizable_read&exclude=non_learner&exclude=nothing": "[+]data_corruption ok\n[+]serializable_read ok\n[+]disk_latency ok\nok\n",
	} {
		for _, base := range []string{m.web.URL, metrics.URL} {
			resp, err := http.Get(base + path)
			must(t, err)
			if code, body := readBody(t, resp); code != 200 || body != want {
				t.Errorf("%s: %d %q", path, code, body)
			}
		}
	}
	resp, err := http.Get(metrics.URL + "/v3/kv/range")
	must(t, err)
	if code, _ := readBody(t, resp); code != 404 {
		t.Errorf("the metrics listener serves data: %d", code)
	}
	m.log.loseLeader()
	if code, body := m.get("/health"); code != 503 || !strings.Contains(body, "RAFT NO LEADER") {
		t.Errorf("/health without leader: %d %s", code, body)
	}
	if code, _ := m.get("/health?serializable=true"); code != 200 {
		t.Errorf("/health?serializable without leader: %d", code)
	}
	_, body := m.get("/metrics")
	for _, want := range []string{"etcd_server_has_leader 0", `etcd_server_version{server_version="3.7.5"} 1`, `etcd_server_id{server_id="abc"} 1`,
		`grpc_server_handled_total{grpc_code="OK",grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary"} 0`,
		"etcd_server_health_success ", "go_goroutines ", "process_open_fds ", "promhttp_metric_handler_requests_in_flight 1",
		`etcd_server_healthchecks_total{name="serializable_read",status="success",type="livez"} 6`} {
		if !strings.Contains(body, want) {
			t.Errorf("/metrics has no %s", want)
		}
	}
}

// TestGRPCOverHTTP tests the slow path: a gRPC client that is served by net/http.
func TestGRPCOverHTTP(t *testing.T) {
	m := startMember(t, memberOptions{})
	h, err := m.api.NewWebHandler(WebOptions{GRPC: m.grpc, HostWhitelist: []string{"*"}})
	must(t, err)
	web := httptest.NewUnstartedServer(h)
	web.EnableHTTP2 = true
	web.StartTLS()
	defer web.Close()
	pool := web.Client().Transport.(*http.Transport).TLSClientConfig
	conn, err := grpc.NewClient(web.Listener.Addr().String(), grpc.WithTransportCredentials(credentials.NewTLS(pool)))
	must(t, err)
	defer conn.Close()
	ctx := short(t)
	if _, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: []byte("v")}); err != nil {
		t.Fatal(err)
	}
	if _, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("errors come through: %v", err)
	}
	if n := m.api.metrics.slowGRPC.Load(); n != 2 {
		t.Errorf("counted %d", n)
	}
	if code, _ := m.post("/v3/kv/put", "{}", "Content-Type", "application/grpc"); code != http.StatusHTTPVersionNotSupported {
		t.Errorf("gRPC over HTTP/1.1: %d", code)
	}
}

func FuzzGatewayJSON(f *testing.F) {
	m := startMember(f, memberOptions{})
	for _, s := range []string{`{"key":"aw=="}`, `{"key":5}`, `{"success":[{"request_txn":{}}]}`, `{"create_request":{}}`, `{"ID":"x"}`, `[`, `{"perm":{"key":"aw==","permType":9}}`} {
		f.Add(uint8(len(s)), s)
	}
	paths := []string{"/v3/kv/range", "/v3/kv/put", "/v3/kv/deleterange", "/v3/kv/txn", "/v3/kv/compaction", "/v3/lease/grant", "/v3/lease/keepalive",
		"/v3/lease/timetolive", "/v3/maintenance/alarm", "/v3/auth/role/grant", "/v3/auth/user/add", "/v3/cluster/member/update"}
	f.Fuzz(func(t *testing.T, path uint8, body string) {
		fuzztest.Limit(t, len(body))
		resp, err := http.Post(m.web.URL+paths[int(path)%len(paths)], "application/json", strings.NewReader(body))
		must(t, err)
		if code, text := readBody(t, resp); code == 500 {
			t.Errorf("%q: %d %s", body, code, text)
		}
		if m.api.metrics.panics.Load() != 0 {
			t.Errorf("%q panicked", body)
		}
	})
}
