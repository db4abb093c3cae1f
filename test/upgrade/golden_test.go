package upgrade

import (
	"cmp"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// formats returns the directories of the golden data that contain an archive. A short test omits the
// data of a development build if a release has written the same format.
func formats(t *testing.T, archive string) (dirs []string) {
	t.Helper()
	records, err := filepath.Glob(filepath.Join("testdata", "format-*", archive+".json"))
	check(t, err)
	for _, record := range records {
		dir := filepath.Dir(record)
		if !testing.Short() || !slices.Contains(records, filepath.Join(dir+"-released", archive+".json")) {
			dirs = append(dirs, dir)
		}
	}
	if len(dirs) == 0 {
		t.Fatal("no golden data")
	}
	return dirs
}

// TestGolden opens the data directories of each released format version, compares all answers with those of that release, writes more data, and
// opens them again.
func TestGolden(t *testing.T) {
	t.Parallel()
	for _, format := range formats(t, "server") {
		for _, w := range Ways() {
			t.Run(filepath.Base(format)+"/"+w.Name, func(t *testing.T) {
				t.Parallel()
				s, r := open(t, format, w.Name, time.Minute)
				if w.Name != "consul" { // its data may be only in the log
					check(t, checkBlobFiles(s.Host, r.FeatureLevel))
				}
				for _, q := range r.Questions {
					if q.Path == "/v1/agent/checks" || w.Name == "consul" { // the server's space is full: its catalog takes no correction
						correct(q.Answer)
					}
				}
				for range 2 {
					check(t, s.Open(w, &r))
					compare(t, s, &r)
					check(t, s.shutDown())
					audit, err := s.audit(r.Audit.Events)
					check(t, err)
					if audit != r.Audit {
						t.Errorf("the audit log begins with %+v, want %+v", audit, r.Audit)
					}
				}
				check(t, s.Open(w, &r))
				writeMore(t, s, w, &r)
				check(t, s.shutDown())
			})
		}
	}
}

// open unpacks a golden archive and returns a Server of today's binary in it. The clock of all its
// processes shows the given time after the archive was written, so nothing in it ever expires.
func open(t *testing.T, format, name string, after time.Duration) (*Server, Record) {
	t.Helper()
	var r Record
	data, err := os.ReadFile(filepath.Join(format, name+".json"))
	check(t, err)
	check(t, json.Unmarshal(data, &r))
	w := Ways()[slices.IndexFunc(Ways(), func(w Way) bool { return strings.HasPrefix(name, w.Name) })]
	s := newServer(t, w, clustertest.LabBinary(t))
	s.skew = time.Until(r.Written) + after
	check(t, Unpack(filepath.Join(format, name+".tar.gz"), s.Dir))
	clock := s.Path("clock")
	check(t, os.WriteFile(clock, fmt.Append(nil, int64(s.skew)), 0o600))
	s.Env = []string{"HOLDFAST_LAB_CLOCK=" + clock}
	answers := relocate(t, s, &r).Replace(string(data)) // they contain ports too
	check(t, json.Unmarshal([]byte(answers), &r))
	return s, r
}

// relocate replaces the recorded directory and ports in the user's files by those of s, and
// returns the replacer.
func relocate(t *testing.T, s *Server, r *Record) *strings.Replacer {
	t.Helper()
	pairs := []string{r.Dir, s.Dir}
	for purpose, port := range r.Ports {
		if port >= testkit.FirstPort { // the encrypted files keep the recorded ports
			t.Fatalf("the golden data names port %d, which another test may be using", port)
		}
		pairs = append(pairs, fmt.Sprint("127.0.0.1:", port), s.Address(purpose))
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

// compare repeats the recorded requests, and checks that each response contains the recorded one.
func compare(t *testing.T, s *Server, r *Record) {
	t.Helper()
	most := testkit.Patience
	for _, want := range r.Questions {
		err := testkit.Poll(t.Context(), most, func() error {
			have, err := s.once(want)
			if err != nil {
				return err
			}
			if have.Status != want.Status {
				return fmt.Errorf("status %d, want %d: %v", have.Status, want.Status, have.Answer)
			}
			// This field shows a default of the running release, and no stored data.
			stored := lasting(want.Answer, []string{"automaticCompaction"})
			return missing("", stored, have.Answer)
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
		t.Fatalf("got the checksums %v, want %v", have, r.Hashes)
	}
	for i, h := range r.Hashes {
		if have[i] != h {
			t.Errorf("the checksum is %+v, want %+v", have[i], h)
		}
	}
}

// writeMore writes to the opened data, because reading it is not enough.
func writeMore(t *testing.T, s *Server, w Way, r *Record) {
	t.Helper()
	check(t, s.clearAlarm(w))
	if w.discovery {
		check(t, s.Call(clustertest.ConsulHTTP, "PUT /v1/kv/app/after", "later", nil))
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
	check(t, s.Call(clustertest.Client, "POST /v3/kv/range", map[string]string{"key": b64("key/01")}, &got))
	if len(got.KVs) != 1 || got.KVs[0].Version != "2" || got.KVs[0].Value != b64("after the upgrade") {
		t.Errorf("got %+v, want version 2 of the key with its new value", got)
	}
	if w.Name != "server" {
		return
	}
	finishUpgrade(t, s, w, r)
	for _, authority := range []string{"self", "inner", "swarm"} { // their keys open
		profile := map[string]string{"self": "server", "inner": "client", "swarm": "server"}[authority]
		if certificate, err := sign(t, s, authority, profile, testca.NewKey(t)); err != nil {
			t.Errorf("%s: %v", authority, err)
		} else if !strings.Contains(certificate, "BEGIN CERTIFICATE") {
			t.Errorf("the response of the CA %s contains no certificate", authority)
		}
	}
}

// finishUpgrade raises the feature level: the release that wrote the data belonged to this cluster, so that it waits.
func finishUpgrade(t *testing.T, s *Server, w Way, r *Record) {
	t.Helper()
	var status upgradeStatus
	check(t, s.Call(w.admin, "GET /holdfast/v1/upgrade", nil, &status))
	if want := cmp.Or(r.FeatureLevel, int(state.StaticLevel)); status.FeatureLevel != want {
		t.Errorf("the feature level is %d before the upgrade is finished, want %d", status.FeatureLevel, want)
	}
	if r.FeatureLevel == int(state.MaxLevel) {
		return // no level was added since the release
	}
	check(t, s.Call(w.admin, "POST /holdfast/v1/upgrade/finish", nil, &status))
	if status.FeatureLevel != int(state.MaxLevel) {
		t.Errorf("the feature level is %d after the upgrade, want %d", status.FeatureLevel, state.MaxLevel)
	}
}

// sign asks a CA to certify key.
func sign(t *testing.T, s *Server, authority, profile string, key any) (certificate string, err error) {
	t.Helper()
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: "after"}}, key)
	check(t, err)
	csr := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}))
	var signed struct{ Certificate string }
	err = s.Call(clustertest.Client, "POST /holdfast/v1/ca/authorities/"+authority+"/sign", map[string]any{"profile": profile, "csr": csr, "hosts": []string{"after.example.com"}}, &signed)
	return signed.Certificate, err
}
