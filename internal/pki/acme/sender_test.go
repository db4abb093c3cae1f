package acme

import (
	"crypto"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"holdfast.dev/holdfast/internal/api/pkitypes"
)

const base = "https://m/acme/web/"

// placed is the answer to a new order.
type placed struct {
	Profile, Replaces string
	NotAfter          time.Time

	path, problem string
}

// orderOf returns the payload of an order for one host. more has further members, each after a comma.
func orderOf(host, more string) string {
	kind := "dns"
	if net.ParseIP(host) != nil {
		kind = "ip"
	}
	return fmt.Sprintf(`{"identifiers":[{"type":%q,"value":%q}]%s}`, kind, host, more)
}

func (s *sender) send(path, payload string) (*httptest.ResponseRecorder, string) {
	return s.post(0, path, s.sign(path, payload, nil))
}

func (s *sender) id() string { return strings.TrimPrefix(s.kid, base+"account/") }

func (s *sender) order(payload string) placed {
	s.t.Helper()
	w, kind := s.send("new-order", payload)
	out := placed{path: strings.TrimPrefix(w.Header().Get("Location"), base), problem: kind}
	check(s.t, json.Unmarshal(w.Body.Bytes(), &out))
	return out
}

// challenge returns a challenge for the only name of an order, and its key authorization.
func (s *sender) challenge(order, kind string) (c challenge, text string) {
	s.t.Helper()
	k, err := parseKey([]byte(s.jwk()))
	check(s.t, err)
	w, _ := s.send(strings.Replace(order, "order/", "authz/", 1)+"/0", "")
	var z struct{ Challenges []challenge }
	check(s.t, json.Unmarshal(w.Body.Bytes(), &z))
	for _, c := range z.Challenges {
		if c.Type == kind {
			return c, c.Token + "." + k.thumbprint()
		}
	}
	s.t.Fatalf("no challenge %s: %s", kind, w.Body)
	return c, ""
}

// accept has a challenge validated, and returns the result.
func (s *sender) accept(c challenge) (out challenge) {
	s.t.Helper()
	path := strings.TrimPrefix(c.URL, base)
	w, _ := s.post(1, path, s.sign(path, "{}", nil))
	check(s.t, json.Unmarshal(w.Body.Bytes(), &out))
	return out
}

// prove proves the only name of an order by http-01.
func (s *sender) prove(order string) {
	s.t.Helper()
	c, text := s.challenge(order, challengeHTTP)
	s.h.serve(wellKnown+c.Token, text)
	if out := s.accept(c); out.Status != statusValid {
		s.t.Fatalf("the challenge is %s: %v", out.Status, out.Error)
	}
}

func newCSR(t testing.TB, key crypto.Signer, host string) []byte {
	t.Helper()
	template := &x509.CertificateRequest{DNSNames: []string{host}}
	if ip := net.ParseIP(host); ip != nil {
		template = &x509.CertificateRequest{IPAddresses: []net.IP{ip}}
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, template, key)
	check(t, err)
	return csr
}

func (s *sender) finalize(order string, csr []byte) (*httptest.ResponseRecorder, string) {
	return s.send(order+"/finalize", fmt.Sprintf(`{"csr":%q}`, encoding.EncodeToString(csr)))
}

// obtain takes an order from its creation to its certificate. A nil csr is one for a new key.
func (s *sender) obtain(host, more string, csr []byte) *x509.Certificate {
	s.t.Helper()
	o := s.order(orderOf(host, more))
	if o.problem != "" {
		s.t.Fatalf("the order with %s: %s", more, o.problem)
	}
	s.prove(o.path)
	if csr == nil {
		csr = newCSR(s.t, newKey(s.t), host)
	}
	if w, kind := s.finalize(o.path, csr); kind != "" {
		s.t.Fatal(w.Body)
	}
	w, _ := s.send(strings.Replace(o.path, "order/", "certificate/", 1), "")
	block, _ := pem.Decode(w.Body.Bytes())
	if block == nil {
		s.t.Fatal(w.Body)
	}
	leaf, err := x509.ParseCertificate(block.Bytes)
	check(s.t, err)
	return leaf
}

// bind registers with an external account key, and returns the kind of the problem.
func (s *sender) bind(kid string, secret []byte, jwk string) string {
	head := encoding.EncodeToString(fmt.Appendf(nil, `{"alg":"HS256","kid":%q,"url":%q}`, kid, base+"new-account"))
	body := encoding.EncodeToString([]byte(jwk))
	mac := hmac.New(sha256.New, secret)
	mac.Write([]byte(head + "." + body))
	payload := fmt.Sprintf(`{"externalAccountBinding":{"protected":%q,"payload":%q,"signature":%q}}`, head, body, encoding.EncodeToString(mac.Sum(nil)))
	w, kind := s.post(1, "new-account", s.sign("new-account", payload, nil))
	s.kid = w.Header().Get("Location")
	return kind
}

// get reads a resource that needs no signature.
func (h *house) get(path string, v any) http.Header {
	h.t.Helper()
	w := httptest.NewRecorder()
	h.members[1].ServeHTTP(w, httptest.NewRequestWithContext(h.t.Context(), http.MethodGet, base+path, nil))
	if w.Code != http.StatusOK {
		h.t.Fatalf("%s: %d %s", path, w.Code, w.Body)
	}
	check(h.t, json.Unmarshal(w.Body.Bytes(), v))
	return w.Header()
}

// certID returns the identifier of RFC 9773.
func certID(leaf *x509.Certificate) string {
	return encoding.EncodeToString(leaf.AuthorityKeyId) + "." + encoding.EncodeToString(leaf.SerialNumber.Bytes())
}

// resolve makes the members use a DNS server that knows one name, at the loopback address. It
// returns a function that lists the names of all queries.
func (h *house) resolve(known string) (asked func() []string) {
	h.t.Helper()
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	check(h.t, err)
	var mu sync.Mutex
	var names []string
	started := make(chan struct{})
	server := &dns.Server{PacketConn: socket, NotifyStartedFunc: func() { close(started) }, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, r *dns.Msg) {
		q, out := r.Question[0], new(dns.Msg).SetReply(r)
		mu.Lock()
		names = append(names, q.Name)
		mu.Unlock()
		if out.Authoritative = true; q.Name != known+"." {
			out.Rcode = dns.RcodeNameError
		} else if q.Qtype == dns.TypeA {
			out.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.IPv4(127, 0, 0, 1)}}
		}
		w.WriteMsg(out) // the member sees it
	})}
	go server.ActivateAndServe() // it ends with the test
	<-started
	h.t.Cleanup(func() { check(h.t, server.Shutdown()) })
	check(h.t, h.members[0].Change(h.t.Context(), h.admin, "web", pkitypes.ACMESettings{On: true, Resolver: socket.LocalAddr().String()}))
	return func() []string {
		mu.Lock()
		defer mu.Unlock()
		return append([]string(nil), names...)
	}
}

// secureHost makes a started TLS server the host's port 443.
func (h *house) secureHost(web *httptest.Server) {
	h.t.Helper()
	h.t.Cleanup(web.Close)
	_, port, err := net.SplitHostPort(web.Listener.Addr().String())
	check(h.t, err)
	for _, m := range h.members {
		m.dial.https = port
	}
}
