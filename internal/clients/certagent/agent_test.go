package certagent

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/publicport"
)

// newKeeper returns the keeper of one certificate, which a test moves by hand.
func newKeeper(c *publicport.Cluster, one Certificate) (*keeper, *bytes.Buffer) {
	c.T.Helper()
	config := &Config{Certificates: []Certificate{one}}
	check(c.T, config.Check())
	var log bytes.Buffer
	a, err := New(config, c.Env(), slog.New(slog.NewTextHandler(&log, nil)))
	check(c.T, err)
	return a.keepers[0], &log
}

// TestAgentRenews: nothing happens before its time, the cluster may be away, a host may be off for a year; and the program is told each time, until
// it has heard.
func TestAgentRenews(t *testing.T) {
	t.Parallel()
	c := publicport.Start(t)
	dir, place := c.Issue("web"), t.TempDir()
	site, count, broken := filepath.Join(place, "site.pem"), filepath.Join(place, "count"), filepath.Join(place, "broken")
	k, log := newKeeper(c, Certificate{Dir: dir, Copy: Copies{Combined: site, CA: filepath.Join(place, "ca.crt")}, ReloadShell: "test ! -e " + broken + " && echo x >> " + count})
	told := func(want int) {
		t.Helper()
		_ = k.Reload(t.Context()) // fails while the application is broken
		if data, err := os.ReadFile(count); len(data) != 2*want {
			t.Fatalf("the program was told %d times, want %d (%v)\n%s", len(data)/2, want, err, log)
		}
	}
	first := read(t, dir, hostcert.CertFile)
	_ = k.renewal.Check(t.Context())
	told(1)
	if got := read(t, site); got != first+read(t, dir, hostcert.KeyFile) || read(t, place, "ca.crt") != read(t, dir, hostcert.CAFile) {
		t.Errorf("the copy has %s", got)
	}
	c.Advance(53 * 24 * time.Hour)
	_ = k.renewal.Check(t.Context())
	told(1)
	if read(t, dir, hostcert.CertFile) != first {
		t.Error("renewed too early")
	}
	c.Advance(8 * 24 * time.Hour)
	c.Away.Store(true)
	_ = k.renewal.Check(t.Context())
	told(1)
	if read(t, dir, hostcert.CertFile) != first || !strings.Contains(log.String(), "step=renew") {
		t.Errorf("without a cluster: %s", log)
	}
	c.Away.Store(false)
	check(t, os.WriteFile(broken, nil, 0o600))
	_ = k.renewal.Check(t.Context())
	told(1)
	second := read(t, dir, hostcert.CertFile)
	if second == first || read(t, site) != second+read(t, dir, hostcert.KeyFile) {
		t.Errorf("not renewed: %s", log)
	}
	check(t, os.Remove(broken))
	k, log = newKeeper(c, k.Certificate) // the agent was started again: it still knows that the program was not told
	_ = k.renewal.Check(t.Context())
	told(2)
	c.Advance(365 * 24 * time.Hour)
	_ = k.renewal.Check(t.Context())
	told(3)
	if h, err := k.store.Load(); err != nil || !h.Leaf().NotAfter.After(c.Now()) {
		t.Errorf("after a year off: %v\n%s", err, log)
	}
}

// TestTrustChanges: another bundle of the authority reaches the file, and the program.
func TestTrustChanges(t *testing.T) {
	t.Parallel()
	c := publicport.Start(t)
	dir := c.Issue("web")
	k, log := newKeeper(c, Certificate{Dir: dir, Reload: []string{"touch", filepath.Join(t.TempDir(), "told")}})
	now := read(t, dir, hostcert.CAFile)
	other := publicport.Start(t).Issue("short")
	check(t, os.Rename(filepath.Join(other, hostcert.CAFile), filepath.Join(dir, hostcert.CAFile))) // as if the host had an old bundle
	_ = k.renewal.Check(t.Context())
	if read(t, dir, hostcert.CAFile) != now {
		t.Errorf("the bundle is the old one: %s", log)
	}
	check(t, k.Reload(t.Context()))
	if _, err := os.Stat(k.Certificate.Reload[1]); err != nil {
		t.Error(err)
	}
}

// TestReloadLimit: a command that hangs is ended, with what it has started.
func TestReloadLimit(t *testing.T) {
	t.Parallel()
	c := publicport.Start(t)
	k, _ := newKeeper(c, Certificate{Dir: c.Issue("short"), ReloadShell: "sleep 600 & wait", ReloadLimit: certs.Duration(100 * time.Millisecond)})
	if err := k.Reload(t.Context()); err == nil || !strings.Contains(err.Error(), "timed out after 100ms") {
		t.Errorf("got %v, want a timeout", err)
	}
	k, _ = newKeeper(c, Certificate{Dir: c.Issue("web"), ReloadShell: "echo refused; exit 1"})
	if err := k.Reload(t.Context()); err == nil || !strings.Contains(err.Error(), "refused") {
		t.Errorf("got %v, want an error with the command's output", err)
	}
}

// TestConfig: a mistake is named, with what would be right.
func TestConfig(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                                       "holdfast cert issue",
		"certificate: []":                        "certificate is not known",
		"certificates: [{}]":                     "no dir",
		"certificates: [{dir: a, own: b}]":       "own is not known",
		"certificates: [{dir: a, mode: 640}]":    "", // YAML reads a number as text
		"certificates: [{dir: a, mode: '0644'}]": "world-readable",
		"certificates: [{dir: a, mode: rw}]":     "octal",
		"certificates: [{dir: a, owner: nobody-has-this-name}]":  "unknown user",
		"certificates: [{dir: a, group: nobody-has-this-name}]":  "unknown group",
		"certificates: [{dir: a}, {dir: a/}]":                    "configured for both",
		"certificates: [{dir: a, copy: {cert: x, key: x}}]":      "configured for both",
		"certificates: [{dir: a, reload: [x], reload-shell: x}]": "not both",
		"{metrics: '0.0.0.0:1', certificates: [{dir: a}]}":       "loopback",
		"{metrics: '127.0.0.1:1', certificates: [{dir: a}]}":     "",
		"certificates: [{dir: a, renew-before: -1h}]":            "negative",
		"certificates: [{dir: a, renew-before: soon}]":           "renew-before: expected a duration",
	} {
		_, err := ReadConfig([]byte(text))
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want) || !errors.Is(err, ErrConfig)) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

// TestRunTellsReady: the agent is ready when it has looked at each certificate, also if one of them cannot be read.
func TestRunTellsReady(t *testing.T) {
	t.Parallel()
	c := publicport.Start(t)
	a, err := New(&Config{Certificates: []Certificate{{Dir: c.Issue("short")}, {Dir: t.TempDir()}}}, c.Env(), slog.New(slog.NewTextHandler(io.Discard, nil)))
	check(t, err)
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	ready := false
	a.Run(ctx, func() { ready = true; stop() })
	if !ready {
		t.Error("never ready")
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, parts ...string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(parts...))
	check(t, err)
	return string(data)
}

func FuzzConfig(f *testing.F) {
	f.Add([]byte("certificates: [{dir: a, mode: '0640', renew-before: 1h}]"))
	f.Fuzz(func(t *testing.T, text []byte) {
		fuzztest.Limit(t, len(text))
		if c, err := ReadConfig(text); err == nil && len(c.Certificates) == 0 {
			t.Errorf("%q has no certificate", text)
		}
	})
}
