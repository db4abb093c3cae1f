package load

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
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/crypto/ocsp"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

const (
	// rateClients is the number of concurrent requests. Each request has its own connection.
	rateClients = 128
	// rateRounds is how often the load alternates with the baseline, so that a change in the speed
	// of the machine affects both.
	rateRounds = 8
)

// TestSigningRateIsReported measures the certificates and OCSP responses per second of members with default
// settings. It also compares the CPU time per stored certificate with that of bareSigner.
func TestSigningRateIsReported(t *testing.T) {
	count := sample.Pick(1000, 8000)
	defer debug.SetGCPercent(debug.SetGCPercent(800)) // the load shares the processors with the members
	csrs, requests := make([][]byte, count), make([][]byte, count)
	for i := range requests {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		testkit.Check(t, err)
		name := fmt.Sprintf("host-%d.example.com", i)
		der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}}, key)
		testkit.Check(t, err)
		csrs[i] = der
		requests[i], err = json.Marshal(map[string]string{"profile": "server", "csr": string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}))})
		testkit.Check(t, err)
	}
	for _, members := range []int{1, 3} {
		t.Run(fmt.Sprintf("members=%d", members), func(t *testing.T) { signingRate(t, members, csrs, requests) })
	}
}

func signingRate(t *testing.T, members int, csrs, requests [][]byte) {
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, members, fixture.ListenPKI))
	s.Must("ca", "create", "web")
	admin, _ := s.Issue("admin", "load")
	load := rateLoad{s, &http.Client{Timeout: time.Minute, Transport: &http.Transport{TLSClientConfig: admin, MaxIdleConnsPerHost: rateClients}}}
	defer load.client.CloseIdleConnections()
	testkit.Check(t, os.WriteFile(s.Path("checkpoint"), []byte(s.Must("ca", "log", "checkpoint")), 0o600))

	answers := load.certify(csrs, requests)
	if out := s.Must("ca", "log", "verify", "checkpoint"); !strings.Contains(out, fmt.Sprintf(" %d new", len(requests))) {
		t.Errorf("after %d certificates: %s", len(requests), out)
	}

	first := func(text string) *x509.Certificate {
		block, _ := pem.Decode([]byte(text))
		cert, err := x509.ParseCertificate(block.Bytes)
		testkit.Check(t, err)
		return cert
	}
	issuer := first(s.Must("ca", "show", "web", "--output", "pem"))
	var questions [][]byte
	for _, body := range answers[:min(len(answers), 15_000)] { // a member keeps that many answers
		var a struct{ Certificate string }
		testkit.Check(t, json.Unmarshal(body, &a))
		q, err := ocsp.CreateRequest(first(a.Certificate), issuer, nil)
		testkit.Check(t, err)
		questions = append(questions, q)
	}
	for _, what := range []string{"sign an OCSP response", "repeat an OCSP request"} {
		var result rateResult
		used := load.cpu()
		load.run(&result, questions, func(i int) string { return fixture.PKIURL(s.Members[i]) + "/ocsp" })
		load.report(what, result, load.cpu()-used)
		for i, der := range result.answers {
			var signer *x509.Certificate
			if i%100 == 0 { // verifying takes longer than signing
				signer = issuer
			}
			if r, err := ocsp.ParseResponse(der, signer); err != nil || r.Status != ocsp.Good {
				t.Fatalf("%s: got %+v (%v), want the status good", what, r, err)
			}
		}
	}
}

type rateLoad struct {
	*fixture.TestCluster
	client *http.Client
}

// rateResult accumulates the results of one or more rounds.
type rateResult struct {
	answers [][]byte
	waits   []time.Duration
	wall    time.Duration
}

