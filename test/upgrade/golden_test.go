package upgrade

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/state"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// binaries is where this package's tests build what they run.
var binaries string

func TestMain(m *testing.M) {
	var err error
	if binaries, err = os.MkdirTemp("", "holdfast-upgrade-"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := m.Run()
	os.RemoveAll(binaries)
	os.Exit(code)
}

// steppable builds today's holdfast with a clock that can be stepped: certificates in the golden data expire.
// HOLDFAST_LAB_BIN names such a build.
var steppable = sync.OnceValues(func() (string, error) {
	if binary := os.Getenv("HOLDFAST_LAB_BIN"); binary != "" {
		return binary, nil
	}
	return buildFrom(filepath.Join("..", ".."), "steppable", "-tags", "laboratory")
})

// buildFrom builds the binary of a source tree.
func buildFrom(tree, name string, flags ...string) (string, error) {
	binary := filepath.Join(binaries, name)
	cmd := exec.Command("go", append(append([]string{"build", "-trimpath", "-ldflags=-w", "-o", binary}, flags...), "./cmd/holdfast")...)
	cmd.Dir, cmd.Env = tree, append(os.Environ(), "CGO_ENABLED=0", "GOWORK=off")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("building holdfast: %w\n%s", err, out)
	}
	return binary, nil
}

// TestGolden opens the data directories of each released format version, compares all answers with those of that release, writes more data, and
// opens them again.
func TestGolden(t *testing.T) {
	t.Parallel()
	formats, err := filepath.Glob(filepath.Join("testdata", "format-*"))
	check(t, err)
	if len(formats) == 0 {
		t.Fatal("no golden data")
	}
	for _, format := range formats {
		for _, w := range Ways() {
			t.Run(filepath.Base(format)+"/"+w.Name, func(t *testing.T) {
				t.Parallel()
				s, r := open(t, format, w.Name, time.Minute)
				check(t, s.checkBlobFiles(r.FeatureLevel))
				for _, q := range r.Questions {
					if q.Path == "/v1/agent/checks" || w.Name == "consul" { // the server's space is full: its catalog takes no correction
						correct(q.Answer)
					}
				}
				for range 2 {
					check(t, s.Open(w, &r))
					compare(t, s, &r)
					check(t, s.Stop())
					audit, err := s.audit(r.Audit.Events)
					check(t, err)
					if audit != r.Audit {
						t.Errorf("the audit record begins with %+v, and was %+v", audit, r.Audit)
					}
				}
				check(t, s.Open(w, &r))
				goOn(t, s, w, &r)
				check(t, s.Stop())
			})
		}
	}
}

// open unpacks a golden archive and returns a Server of today's binary in it. The clock of all its
// processes shows the given time after the archive was written, so nothing in it ever expires.
func open(t *testing.T, format, name string, after time.Duration) (*Server, Record) {
	t.Helper()
	binary, err := steppable()
	check(t, err)
	var r Record
	data, err := os.ReadFile(filepath.Join(format, name+".json"))
	check(t, err)
	check(t, json.Unmarshal(data, &r))
	s := &Server{Binary: binary, Dir: t.TempDir(), Skew: time.Until(r.Written) + after}
	check(t, Unpack(filepath.Join(format, name+".tar.gz"), s.Dir))
	clock := s.path("clock")
	check(t, os.WriteFile(clock, fmt.Append(nil, int64(s.Skew)), 0o600))
	s.Env = []string{"HOLDFAST_LAB_CLOCK=" + clock}
	answers := relocate(t, s, &r).Replace(string(data)) // they contain ports too
	check(t, json.Unmarshal([]byte(answers), &r))
	t.Cleanup(func() { s.Kill() }) //nolint:errcheck // it has been stopped, or the test has failed
	return s, r
}

// relocate replaces the recorded directory and ports in the user's files by those of s, and
// returns the replacer.
func relocate(t *testing.T, s *Server, r *Record) *strings.Replacer {
	t.Helper()
	pairs := []string{r.Dir, s.Dir}
	for purpose, port := range r.Ports {
		pairs = append(pairs, fmt.Sprint("127.0.0.1:", port), fmt.Sprint("127.0.0.1:", s.port(purpose)))
	}
	replacer := strings.NewReplacer(pairs...)
	check(t, filepath.WalkDir(s.Dir, func(name string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(name) != ".yaml" {
			return err
		}
		text, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		return os.WriteFile(name, []byte(replacer.Replace(string(text))), 0o600)
	}))
	return replacer
}

