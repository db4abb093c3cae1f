package upgrade

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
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
	FeatureLevel int                      `json:"featureLevel,omitempty"`
	Ports        map[clustertest.Port]int `json:"ports,omitempty"` // by purpose; the user's files name them
	Moments      []Moment                 `json:"moments,omitempty"`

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
	Port   clustertest.Port `json:"port"`
	Method string           `json:"method"`
	Path   string           `json:"path"`
	Body   string           `json:"body,omitempty"`
	Status int              `json:"status"`
	Answer any              `json:"answer"`
}

// golden is a server whose data is to be kept.
type golden struct {
	*Server
	record     Record
	firstLarge string // revision of the large value that fillStore replaces
}

func (g *golden) ask(port clustertest.Port, method, path string, body any) {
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
func Write(t testkit.TB, binary string, w Way, out string) error {
	return write(t, binary, w, filepath.Join(out, w.Name), func(g *golden) error { return g.rotateAndRecord(w) })
}

// rotateAndRecord rotates the keys of a filled member, records its answers and stops it.
func (g *golden) rotateAndRecord(w Way) error {
	if err := steps(
		g.shutDown,
		func() error { return g.rotateKeys(w) },
		g.shutDown,
		func() error { return g.Open(w, &g.record) }, // what it answers after a restart is what any later start has to answer
		func() error { return g.answer(w) },
		g.shutDown,
	); err != nil {
		return err
	}
	if w.Name != "consul" { // no request makes a Consul server flush its state
		if err := checkBlobFiles(g.Host, g.record.FeatureLevel); err != nil {
			return err
		}
	}
	var err error
	g.record.Audit, err = g.audit(-1)
	return err
}

// checkBlobFiles checks that a member with flushed large values has blob files if, and only if, its
// feature level allows them.
func checkBlobFiles(h *clustertest.Host, level int) error {
	found, err := blobFiles(h)
	if err == nil && (len(found) > 0) != (level >= int(state.LargeValueLevel)) {
		err = fmt.Errorf("found %d blob files at feature level %d", len(found), level)
	}
	return err
}

// newGolden lays out a member of a release, and starts nothing.
func newGolden(t testkit.TB, binary string, w Way) *golden {
	g := &golden{Server: newServer(t, w, binary)}
	g.socket = true
	g.record.Release, g.record.Dir = strings.TrimSpace(g.Must("version")), g.Dir
	if w.Name == "consul" {
		g.record.ACLToken = managementToken
	}
	return g
}

// write starts a new member, fills it and calls finish, which has to stop the member. It then
// writes the files name.tar.gz and name.json.
func write(t testkit.TB, binary string, w Way, name string, finish func(*golden) error) error {
	g := newGolden(t, binary, w)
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
	return g.save(name)
}

// save writes the files name.tar.gz and name.json. All processes must have stopped.
func (g *golden) save(name string) error {
	g.record.Written, g.record.Ports = time.Now().UTC().Truncate(time.Second), map[clustertest.Port]int{}
	for _, port := range []clustertest.Port{clustertest.Client, clustertest.Peer, clustertest.Public, clustertest.ConsulHTTP, clustertest.DNS, clustertest.Gossip, cfsslPort} {
		g.record.Ports[port] = g.Port(port)
	}
	if err := Pack(g.Dir, name+".tar.gz"); err != nil {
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
	return testkit.Poll(context.Background(), testkit.Patience, func() error {
		var status upgradeStatus
		if err := g.Call(w.admin, "GET /holdfast/v1/upgrade", nil, &status); err != nil {
			return err
		}
		// A cluster of `holdfast etcd` stays at StaticLevel until its member has published its own.
		if status.Upgrade != nil || status.FeatureLevel <= int(state.StaticLevel) {
			return fmt.Errorf("the feature level is %d, want the highest", status.FeatureLevel)
		}
		g.record.FeatureLevel = status.FeatureLevel
		return nil
	})
}

// answer records the answers once they are stable, because gossip and checks take a
// moment after a start.
func (g *golden) answer(w Way) error {
	if err := testkit.PollSlowly(context.Background(), testkit.Patience, g.stableAnswers()); err != nil {
		return err
	}
	if !w.hashes {
		return nil
	}
	var err error
	g.record.Hashes, err = g.hashes("")
	return err
}

// stableAnswers returns a probe that records all answers, and succeeds when none has changed for a second.
func (g *golden) stableAnswers() func() error {
	changed, what := time.Now(), "the answers"
	return func() error {
		for i, previous := range g.record.Questions {
			current, err := g.once(previous)
			if err != nil {
				return err
			}
			if g.record.Questions[i] = current; !reflect.DeepEqual(current, previous) {
				changed, what = time.Now(), "the answer to "+current.Path
			}
		}
		if time.Since(changed) < time.Second {
			return errors.New(what + " changed within the last second")
		}
		return nil
	}
}

func (s *Server) once(q Question) (Question, error) {
	status, data, err := s.Request(q.Port, q.Method+" "+q.Path, q.Body)
	if err != nil {
		return q, err
	}
	q.Status, q.Answer = status, data
	var v any
	if json.Unmarshal([]byte(data), &v) == nil {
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
	case "/holdfast/v1/quotas":
		fields = append(fields, "usedBytes", "measuring") // an estimate, which each start measures again
	case "/v3/lease/timetolive":
		fields = append(fields, "TTL")
	case "/v3/cluster/member/list":
		fields = append(fields, "peerURLs", "clientURLs")
	case "/holdfast/v1/status":
		fields = append(fields, "version", "term", "revision", "raftIndex", "appliedIndex", "featureLevel", "sizeBytes", "sizeInUseBytes", "caSizeBytes", "connections", "certificates", "peerURLs", "clientURLs", "key", "protects",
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
	err := s.Call(clustertest.Client, "GET /holdfast/v1/hashes"+query, nil, &answer)
	return answer.Spaces, err
}

// audit reads the record of a server that does not run: all of it, or its first events.
func (s *Server) audit(first int) (Audit, error) {
	args := []string{"debug", "audit", "--data-dir", s.DataDir}
	if _, err := os.Stat(s.Path("key")); err == nil {
		args = append(args, "--seal-kek", "file:"+s.Path("key"))
	}
	out, err := s.Run(args...)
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
		return fmt.Errorf("%s is %.300v, want %.300v", at, have, want)
	}
	return nil
}
