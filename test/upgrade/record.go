package upgrade

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/store/state"
)

// Record has the answers of a release about the data that it wrote.
type Record struct {
	Release   string     `json:"release"`
	Written   time.Time  `json:"written"`
	Dir       string     `json:"dir"` // where it was written: the client context names files below it
	Password  string     `json:"password,omitempty"`
	Hashes    []Hash     `json:"hashes,omitempty"`
	Audit     Audit      `json:"audit"`
	Questions []Question `json:"questions"`

	// Format 1 has none of the following.
	FeatureLevel int            `json:"featureLevel,omitempty"`
	Ports        map[string]int `json:"ports,omitempty"` // by purpose; the user's files name them
	Moments      []Moment       `json:"moments,omitempty"`

	// ACLToken is the management token of a Consul agent, from format 3 on.
	ACLToken string `json:"aclToken,omitempty"`
}

// Hash is the checksum of a space at a revision.
type Hash struct {
	Space        string `json:"space"`
	HashRevision int64  `json:"hashRevision"`
	Hash         string `json:"hash"`
}

// Audit is the audit record: its events, and a digest of them as `holdfast debug audit` prints them.
type Audit struct {
	Events int    `json:"events"`
	SHA256 string `json:"sha256"`
}

// Question is a request and its answer, without what changes with time and place.
type Question struct {
	Port   string `json:"port"`
	Method string `json:"method"`
	Path   string `json:"path"`
	Body   string `json:"body,omitempty"`
	Status int    `json:"status"`
	Answer any    `json:"answer"`
}

// golden is a server whose data is to be kept.
type golden struct {
	*Server
	record     Record
	firstLarge string // revision of the large value that fillStore replaces
}

func (g *golden) ask(port, method, path string, body any) {
	q := Question{Port: port, Method: method, Path: path}
	if body != nil {
		data, err := json.Marshal(body)
		if err != nil {
			panic(err) // it is written in this package
		}
		q.Body = string(data)
	}
	g.record.Questions = append(g.record.Questions, q)
}

// Write creates the golden data of one way with a binary: NAME.tar.gz and NAME.json in out.
func Write(binary string, w Way, out string) error {
	return write(binary, w, filepath.Join(out, w.Name), func(g *golden) error { return g.rotateAndRecord(w) })
}

// rotateAndRecord rotates the keys of a filled member, records its answers and stops it.
func (g *golden) rotateAndRecord(w Way) error {
	if err := steps(
		g.Stop,
		func() error { return g.rotateKeys(w) },
		g.Stop,
		func() error { return g.Open(w, &g.record) }, // what it answers after a restart is what any later start has to answer
		func() error { return g.answer(w) },
		g.Stop,
		func() error { return g.checkBlobFiles(g.record.FeatureLevel) },
	); err != nil {
		return err
	}
	var err error
	g.record.Audit, err = g.audit(-1)
	return err
}

// checkBlobFiles checks that a member with flushed large values has blob files if, and only if, its
// feature level allows them.
func (s *Server) checkBlobFiles(level int) error {
	found, err := s.blobFiles()
	if err == nil && (len(found) > 0) != (level >= int(state.LargeValueLevel)) {
		err = fmt.Errorf("found %d blob files at feature level %d", len(found), level)
	}
	return err
}

