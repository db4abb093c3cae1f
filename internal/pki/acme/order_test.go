package acme

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	client "golang.org/x/crypto/acme"

	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// TestFullyQualified: http-01 and tls-alpn-01 look up the ordered name, and no name of a search list.
func TestFullyQualified(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	s, asked := newSender(h), h.resolve("a.example")
	known := s.order(orderOf("a.example", ""))
	alpn, _ := s.challenge(known.path, challengeTLS)
	cert, err := (&client.Client{Key: s.key}).TLSALPN01ChallengeCert(alpn.Token, "a.example")
	check(t, err)
	web := httptest.NewUnstartedServer(nil)
	web.TLS = &tls.Config{Certificates: []tls.Certificate{cert}, NextProtos: []string{protocolACME}}
	web.StartTLS()
	h.secureHost(web)

	// A test cannot set the search list. The error has the name as it was given to the resolver.
	settings, err := h.members[0].Settings(t.Context(), h.admin, "web")
	check(t, err)
	d := h.members[0].dial.with(settings)
	for kind, err := range map[string]error{challengeHTTP: d.validateHTTP(t.Context(), "b.example", "x", "x"), challengeTLS: d.validateTLS(t.Context(), "b.example", "x")} {
		if unknown := new(net.DNSError); !errors.As(err, &unknown) || unknown.Name != "b.example." {
			t.Errorf("%s: %v", kind, err)
		}
		c, _ := s.challenge(s.order(orderOf("b.example", "")).path, kind)
		if out := s.accept(c); out.Status != statusInvalid || !strings.Contains(out.Error.Detail, "unknown") {
			t.Errorf("%s for an unknown name: %s, %v", kind, out.Status, out.Error)
		}
	}
	if out := s.accept(alpn); out.Status != statusValid {
		t.Errorf("tls-alpn-01: %v", out.Error)
	}
	s.prove(s.order(orderOf("a.example", "")).path)
	if names := slices.Compact(slices.Sorted(slices.Values(asked()))); !slices.Equal(names, []string{"a.example.", "b.example."}) {
		t.Errorf("the members looked up %q", names)
	}
}

// TestRedirectPorts: a redirect may name the default port of its scheme, and no other port.
func TestRedirectPorts(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	s := newSender(h)
	h.resolve("a.example")
	h.secureHost(httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, r.URL.Query().Get("text")) // the member sees it
	})))
	for _, c := range []struct{ to, want string }{
		{"https://a.example:8443", statusInvalid}, {"https://a.example:80", statusInvalid}, {"http://a.example:443", statusInvalid},
		{"https://b.example:443", statusInvalid}, {"https://user@a.example:443", statusInvalid},
		{"https://a.example:443", statusValid}, {"https://A.Example", statusValid}, {"http://a.example:80", statusValid},
	} {
		one, text := s.challenge(s.order(orderOf("a.example", "")).path, challengeHTTP)
		h.serve(wellKnown+one.Token, "-> "+c.to+wellKnown+"moved?text="+text)
		if h.serve(wellKnown+"moved", ""); strings.HasPrefix(c.to, "http:") {
			h.serve(wellKnown+"moved", text)
		}
		if out := s.accept(one); out.Status != c.want || c.want == statusInvalid && !strings.Contains(out.Error.Detail, "disallowed redirect") {
			t.Errorf("%s: %s, %v", c.to, out.Status, out.Error)
		}
	}
}

func date(member string, at time.Time) string {
	return fmt.Sprintf(`,%q:%q`, member, at.Format(time.RFC3339))
}