// correct replaces answers that were wrong in former releases. A check that was registered as passing and never updated stayed passing forever,
// even after restarts of its agent. Now it becomes critical, as in Consul.
func correct(answer any) {
	switch v := answer.(type) {
	case map[string]any:
		if v["CheckID"] == "host" && v["Status"] == "passing" {
			v["Status"] = "critical"
		}
		for _, part := range v {
			correct(part)
		}
	case []any:
		for _, part := range v {
			correct(part)
		}
	}
}

// compare asks what was asked then, and wants every answer to hold what it held.
func compare(t *testing.T, s *Server, r *Record) {
	t.Helper()
	most := patience
	for _, want := range r.Questions {
		err := s.within(most, "the answer is what it was", func() error {
			have, err := s.once(want)
			if err != nil {
				return err
			}
			if have.Status != want.Status {
				return fmt.Errorf("status %d, and was %d: %v", have.Status, want.Status, have.Answer)
			}
			return missing("", want.Answer, have.Answer)
		})
		if err != nil {
			t.Errorf("%s %s %s: %v", want.Method, want.Path, want.Body, err)
			most = time.Second // the others have had their time
		}
	}
	if len(r.Hashes) == 0 {
		return
	}
	at := url.Values{}
	for _, h := range r.Hashes {
		at.Set(h.Space, fmt.Sprint(h.HashRevision))
	}
	have, err := s.hashes("?" + at.Encode())
	check(t, err)
	if len(have) < len(r.Hashes) {
		t.Fatalf("checksums of %v, and were of %v", have, r.Hashes)
	}
	for i, h := range r.Hashes {
		if have[i] != h {
			t.Errorf("the checksum is %+v, and was %+v", have[i], h)
		}
	}
}

// goOn writes to the opened data, because reading it is not enough.
func goOn(t *testing.T, s *Server, w Way, r *Record) {
	t.Helper()
	check(t, s.clearAlarm(w))
	if w.discovery {
		check(t, s.must("consul", http.MethodPut, "/v1/kv/app/after", "later", nil))
	}
	if w.Name == "consul" {
		finishUpgrade(t, s, w, r)
		return
	}
	g := &golden{Server: s}
	check(t, g.put("key/01", "after the upgrade", 0))
	var got struct {
		KVs []struct{ Version, Value string }
	}
	check(t, s.must("client", http.MethodPost, "/v3/kv/range", map[string]string{"key": b64("key/01")}, &got))
	if len(got.KVs) != 1 || got.KVs[0].Version != "2" || got.KVs[0].Value != b64("after the upgrade") {
		t.Errorf("the key that was written again: %+v", got)
	}
	if w.Name != "server" {
		return
	}
	finishUpgrade(t, s, w, r)
	for _, authority := range []string{"self", "inner", "swarm"} { // their keys open
		profile := map[string]string{"self": "server", "inner": "client", "swarm": "server"}[authority]
		var signed struct{ Certificate string }
		if err := s.must("client", http.MethodPost, "/holdfast/v1/ca/authorities/"+authority+"/sign", map[string]any{"profile": profile, "csr": request(t), "hosts": []string{"after.example.com"}}, &signed); err != nil {
			t.Errorf("%s: %v", authority, err)
		} else if !strings.Contains(signed.Certificate, "BEGIN CERTIFICATE") {
			t.Errorf("no certificate of %s", authority)
		}
	}
}

// finishUpgrade raises the feature level: the release that wrote the data belonged to this cluster, so that it waits.
func finishUpgrade(t *testing.T, s *Server, w Way, r *Record) {
	t.Helper()
	var status upgradeStatus
	check(t, s.must(w.admin, http.MethodGet, "/holdfast/v1/upgrade", nil, &status))
	if want := cmp.Or(r.FeatureLevel, int(state.StaticLevel)); status.FeatureLevel != want {
		t.Errorf("the feature level is %d before the upgrade is finished, want %d", status.FeatureLevel, want)
	}
	if r.FeatureLevel == int(state.MaxLevel) {
		return // no level was added since the release
	}
	check(t, s.must(w.admin, http.MethodPost, "/holdfast/v1/upgrade/finish", nil, &status))
	if status.FeatureLevel != int(state.MaxLevel) {
		t.Errorf("the feature level is %d after the upgrade, want %d", status.FeatureLevel, state.MaxLevel)
	}
}

// request is a signing request for a fresh key.
func request(t *testing.T) string {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: "after"}}, key)
	check(t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}))
}