// certify requests the certificates in rounds that alternate with the baseline, prints the figures
// and returns the responses. The members' CPU time includes their work between the rounds.
func (l rateLoad) certify(csrs, requests [][]byte) [][]byte {
	bare := bareSigner{testca.New(l.T, "bare"), l.T}
	var result rateResult
	var baseline time.Duration
	used := l.cpu()
	for round := range rateRounds {
		from, to := len(csrs)*round/rateRounds, len(csrs)*(round+1)/rateRounds
		baseline += bare.measure(csrs[from:to])
		l.run(&result, requests[from:to], func(i int) string {
			return l.Members[i].URL(clustertest.Client) + "/holdfast/v1/ca/authorities/web/sign"
		})
	}
	l.Must("ca", "log", "checkpoint") // waits until the certificate log contains the last round
	used = l.cpu() - used
	l.report("sign and store a certificate", result, used)
	record.Row(l.T, "signing", "only check the CSR and call `x509.CreateCertificate` | | | %s | ", fixture.Thousands(int(baseline.Microseconds())/len(csrs)))
	return result.answers
}

// bareSigner does the least that any CA must do for a CSR. It has no policy, storage or network.
type bareSigner struct {
	*testca.Pair
	t *testing.T
}

func (b bareSigner) sign(der []byte) error {
	csr, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return err
	}
	if err := csr.CheckSignature(); err != nil {
		return err
	}
	_, err = x509.CreateCertificate(rand.Reader, &x509.Certificate{
		RawSubject: csr.RawSubject, DNSNames: csr.DNSNames, NotBefore: b.Cert.NotBefore, NotAfter: b.Cert.NotAfter,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}, b.Cert, csr.PublicKey, b.Key)
	return err
}

// measure returns the CPU time that signing the CSRs takes. Like the load, it uses all processors.
func (b bareSigner) measure(csrs [][]byte) time.Duration {
	cpu := func() time.Duration {
		var u syscall.Rusage
		testkit.Check(b.t, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	runtime.GC() // the garbage of the load must not count toward the baseline
	var next atomic.Int64
	var workers sync.WaitGroup
	begin := cpu()
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for i := int(next.Add(1) - 1); i < len(csrs); i = int(next.Add(1) - 1) {
				if err := b.sign(csrs[i]); err != nil {
					b.t.Error(err)
					return
				}
			}
		})
	}
	workers.Wait()
	return cpu() - begin
}

// run posts each body once, to the members in turn, and adds the outcome to result.
func (l rateLoad) run(result *rateResult, bodies [][]byte, url func(member int) string) {
	answers, waits := make([][]byte, len(bodies)), make([]time.Duration, len(bodies))
	var next atomic.Int64
	var clients sync.WaitGroup
	begin := time.Now()
	for range rateClients {
		clients.Go(func() {
			for i := int(next.Add(1) - 1); i < len(bodies); i = int(next.Add(1) - 1) {
				sent := time.Now()
				r, err := l.client.Post(url(i%len(l.Members)), "", bytes.NewReader(bodies[i]))
				if err == nil {
					answers[i], err = io.ReadAll(r.Body)
					err = errors.Join(err, r.Body.Close())
				}
				if err != nil || r.StatusCode != http.StatusOK {
					l.T.Errorf("%s: %v %s", url(i%len(l.Members)), err, answers[i])
					return
				}
				waits[i] = time.Since(sent)
			}
		})
	}
	clients.Wait()
	result.wall += time.Since(begin)
	result.answers, result.waits = append(result.answers, answers...), append(result.waits, waits...)
	if l.T.Failed() {
		l.T.FailNow()
	}
}

// report prints the figures of a load for which the members used the given CPU time.
func (l rateLoad) report(what string, result rateResult, used time.Duration) {
	waits, wall, n := result.waits, result.wall, len(result.waits)
	slices.Sort(waits)
	record.Row(l.T, "signing", "%s | %d | %s | %s | %d", what, len(l.Members), fixture.Thousands(int(float64(n)/wall.Seconds())), fixture.Thousands(int(used.Microseconds())/n), waits[n*99/100].Milliseconds())
}

// cpu returns the processor time that all members have used.
func (l rateLoad) cpu() (sum time.Duration) {
	for _, m := range l.Members {
		sum += fixture.CPUTime(l.T, m.Process)
	}
	return sum
}