// TestRequestedLifetime: a certificate expires at the notAfter of its order, if the policy allows that.
func TestRequestedLifetime(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	s, now := newSender(h), h.now()
	for name, more := range map[string]string{
		"beyond the policy": date("notAfter", now.AddDate(0, 0, 826)), "the last date": `,"notAfter":"9999-12-31T23:59:59-23:00"`,
		"in the past": date("notAfter", now.Add(-time.Second)), "now": date("notAfter", now), "no date": `,"notAfter":"24h"`,
		"postdated": date("notBefore", now.Add(time.Hour)), "backdated": date("notBefore", now.Add(-2*time.Hour)),
	} {
		if o := s.order(orderOf("127.0.0.1", more)); o.problem != "malformed" {
			t.Errorf("%s: %+v", name, o)
		}
	}
	late := s.order(orderOf("127.0.0.1", date("notAfter", now.Add(time.Minute))))
	if !late.NotAfter.Equal(now.Add(time.Minute)) {
		t.Errorf("the order does not repeat notAfter: %+v", late)
	}
	s.prove(late.path)
	h.ahead.Store(int64(2*time.Minute + 300*time.Millisecond))
	if w, kind := s.finalize(late.path, newCSR(t, newKey(t), "127.0.0.1")); kind != "malformed" {
		t.Errorf("finalized after notAfter: %s", w.Body)
	}
	csr := newCSR(t, newKey(t), "127.0.0.1") // the same in each order, as after certbot --csr
	step := s.obtain("127.0.0.1", date("notBefore", time.Time{})+date("notAfter", time.Time{}), csr)
	if want := h.now().AddDate(0, 0, 90).Truncate(time.Second); !step.NotAfter.Equal(want) {
		t.Errorf("with the zero dates of the step CLI: until %s, want %s", step.NotAfter, want)
	}
	for _, end := range []time.Time{now.Add(10 * time.Minute), now.AddDate(0, 0, 400).In(time.FixedZone("", 7200))} {
		if leaf := s.obtain("127.0.0.1", date("notBefore", now)+date("notAfter", end), csr); !leaf.NotAfter.Equal(end) {
			t.Errorf("until %s, want %s", leaf.NotAfter, end)
		}
	}
	// The longest lifetime includes the backdated hour, and the order says so.
	longest := date("notBefore", h.now().Add(-time.Hour-time.Second)) + date("notAfter", h.now().AddDate(0, 0, 825))
	if o, leaf := s.order(orderOf("127.0.0.1", longest)), s.obtain("127.0.0.1", longest, csr); !leaf.NotAfter.Equal(o.NotAfter) {
		t.Errorf("the order has %s, and the certificate %s", o.NotAfter, leaf.NotAfter)
	}
}

// TestProfiles: a client chooses among the profiles that an admin offers, and the first is the default.
func TestProfiles(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	s := newSender(h)
	offer := func(profiles ...string) error {
		return h.members[0].Change(t.Context(), h.admin, "web", pkitypes.ACMESettings{On: true, Profiles: profiles})
	}
	for _, profile := range []string{"client", "unknown"} {
		if o := s.order(orderOf("127.0.0.1", fmt.Sprintf(`,"profile":%q`, profile))); o.problem != "invalidProfile" {
			t.Errorf("%s is not offered: %+v", profile, o)
		}
	}
	for _, profile := range []string{"", "unknown", "admin", "ca", "code-signing", "spiffe"} {
		if offer("server", profile) == nil {
			t.Errorf("the profile %q is offered", profile)
		}
	}
	check(t, offer("client", "server"))
	var directory struct {
		Meta struct{ Profiles map[string]string }
	}
	if h.get("directory", &directory); len(directory.Meta.Profiles) != 2 || directory.Meta.Profiles["client"] == directory.Meta.Profiles["server"] {
		t.Errorf("the directory: %+v", directory)
	}
	csr := newCSR(t, newKey(t), "127.0.0.1")
	for more, want := range map[string]x509.ExtKeyUsage{
		"": x509.ExtKeyUsageClientAuth, `,"profile":"client"`: x509.ExtKeyUsageClientAuth, `,"profile":"server"`: x509.ExtKeyUsageServerAuth,
	} {
		if leaf := s.obtain("127.0.0.1", more, csr); !slices.Equal(leaf.ExtKeyUsage, []x509.ExtKeyUsage{want}) {
			t.Errorf("%q: the usages are %v", more, leaf.ExtKeyUsage)
		}
	}
	o := s.order(orderOf("127.0.0.1", ""))
	s.prove(o.path)
	check(t, offer())
	if w, kind := s.finalize(o.path, csr); o.Profile != "client" || kind != "invalidProfile" {
		t.Errorf("the profile %q was withdrawn: %s", o.Profile, w.Body)
	}
}

// TestLongName: a name that does not fit into a common name is only an alternative name.
func TestLongName(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	s := newSender(h)
	for length, inSubject := range map[int]bool{64: true, 65: false} {
		name := strings.Repeat("a", length-len(".example")) + ".example"
		h.resolve(name)
		leaf := s.obtain(name, "", nil)
		if !slices.Equal(leaf.DNSNames, []string{name}) || (leaf.Subject.CommonName == name) != inSubject || len(leaf.Subject.CommonName) > 64 {
			t.Errorf("%d characters: %q, %q", length, leaf.Subject, leaf.DNSNames)
		}
		for _, e := range leaf.Extensions { // RFC 5280, section 4.2.1.6
			if e.Id.String() == "2.5.29.17" && e.Critical != (len(leaf.Subject.Names) == 0) {
				t.Errorf("the subject is %q, and the alternative names are critical: %t", leaf.Subject, e.Critical)
			}
		}
	}
}

