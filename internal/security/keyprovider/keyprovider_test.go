package keyprovider

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"sync"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
)

const (
	testSecret = "0123456789abcdefghijklmnopqrstuv"
	testAAD    = "slot 1"
)

func open(t *testing.T, location string) Provider {
	t.Helper()
	kind, at, _ := strings.Cut(location, ":")
	p, err := Open(kind, at)
	if err != nil {
		t.Fatalf("%s: %v", location, err)
	}
	return p
}

// impatient returns a provider with a short timeout.
func impatient(t *testing.T, location string) Provider {
	t.Helper()
	if strings.Contains(location, "?") {
		return open(t, location+"&timeout=50ms")
	}
	return open(t, location+"?timeout=50ms")
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wrap(t *testing.T, p Provider) []byte {
	t.Helper()
	wrapped, err := p.Wrap(t.Context(), []byte(testSecret), []byte(testAAD))
	check(t, err)
	return wrapped
}

func wrapError(t *testing.T, p Provider) error {
	_, err := p.Wrap(t.Context(), []byte(testSecret), []byte(testAAD))
	return err
}

func unwrap(t *testing.T, p Provider, wrapped []byte) error {
	t.Helper()
	got, err := p.Unwrap(t.Context(), wrapped, []byte(testAAD))
	if err == nil && string(got) != testSecret || err != nil && got != nil {
		t.Errorf("Unwrap returned %q, %v", got, err)
	}
	return err
}

func wantCurrent(t *testing.T, p Provider, wrapped []byte, want bool) {
	t.Helper()
	if got, err := p.Current(t.Context(), wrapped); err != nil || got != want {
		t.Fatalf("Current returned %v, %v; want %v", got, err, want)
	}
}

// wantError checks that err is of exactly one class, has a hint, and mentions every part.
func wantError(t *testing.T, err, class error, parts ...string) {
	t.Helper()
	for _, other := range []error{seal.ErrUnavailable, seal.ErrWrongKEK, seal.ErrCorrupt, seal.ErrTampered, errLocation} {
		if errors.Is(err, other) != (other == class) {
			t.Fatalf("got the error %v (%v), want only %v", err, fault.From(err), class)
		}
	}
	hint := fault.From(err).Hint
	t.Logf("%v; hint: %s", err, hint)
	if hint == "" {
		t.Error("the error has no hint")
	}
	for _, part := range parts {
		if !strings.Contains(err.Error()+"\n"+hint, part) {
			t.Errorf("the error does not mention %q", part)
		}
	}
}

// controlled is a provider from package providertest.
type controlled interface {
	Location() string
	Start()
	Stop()
	WrongKey(bool)
}

// testContract checks what every provider must do. It returns a secret that the provider can open.
func testContract(t *testing.T, c controlled, slow, fast func()) (Provider, []byte) {
	p := open(t, c.Location())
	wrapped := wrap(t, p)
	if bytes.Contains(wrapped, []byte(testSecret)) {
		t.Fatal("the secret is not encrypted")
	}
	_, err := p.Unwrap(t.Context(), wrapped, []byte("slot 2"))
	wantError(t, err, seal.ErrTampered)
	modified := bytes.Clone(wrapped)
	modified[len(modified)-1] ^= 1
	wantError(t, unwrap(t, p, modified), seal.ErrTampered)
	wantError(t, unwrap(t, p, wrapped[:20]), seal.ErrCorrupt)
	wantCurrent(t, p, wrapped, true)

	var group sync.WaitGroup
	for _, q := range []Provider{p, p, open(t, c.Location()), open(t, c.Location())} {
		group.Go(func() {
			if err := unwrap(t, q, wrapped); err != nil {
				t.Error(err)
			}
		})
	}
	group.Wait()

	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := p.Unwrap(canceled, wrapped, []byte(testAAD)); !errors.Is(err, context.Canceled) {
		t.Fatalf("a canceled call returned %v", err)
	}

	slow()
	wantError(t, unwrap(t, impatient(t, c.Location()), wrapped), seal.ErrUnavailable, "no response within 50ms")
	wantError(t, wrapError(t, impatient(t, c.Location())), seal.ErrUnavailable, "no response")
	fast()
	check(t, unwrap(t, p, wrapped))

	c.Stop()
	wantError(t, unwrap(t, p, wrapped), seal.ErrUnavailable, p.String())
	wantError(t, wrapError(t, p), seal.ErrUnavailable)
	// This call would report the outage if it performed I/O.
	if err := unwrap(t, p, append(seal.WrapHead(1), wrapped[2:]...)); !errors.Is(err, seal.ErrWrongKEK) {
		t.Fatalf("a secret of another kind returned %v", err)
	}
	c.Start()
	check(t, unwrap(t, p, wrapped))

	c.WrongKey(true)
	wantError(t, unwrap(t, p, wrapped), seal.ErrWrongKEK, p.String(), "recovery code")
	c.WrongKey(false)
	check(t, unwrap(t, p, wrapped))
	return p, wrapped
}

var validLocations = map[string]string{
	"kms:/run/a.sock":                       "kms:/run/a.sock",
	"kms:unix:///run//a.sock?timeout=3s":    "kms:/run/a.sock",
	"kms:unix:///@abstract":                 "kms:/@abstract",
	"kms:/run/a b\n.sock":                   "kms:/run/a%20b%0A.sock",
	"tpm:/dev/tpmrm0":                       "tpm:/dev/tpmrm0",
	"tpm:/dev/tpmrm0?pcrs=11+7,7":           "tpm:/dev/tpmrm0?pcrs=7,11",
	"transit:http://[::1]:8100/t/k":         "transit:http://[::1]:8100/t/k",
	"transit:unix:///run/a.sock?key=t/k":    "transit:unix:///run/a.sock?key=t/k",
	"transit:https://V.test/a/b/k/":         "transit:https://v.test/a/b/k",
	"transit:https://v/t/k?token-file=/t":   "transit:https://v/t/k",
	"transit:https://v/t/k?namespace=a%2Fb": "transit:https://v/t/k?namespace=a/b",
}

var invalidLocations = []string{
	"file:/a", "kms:", "kms:a.sock", "kms:unix://a.sock", "kms:/a?timeout=0", "kms:/a?timeout=5", "kms:/a?timeout=1d", "kms:/a?pcrs=7",
	"kms:/a?timeout=1s&timeout=2s", "kms:/a?timeout=%", "tpm:", "tpm:/a?pcrs=", "tpm:/a?pcrs=24", "tpm:/a?pcrs=7,", "tpm:/a?pcrs=-1",
	"transit:", "transit:/a/b", "transit:https://v", "transit:https://v/k", "transit:https://v/t/../k", "transit:https://v/v1/t/k",
	"transit:http://v.test/t/k", "transit:http://127.0.0.1.test/t/k", "transit:ftp://v/t/k", "transit:unix:///a", "transit:https://v/t/k?key=t/k",
	"transit:https://u:SECRET@v/t/k", "transit:https://u:SECRET@v:x/t/k", "transit:https://v/t/k?token=SECRET", "transit:https://v/t/k?SECRET",
	"transit:https://v/t/k?token-file=SECRET", "transit:https://v/t/k#SECRET", "transit:https://v/t/k?cert-file=/c",
	"transit:https://v/t/k?storage=raft", "transit:https://v/t/k?namespace=a%0Ab", "transit:http://localhost/t/k?ca-file=/c",
}

func TestLocations(t *testing.T) {
	t.Parallel()
	for _, location := range invalidLocations {
		kind, at, _ := strings.Cut(location, ":")
		p, err := Open(kind, at)
		if p != nil {
			t.Fatalf("%s was accepted", location)
		}
		wantError(t, err, errLocation)
		if strings.Contains(err.Error()+fault.From(err).Hint, "SECRET") {
			t.Errorf("the error quotes a secret: %v", err)
		}
	}
	for location, want := range validLocations {
		if got := open(t, location).ID(); got != want {
			t.Errorf("the ID of %q is %q, want %q", location, got, want)
		}
	}
	long := "kms:/" + strings.Repeat("x", 300)
	if a, b := open(t, long+"a").ID(), open(t, long+"b").ID(); a == b || len(a) != maxID {
		t.Errorf("long locations have the IDs %q and %q", a, b)
	}
}