// write starts a new member, fills it and calls finish, which has to stop the member. It then
// writes the files name.tar.gz and name.json.
func write(binary string, w Way, name string, finish func(*golden) error) error {
	dir, err := os.MkdirTemp("", "holdfast-golden-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	g := &golden{Server: &Server{Binary: binary, Dir: dir, socket: true}}
	defer g.Kill() //nolint:errcheck // it has been stopped, unless there is another error
	version, err := g.run("version")
	if err != nil {
		return err
	}
	g.record.Release, g.record.Dir = strings.TrimSpace(version), dir
	if w.Name == "consul" {
		g.record.ACLToken = managementToken
	}
	if w.prepare != nil {
		if err := w.prepare(g.Server); err != nil {
			return err
		}
	}
	if err := steps(
		g.prepare,
		func() error { return g.Open(w, &g.record) },
		func() error { return g.recordLevel(w) },
		func() error { return w.fill(g) },
		func() error { return finish(g) },
	); err != nil {
		return err
	}
	g.record.Written, g.record.Ports = time.Now().UTC().Truncate(time.Second), g.ports
	if err := Pack(dir, name+".tar.gz"); err != nil {
		return err
	}
	return writeJSON(name+".json", g.record)
}

// upgradeStatus is the answer of /holdfast/v1/upgrade.
type upgradeStatus struct {
	FeatureLevel int
	Upgrade      *struct {
		Level   int
		Until   string
		Waiting []string
	}
}

// recordLevel waits until a new cluster has reached the highest feature level of its binary.
func (g *golden) recordLevel(w Way) error {
	return g.await("the feature level is the highest", func() error {
		var status upgradeStatus
		if err := g.must(w.admin, http.MethodGet, "/holdfast/v1/upgrade", nil, &status); err != nil {
			return err
		}
		// A cluster of `holdfast etcd` stays at StaticLevel until its member has published its own.
		if status.Upgrade != nil || status.FeatureLevel <= int(state.StaticLevel) {
			return fmt.Errorf("it is %d", status.FeatureLevel)
		}
		g.record.FeatureLevel = status.FeatureLevel
		return nil
	})
}

// Open starts the server on its data and logs in where users have to.
func (s *Server) Open(w Way, r *Record) error {
	s.acl = r.ACLToken
	if err := s.writePorts(); err != nil {
		return err
	}
	args := w.Args(s)
	if s.socket && w.Name != "server" {
		args = append(args, "--admin-socket", s.path(socketFile))
	}
	if err := s.Start(args); err != nil {
		return err
	}
	if err := s.connect(); err != nil {
		return err
	}
	if w.discovery {
		if err := s.await("it speaks Consul", func() error { return s.must("consul", http.MethodGet, "/v1/agent/checks", nil, nil) }); err != nil {
			return err
		}
	}
	if r.Password != "" {
		return s.login(r.Password)
	}
	return nil
}

// answer notes what the release answers once it answers the same twice: gossip and checks take a moment after a start.
func (g *golden) answer(w Way) error {
	for i := range g.record.Questions {
		q := &g.record.Questions[i]
		var last *Question
		if err := g.await("the answer stays the same", func() error {
			now, err := g.once(*q)
			if err != nil {
				return err
			}
			same := last != nil && last.Status == now.Status && reflect.DeepEqual(last.Answer, now.Answer)
			last = &now
			if !same {
				return errors.New(q.Path + " changes")
			}
			return nil
		}); err != nil {
			return err
		}
		*q = *last
	}
	if !w.hashes {
		return nil
	}
	var err error
	g.record.Hashes, err = g.hashes("")
	return err
}

func (s *Server) once(q Question) (Question, error) {
	status, data, err := s.Ask(q.Port, q.Method, q.Path, q.Body)
	if err != nil {
		return q, err
	}
	q.Status, q.Answer = status, string(data)
	var v any
	if json.Unmarshal(data, &v) == nil {
		q.Answer = lasting(v, passing(q.Path))
	}
	return q, nil
}

// passing says which fields of the answers at a path change with time, place and the number of starts.
func passing(path string) []string {
	fields := []string{"header", "token", "consul-version"}
	switch path {
	case "/v1/catalog/nodes", "/v1/catalog/service/web", "/v1/health/service/web":
		fields = append(fields, "ModifyIndex") // an agent of another version says so of its node
	case "/holdfast/v1/access":
		fields = append(fields, "lastUsed")
	case "/v3/lease/timetolive":
		fields = append(fields, "TTL")
	case "/v3/cluster/member/list":
		fields = append(fields, "peerURLs", "clientURLs")
	case "/holdfast/v1/status":
		fields = append(fields, "version", "term", "revision", "raftIndex", "appliedIndex", "featureLevel", "sizeBytes", "sizeInUseBytes", "connections", "certificates", "peerURLs", "clientURLs", "key", "protects",
			"weakenings", "quotaBytes", "file", "inForce", "adminSocket", "disk", "nextCertificate")
		fields = append(fields, "advice", "what", "remedy", "cause", "text") // prose for people
	}
	return fields
}

// lasting returns v without the passing fields.
func lasting(v any, passing []string) any {
	switch v := v.(type) {
	case map[string]any:
		for name, field := range v {
			if slices.Contains(passing, name) {
				delete(v, name)
			} else {
				v[name] = lasting(field, passing)
			}
		}
	case []any:
		for i := range v {
			v[i] = lasting(v[i], passing)
		}
	}
	return v
}

// hashes asks for the checksums of every space, at the revisions that the query names.
func (s *Server) hashes(query string) ([]Hash, error) {
	var answer struct{ Spaces []Hash }
	err := s.must("client", http.MethodGet, "/holdfast/v1/hashes"+query, nil, &answer)
	return answer.Spaces, err
}

// audit reads the record of a server that does not run: all of it, or its first events.
func (s *Server) audit(first int) (Audit, error) {
	args := []string{"debug", "audit", "--data-dir", s.path("data")}
	if _, err := os.Stat(s.path("key")); err == nil {
		args = append(args, "--seal-kek", "file:"+s.path("key"))
	}
	out, err := s.run(args...)
	if err != nil {
		return Audit{}, err
	}
	sum, n := sha256.New(), 0
	for line := range bytes.Lines([]byte(out)) {
		if n == first {
			break
		}
		sum.Write(line)
		n++
	}
	return Audit{Events: n, SHA256: hex.EncodeToString(sum.Sum(nil))}, nil
}

// missing compares an answer with the one that was recorded and says what is not as it was. Fields that are new are fine.
func missing(at string, want, have any) error {
	switch want := want.(type) {
	case map[string]any:
		got, ok := have.(map[string]any)
		if !ok {
			break
		}
		for name, field := range want {
			if err := missing(at+"."+name, field, got[name]); err != nil {
				return err
			}
		}
		return nil
	case []any:
		got, ok := have.([]any)
		if !ok || len(got) != len(want) {
			break
		}
		for i := range want {
			if err := missing(fmt.Sprintf("%s[%d]", at, i), want[i], got[i]); err != nil {
				return err
			}
		}
		return nil
	}
	if !reflect.DeepEqual(want, have) {
		return fmt.Errorf("%s is %.300v, and was %.300v", at, have, want)
	}
	return nil
}