// TestUnmatchedReplaces: an order is accepted whatever certificate it claims to replace.
func TestUnmatchedReplaces(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	s := newSender(h)
	leaf := s.obtain("127.0.0.1", date("notAfter", h.now().Add(time.Hour)), nil)
	replacing := func(id string) placed { return s.order(orderOf("127.0.0.1", fmt.Sprintf(`,"replaces":%q`, id))) }
	for name, id := range map[string]string{"malformed": "x", "of another CA": "AAAA.AQ", "never issued": encoding.EncodeToString(leaf.AuthorityKeyId) + ".AQ"} {
		o := replacing(id)
		if o.problem != "" || o.Replaces != "" {
			t.Fatalf("%s: %+v", name, o)
		}
		s.finish(o.path)
	}
	if o := replacing(certID(leaf)); o.Replaces != certID(leaf) {
		t.Errorf("the order does not repeat a match: %+v", o)
	}
	h.ahead.Store(int64(2 * time.Hour))
	check(t, h.members[0].Clean(t.Context()))
	o := replacing(certID(leaf))
	if o.problem != "" {
		t.Fatalf("after expiry: %+v", o)
	}
	s.finish(o.path)
}

// TestShortRenewalWindow: the backdated hour does not move the renewal window into the past.
func TestShortRenewalWindow(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	s := newSender(h)
	for _, life := range []time.Duration{time.Minute, 10 * time.Minute, time.Hour, 24 * time.Hour} {
		leaf := s.obtain("127.0.0.1", date("notAfter", h.now().Add(life)), nil)
		var info struct {
			SuggestedWindow struct{ Start, End time.Time }
		}
		header := h.get("renewal-info/"+certID(leaf), &info)
		if w := info.SuggestedWindow; !w.Start.After(h.now().Add(life/2)) || !w.End.After(w.Start) || !w.End.Before(leaf.NotAfter) {
			t.Errorf("a lifetime of %s from %s: %+v", life, h.now(), w)
		}
		if again, err := time.ParseDuration(header.Get("Retry-After") + "s"); err != nil || again > max(life/2, time.Minute) {
			t.Errorf("a lifetime of %s: Retry-After is %s, %v", life, again, err)
		}
	}
}

// TestSettingsRoundTrip: the command changes one setting by writing back what it has read.
func TestSettingsRoundTrip(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	want := pkitypes.ACMESettings{On: true, External: true, Networks: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}, Resolver: "127.0.0.1:5353", Profiles: []string{"client"}}
	check(t, h.members[0].Change(t.Context(), h.admin, "web", want))
	for _, edit := range []func(*pkitypes.ACMESettings){
		func(s *pkitypes.ACMESettings) { s.On = false }, func(s *pkitypes.ACMESettings) { s.On = true }, func(s *pkitypes.ACMESettings) { s.External = false }, func(s *pkitypes.ACMESettings) { s.Profiles = nil },
	} {
		now, err := h.members[1].Settings(t.Context(), h.admin, "web")
		check(t, err)
		edit(now)
		edit(&want)
		check(t, h.members[1].Change(t.Context(), h.admin, "web", *now))
		if got, err := h.members[0].Settings(t.Context(), h.admin, "web"); err != nil || !reflect.DeepEqual(*got, want) {
			t.Errorf("%+v, %v; want %+v", got, err, want)
		}
	}
}

// TestCompromisedKey: a key that was revoked as keyCompromise gets no certificate, for any account.
func TestCompromisedKey(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	s, key := newSender(h), newKey(t)
	csr := newCSR(t, key, "127.0.0.1")
	leaf := s.obtain("127.0.0.1", "", csr)
	if w, kind := s.send("revoke-cert", fmt.Sprintf(`{"certificate":%q,"reason":1}`, encoding.EncodeToString(leaf.Raw))); kind != "" {
		t.Fatal(w.Body)
	}
	for _, one := range []*sender{s, newSender(h)} {
		o := one.order(orderOf("127.0.0.1", ""))
		one.prove(o.path)
		for _, csr := range [][]byte{csr, newCSR(t, key, "127.0.0.1")} {
			if w, kind := one.finalize(o.path, csr); kind != "badCSR" || !strings.Contains(w.Body.String(), pkitypes.ErrKeyCompromised.Reason) {
				t.Errorf("the compromised key: %s", w.Body)
			}
		}
		if w, kind := one.finalize(o.path, newCSR(t, newKey(t), "127.0.0.1")); kind != "" {
			t.Errorf("a new key: %s", w.Body)
		}
	}
	csr = newCSR(t, newKey(t), "127.0.0.1")
	leaf = s.obtain("127.0.0.1", "", csr)
	if w, kind := s.send("revoke-cert", fmt.Sprintf(`{"certificate":%q,"reason":4}`, encoding.EncodeToString(leaf.Raw))); kind != "" {
		t.Fatal(w.Body)
	}
	if s.obtain("127.0.0.1", "", csr).Equal(leaf) {
		t.Error("an order after the reason superseded gets the revoked certificate")
	}
}
