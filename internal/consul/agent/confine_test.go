package agent

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/security/egress"
)

// These tests connect only to their own loopback servers. All other addresses appear only in
// decisions, and in agents that do not run.

// memberOptions are the options of a member's agent.
func memberOptions(t *testing.T) Options {
	o := options(t, openDirectory(t), "node-01")
	o.ConfineChecks = true
	o.Secure = func(ctx context.Context, c net.Conn, target TLSTarget) (net.Conn, error) {
		s := tls.Client(c, &tls.Config{ServerName: target.ServerName, InsecureSkipVerify: target.SkipVerify})
		return s, s.HandshakeContext(ctx)
	}
	return o
}

// secretServer returns the address of an HTTP server that answers with the word hunter2.
func secretServer(t *testing.T) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "hunter2") }))
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

// rawServer returns the address of a server that answers every request with response.
func rawServer(t *testing.T, response string) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		c, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()
		io.WriteString(c, response)
	}))
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

func webWithCheck(t *testing.T, check string) ServiceDefinition {
	return serviceOf(t, `{"Name":"web","Check":{"Interval":"1h",`+check+`}}`)
}

// probeAsSubject runs a subject's check once, as if its target had been a name.
func probeAsSubject(t *testing.T, a *Agent, check string) (status, output string) {
	def := webWithCheck(t, check).Check
	def.registrant = bySubject
	return a.probe(def)(t.Context())
}

func TestSubjectCannotRegisterCheckOfMembersHost(t *testing.T) {
	t.Parallel()
	a := build(t, memberOptions(t))
	registered(t, a, `{"Name":"web"}`)

	for _, host := range []string{"127.0.0.1", "LOCALHOST", "0.0.0.0", "", "[::]", "[::ffff:127.0.0.1]", "169.254.169.254", "[fe80::1]"} {
		for _, form := range []string{`"HTTP":"http://%s:80/"`, `"TCP":"%s:80"`, `"UDP":"%s:80"`, `"GRPC":"%s:80/web"`} {
			def := webWithCheck(t, fmt.Sprintf(form, host))
			if err := a.RegisterService(t.Context(), webOnly{}, def, false); !errors.Is(err, errBlockedTarget) {
				t.Errorf("a service with "+form+": %v, want a refusal", host, err)
			}
			def.Check.Name, def.Check.ServiceID = "c", "web"
			if err := a.RegisterCheck(t.Context(), webOnly{}, *def.Check); !errors.Is(err, errBlockedTarget) {
				t.Errorf("a check with "+form+": %v, want a refusal", host, err)
			}
		}
	}

	if err := a.RegisterService(t.Context(), webOnly{}, webWithCheck(t, `"HTTP":"http://10.0.0.7/health"`), false); err != nil {
		t.Errorf("a check of a private address: %v", err)
	}
}

func TestEveryKindOfCheckIsConfinedWhenItConnects(t *testing.T) {
	t.Parallel()
	a := build(t, memberOptions(t))
	_, port, _ := net.SplitHostPort(secretServer(t))

	for _, form := range []string{
		`"HTTP":"http://%s/"`, `"HTTP":"https://%s/"`, `"TCP":"%s"`, `"TCP":"%s","TCPUseTLS":true`,
		`"UDP":"%s"`, `"GRPC":"%s"`, `"GRPC":"%s","GRPCUseTLS":true`,
	} {
		status, output := probeAsSubject(t, a, fmt.Sprintf(form, "localhost:"+port))
		if status != Critical || output != blockedTarget {
			t.Errorf("%s: %s %q, want the refusal", form, status, output)
		}
	}
}

func TestRedirectOfSubjectsCheckIsConfined(t *testing.T) {
	t.Parallel()
	redirector := rawServer(t, "HTTP/1.1 307 Moved\r\nLocation: http://"+secretServer(t)+"/\r\n\r\n")
	o := memberOptions(t)
	connections := 0
	o.reachable = func(to netip.Addr) bool { // The first server stands for a remote host.
		connections++
		return connections == 1 || egress.Reachable(to)
	}

	status, output := probeAsSubject(t, build(t, o), `"HTTP":"http://`+redirector+`/"`)

	expectProbe(t, status, output, Critical, blockedTarget)
}

func TestOutputOfSubjectsCheckHasNoDataOfTheTarget(t *testing.T) {
	t.Parallel()
	o := memberOptions(t)
	o.reachable = netip.Addr.IsLoopback // The test's servers stand for remote hosts.
	a := build(t, o)

	for response, want := range map[string]string{
		"HTTP/1.1 200 hunter2\r\n\r\nhunter2":                    Passing,
		"HTTP/1.1 429 hunter2\r\n\r\nhunter2":                    Warning,
		"HTTP/1.1 500 hunter2\r\n\r\nhunter2":                    Critical,
		"HTTP/1.1 302 Found\r\nLocation: ftp://hunter2/\r\n\r\n": Critical,
		"hunter2\r\n": Critical,
	} {
		status, output := probeAsSubject(t, a, `"HTTP":"http://`+rawServer(t, response)+`/"`)
		if status != want || strings.Contains(output, "hunter2") {
			t.Errorf("the response %q: %s %q, want %s without the target's data", response, status, output, want)
		}
	}
}

func TestRestartKeepsWhoRegisteredACheck(t *testing.T) {
	t.Parallel()
	o := memberOptions(t)
	onLoopback := webWithCheck(t, `"HTTP":"http://`+secretServer(t)+`/"`)
	restart := func() (*Agent, *CheckDefinition) {
		a := build(t, o)
		return a, a.mu.checks["service:web"].def
	}

	// An earlier release has stored the check and its output, but not who registered it.
	earlier := o
	earlier.ConfineChecks = false
	a := build(t, earlier)
	if err := a.RegisterService(t.Context(), webOnly{}, onLoopback, false); err != nil {
		t.Fatal(err)
	}
	a.applyThresholds(a.mu.checks["service:web"], Passing, "hunter2")
	a, def := restart()
	status, output := a.probe(def)(t.Context())
	if restored := local(t, a, "service:web"); status != Passing || strings.Contains(output+restored.Output, "hunter2") {
		t.Errorf("an earlier check: %s %q after %q, want passing without the body", status, output, restored.Output)
	}

	if err := a.RegisterService(t.Context(), configuration{}, onLoopback, false); err != nil {
		t.Fatal(err)
	}
	a, def = restart()
	status, output = a.probe(def)(t.Context())
	expectProbe(t, status, output, Passing, "hunter2")

	if err := a.RegisterService(t.Context(), webOnly{}, webWithCheck(t, `"HTTP":"http://web.example/"`), false); err != nil {
		t.Fatal(err)
	}
	if _, def = restart(); def.registrant != bySubject {
		t.Errorf("a subject's check in place of an admin's check is restored as %q", def.registrant)
	}
}
