package e2e

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/crypto/ocsp"
)

// rateClients is how many requests are on their way at once, each on a connection of its own.
const rateClients = 128

// TestSigningRate measures certificates and OCSP answers a second, of members with their default settings.
func TestSigningRate(t *testing.T) {
	count, err := strconv.Atoi(os.Getenv("HOLDFAST_SIGNING"))
	if err != nil || count <= 0 {
		t.Skip("a measurement; `make test-signing` runs it")
	}
	defer debug.SetGCPercent(debug.SetGCPercent(800)) // the load shares the processors with the members
	requests := make([][]byte, count)
	for i := range requests {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		check(t, err)
		name := fmt.Sprintf("host-%d.example.com", i)
		der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}}, key)
		check(t, err)
		requests[i], err = json.Marshal(map[string]string{"profile": "server", "csr": string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}))})
		check(t, err)
	}
	for _, members := range []int{1, 3} {
		t.Run(fmt.Sprintf("members=%d", members), func(t *testing.T) { signingRate(t, members, requests) })
	}
}

func signingRate(t *testing.T, members int, requests [][]byte) {
	ports := freePorts(t, members)
	pki := func(i int) string { return fmt.Sprintf("http://127.0.0.1:%d", ports[i]) }
	s := newSecured(t, members, func(i int) []string { return []string{"--listen-pki", pki(i)} })
	for deadline := time.Now().Add(time.Minute); strings.Contains(s.must("ctl", "member", "list", "-w", "json"), `"isLearner":true`); <-time.After(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("a member does not vote")
		}
	}
	s.must("ca", "init", "web")
	admin, _ := s.issue("admin", "load")
	load := rateLoad{s, &http.Client{Timeout: time.Minute, Transport: &http.Transport{TLSClientConfig: admin, MaxIdleConnsPerHost: rateClients}}}
	defer load.client.CloseIdleConnections()
	check(t, os.WriteFile(s.path("checkpoint"), []byte(s.must("ca", "log", "checkpoint")), 0o600))

	answers := load.run("certificates", requests, func(i int) string { return s.endpoint(i) + "/holdfast/v1/ca/authorities/web/sign" })
	if out := s.must("ca", "log", "verify", "checkpoint"); !strings.Contains(out, fmt.Sprintf(" %d new", len(requests))) {
		t.Errorf("after %d certificates: %s", len(requests), out)
	}

	first := func(text string) *x509.Certificate {
		block, _ := pem.Decode([]byte(text))
		cert, err := x509.ParseCertificate(block.Bytes)
		check(t, err)
		return cert
	}
	issuer := first(s.must("ca", "show", "web", "--output", "pem"))
	var questions [][]byte
	for _, body := range answers[:min(len(answers), 15_000)] { // a member keeps that many answers
		var a struct{ Certificate string }
		check(t, json.Unmarshal(body, &a))
		q, err := ocsp.CreateRequest(first(a.Certificate), issuer, nil)
		check(t, err)
		questions = append(questions, q)
	}
	for _, what := range []string{"OCSP answers, signed anew", "OCSP answers, asked again"} {
		for i, der := range load.run(what, questions, func(i int) string { return pki(i) + "/ocsp" }) {
			var signer *x509.Certificate
			if i%100 == 0 { // verifying takes longer than signing
				signer = issuer
			}
			if r, err := ocsp.ParseResponse(der, signer); err != nil || r.Status != ocsp.Good {
				t.Fatalf("%s: %+v, %v", what, r, err)
			}
		}
	}
}

type rateLoad struct {
	*secured
	client *http.Client
}

// run posts each body once, to the members in turn, and prints the figures.
func (l rateLoad) run(what string, bodies [][]byte, url func(member int) string) [][]byte {
	answers, waits := make([][]byte, len(bodies)), make([]time.Duration, len(bodies))
	var next atomic.Int64
	var clients sync.WaitGroup
	used, begin := l.cpu(), time.Now()
	for range rateClients {
		clients.Go(func() {
			for i := int(next.Add(1) - 1); i < len(bodies); i = int(next.Add(1) - 1) {
				sent := time.Now()
				r, err := l.client.Post(url(i%len(l.members)), "", bytes.NewReader(bodies[i]))
				if err == nil {
					answers[i], err = io.ReadAll(r.Body)
					err = errors.Join(err, r.Body.Close())
				}
				if err != nil || r.StatusCode != http.StatusOK {
					l.t.Errorf("%s: %v %s", what, err, answers[i])
					return
				}
				waits[i] = time.Since(sent)
			}
		})
	}
	clients.Wait()
	wall, used, n := time.Since(begin), l.cpu()-used, len(bodies)
	if l.t.Failed() {
		l.t.FailNow()
	}
	machine, err := os.ReadFile("/proc/loadavg")
	check(l.t, err)
	slices.Sort(waits)
	l.t.Logf("%s: %.0f a second (%d in %.2f s); CPU of the members %.2f s, %d µs each; p50 %d ms, p99 %d ms; load %s", what, float64(n)/wall.Seconds(), n, wall.Seconds(),
		used.Seconds(), used.Microseconds()/int64(n), waits[n/2].Milliseconds(), waits[n*99/100].Milliseconds(), bytes.Fields(machine)[0])
	return answers
}

// cpu returns the processor time that all members have used.
func (l rateLoad) cpu() (sum time.Duration) {
	for _, m := range l.members {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", m.cmd.Process.Pid))
		check(l.t, err)
		for _, field := range bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])[11:13] { // user and system, in hundredths of a second
			ticks, err := strconv.Atoi(string(field))
			check(l.t, err)
			sum += time.Duration(ticks) * 10 * time.Millisecond
		}
	}
	return sum
}
