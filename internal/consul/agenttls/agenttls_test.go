package agenttls

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// lab is a cluster whose agents call one server directly, one call at a time.
type lab struct {
	t       testing.TB
	now     time.Time
	rows    map[string]core.AgentTLSRow
	members []consultypes.Member
	acls    bool
	tokens  map[string]string // secret to the node that it may write
	server  *machine

	revision int64
	level    uint32
	scans    int // reads of all rows
}

func (l *lab) AgentTLSVersion() (int64, uint32) { return l.revision, l.level }

func (l *lab) AgentTLSRows(_ context.Context, key string, _ bool) (rows []core.AgentTLSRow, err error) {
	if key == "" {
		l.scans++
	}
	for _, row := range l.rows {
		if key == "" || key == row.Key {
			rows = append(rows, row)
		}
	}
	return rows, nil
}

func (l *lab) WriteAgentTLS(_ context.Context, rows ...core.AgentTLSRow) (bool, error) {
	for _, row := range rows {
		if l.rows[row.Key].Revision != row.Revision {
			return false, nil
		}
	}
	for _, row := range rows {
		row.Revision++
		l.revision++
		if l.rows[row.Key] = row; row.Value == nil {
			delete(l.rows, row.Key)
		}
	}
	return true, nil
}

// machine is the host of an agent. It implements Directory and Gossip.
type machine struct {
	*Local
	lab   *lab
	dir   string
	doc   []byte
	keys  [][]byte
	fixed bool
	level agent.GossipLevel
	token string
}

func (m *machine) Path(elem ...string) string { return filepath.Join(m.dir, elem[0]) }
func (m *machine) Remove(string) error        { m.doc = nil; return nil }
func (m *machine) LoadJSON(_ string, v any) (bool, error) {
	if m.doc == nil {
		return false, nil
	}
	return true, json.Unmarshal(m.doc, v)
}
func (m *machine) StoreJSON(_ string, v any) (err error) { m.doc, err = json.Marshal(v); return err }
func (m *machine) Members() []consultypes.Member         { return m.lab.members }
func (m *machine) Announce(string) error                 { return nil }
func (m *machine) Encrypted() bool                       { return m.fixed || m.level >= agent.GossipRequire }
func (m *machine) GossipKeys() ([][]byte, bool)          { return m.keys, m.fixed }
func (m *machine) SetGossipLevel(l agent.GossipLevel) error {
	m.level = l
	return nil
}

func (m *machine) LearnGossipKey(key []byte) error {
	if key == nil {
		key = []byte("a generated gossip key")
	}
	m.keys = [][]byte{key}
	return nil
}

func newLab(t testing.TB, issuing bool) *lab {
	l := &lab{t: t, now: time.Now(), rows: map[string]core.AgentTLSRow{}}
	l.server = l.add("s1", "consul", Options{Issuing: issuing})
	if issuing {
		l.server.fixed, l.server.keys = true, [][]byte{[]byte("configured")}
		l.server.call()
	}
	return l
}

func (l *lab) add(name, role string, o Options) *machine {
	m := &machine{lab: l, dir: l.t.TempDir()}
	l.members = append(l.members, consultypes.Member{Name: name, Status: agent.MemberAlive, Tags: map[string]string{"id": name, "role": role}})
	o.Node, o.Domain, o.Data = name, "dc1.consul", m
	o.Env = authn.Env{Now: func() time.Time { return l.now }, Rand: rand.Reader, Log: slog.New(slog.DiscardHandler), Registry: authn.NewRegistry()}
	o.NodeID, o.Gossip, o.Token = func() string { return name }, func() Gossip { return m }, func() string { return m.token }
	if role == "consul" {
		o.Server = &ServerOptions{
			Store:  func() (Store, error) { return l, nil },
			Voters: func(context.Context) ([]string, error) { return []string{"s1"}, nil },
			Audit:  func(string, string) error { return nil },
			Authorize: func(_ context.Context, token, node string) (string, error) {
				if l.acls && l.tokens[token] != node {
					return "", fault.New(fault.Denied, "Permission denied")
				}
				if !l.acls || token == "" {
					return "", nil
				}
				return "id-" + token, nil
			},
		}
	}
	var err error
	m.Local, err = Open(o)
	must(l.t, err)
	must(l.t, m.updateLocked(m.held.document, m))
	return m
}

// ask sends the agent's request, changed by change, and returns the answer without applying it.
func (m *machine) ask(change func(*request)) answer {
	h := m.current()
	r := m.request(h, &progress{renewed: true})
	if change != nil {
		change(&r)
	}
	a, err := m.lab.server.service.enroll(context.Background(), authn.Applicant{Key: h.key.Public(), Digest: certs.KeyDigest(h.leaf)}, r, m == m.lab.server)
	if err != nil {
		return answer{Failed: true, Reason: explain(err)}
	}
	return a
}

// call enrolls and reports.
func (m *machine) call() {
	for range 2 {
		must(m.lab.t, m.accept(m.ask(nil), true))
	}
}

func (l *lab) operate(cmd Command) (Status, error) {
	return l.server.service.Operate(context.Background(), cmd, func(string) error { return nil })
}

func (l *lab) approve(m *machine) {
	l.t.Helper()
	_, err := l.operate(Command{Verb: Approve, Node: m.o.Node, Key: certs.KeyDigest(m.current().leaf)})
	must(l.t, err)
}

// move takes as many steps as the given agents allow, and returns the cluster's stage.
func (l *lab) move(cmd Command, agents ...*machine) Stage {
	l.t.Helper()
	cmd.Verb = Move
	var status Status
	for range 8 {
		var err error
		status, err = l.operate(cmd)
		must(l.t, err)
		for _, m := range agents {
			m.call()
		}
	}
	return status.Stage
}

func TestEnrollmentRefused(t *testing.T) {
	t.Parallel()
	l := newLab(t, true)
	c, other := l.add("c1", "node", Options{Pinned: true}), l.add("c2", "node", Options{Pinned: true})
	c.keys, other.keys = l.server.keys, l.server.keys
	refused := func(what string, change func(*request)) {
		t.Helper()
		if a := c.ask(change); a.Approved || a.Certificate != nil || a.GossipKey != nil || a.Cluster.Roots != nil || a.Reason == "" {
			t.Errorf("%s: %+v", what, a)
		}
	}
	proveAs := func(node string) func(*request) {
		return func(r *request) {
			r.Node, r.NodeID, r.Proof = node, node, gossipProof(c.keys[0], certs.KeyDigest(c.current().leaf), node)
		}
	}
	refused("no proof", func(r *request) { r.Proof = nil })
	refused("the proof of another key", func(r *request) { r.Proof = gossipProof(c.keys[0], certs.KeyDigest(other.current().leaf), "c1") })
	refused("a name that is not in gossip", proveAs("c9"))
	refused("the name of a server", proveAs("s1"))
	refused("another node ID", func(r *request) { r.NodeID = "other" })
	refused("an issuer", func(r *request) { r.Issuer = l.server.current().Issuer })
	refused("the DNS name of servers", func(r *request) { r.Names.DNS = []string{"Server.dc1.consul"} })
	refused("a wildcard", func(r *request) { r.Names.DNS = []string{"*.dc1.consul"} })
	refused("control characters", proveAs("c1\x1b[2J"))
	if len(l.rows) != 2 {
		t.Errorf("refused callers wrote rows: %d rows", len(l.rows))
	}
	l.server.fixed = false
	refused("a gossip pool that accepts plaintext", nil)
	l.server.fixed, l.acls, l.tokens = true, true, map[string]string{"one": "c1", "two": "c2"}
	refused("the gossip key with ACLs", nil)
	refused("the token of another node", func(r *request) { r.Token = "two" })
	l.tokens[""] = "c1"
	refused("the anonymous token alone", func(r *request) { r.Proof = nil })
}

func TestRenewalAndRevocation(t *testing.T) {
	t.Parallel()
	l := newLab(t, true)
	l.acls, l.tokens = true, map[string]string{"one": "c1"}
	c := l.add("c1", "node", Options{Pinned: true, Names: Names{DNS: []string{"web.example.com"}}})
	c.keys, c.token = l.server.keys, "one"
	c.call()
	first := c.current().leaf
	if first.Subject.CommonName != "c1" || first.VerifyHostname("web.example.com") != nil || first.VerifyHostname("server.dc1.consul") == nil || c.current().signedBy == nil {
		t.Fatalf("the certificate is for %s and %q", first.Subject, first.DNSNames)
	}
	if c.ask(nil).Certificate != nil {
		t.Error("a new certificate was renewed")
	}
	l.now = l.now.AddDate(1, 0, 0)
	delete(l.tokens, "one")
	if c.ask(nil).Certificate != nil {
		t.Error("a certificate was renewed after its token was deleted")
	}
	l.tokens["one"] = "c1"
	if c.call(); !c.current().leaf.NotAfter.After(l.now) {
		t.Error("an expired certificate was not renewed")
	}
	_, err := l.operate(Command{Verb: Revoke, Node: "c1"})
	must(t, err)
	if c.call(); c.current().signedBy != nil || certs.KeyMatches(c.current().key, first) {
		t.Error("a revoked node has a certificate, or its previous key")
	}
	if _, err := l.operate(Command{Verb: Approve, Node: "c1", Key: certs.KeyDigest(first)}); !errors.Is(err, errNotPending) {
		t.Errorf("approving the revoked key: %v", err)
	}
	l.approve(c)
	if c.call(); c.current().signedBy == nil {
		t.Error("the approved key has no certificate")
	}
}

func TestStages(t *testing.T) {
	t.Parallel()
	l := newLab(t, false)
	s, c, late := l.server, l.add("c1", "node", Options{}), l.add("c2", "node", Options{})
	expect := func(what string, got, want Stage) {
		t.Helper()
		if got != want {
			t.Fatalf("%s: the stage is %s, want %s", what, got, want)
		}
	}
	forward := Command{To: Complete}
	expect("without approval", l.move(forward, s, c), Enroll)
	l.approve(s)
	l.approve(c)
	expect("with a silent agent", l.move(forward, s, c), Enroll)
	l.members[2].Status = agent.MemberFailed
	expect("with a failed agent", l.move(forward, s, c), Enroll)
	forward.SkipAbsent = true
	expect("without a report of accept", l.move(forward, s), Accept)

	l.members[2].Status = agent.MemberAlive
	if late.ask(nil).GossipKey != nil || c.ask(func(r *request) { r.Verified = false }).GossipKey != nil {
		t.Error("the gossip key went to an unapproved key, or over an unverified connection")
	}
	l.members = l.members[:2]
	forged := c.ask(nil)
	must(t, c.accept(forged, false))
	if expect("after an unverified answer", c.Stage(), Enroll); c.keys != nil {
		t.Error("the gossip key of an unverified server was installed")
	}
	forged.Cluster.Roots = append(forged.Cluster.Roots, l.add("s9", "consul", Options{}).current().Issuer)
	l.members = l.members[:2]
	must(t, c.accept(forged, true))
	c.ask(nil)
	expect("with an added issuer", l.move(forward, s), Accept)

	must(t, os.WriteFile(c.Path(UnlockFile), nil, 0o600)) // left over, and must not count later
	expect("forward", l.move(forward, s, c), Complete)
	for _, row := range l.rows {
		if text, _ := json.Marshal(s.keys[0]); bytes.Contains(row.Value, text[1:len(text)-4]) || bytes.Contains(row.Value, []byte("PRIVATE")) {
			t.Errorf("the row %s contains a secret", row.Key)
		}
	}
	if c.ask(func(r *request) { r.KeyID = 0 }).GossipKey != nil {
		t.Error("the gossip key was sent after the migration")
	}
	if _, err := l.operate(Command{Verb: Revoke, Node: "s1"}); !errors.Is(err, errQuorum) {
		t.Errorf("revoking the only server: %v", err)
	}

	l.now = l.now.AddDate(2, 0, 0)
	for _, m := range []*machine{s, c} {
		var err error
		m.Local, err = Open(m.o)
		must(t, err)
		m.call()
		if expect("after two years", m.Stage(), Complete); renewable(m.current().leaf, l.now) {
			t.Errorf("%s has no current certificate", m.o.Node)
		}
	}

	back := Command{To: Off, Back: true}
	expect("back without the file", l.move(back, s, c), Prefer)
	must(t, c.accept(answer{Approved: true}, true))
	expect("an agent without the file", c.Stage(), Require)
	must(t, os.WriteFile(s.Path(UnlockFile), nil, 0o600))
	expect("back with one file", l.move(back, s, c), Prefer)
	must(t, os.WriteFile(c.Path(UnlockFile), nil, 0o600))
	expect("back", l.move(back, s, c), Off)
	if c.Stage() != Off || c.level != agent.GossipConfigured || c.exists(UnlockFile) {
		t.Errorf("the agent is at %s, gossip level %d", c.Stage(), c.level)
	}
}

// FuzzRequest checks that no request is approved without grounds.
func FuzzRequest(f *testing.F) {
	l := newLab(f, true)
	c := l.add("c1", "node", Options{Pinned: true})
	for _, m := range []*machine{c, l.server} {
		seed, err := json.Marshal(m.request(m.current(), &progress{}))
		must(f, err)
		f.Add(seed)
	}
	f.Add([]byte(`{"node":"c1","report":{"stage":"later"},"names":{"ip":[""]}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		var r request
		if decode(bytes.NewReader(data), &r) != nil {
			return
		}
		if a, err := l.server.service.enroll(t.Context(), authn.Applicant{Digest: strings.Repeat("0", 64)}, r, false); err == nil && a.Approved {
			t.Fatalf("approved: %s", data)
		}
	})
}

// FuzzAnswer checks that no answer or row lowers an agent from Require.
func FuzzAnswer(f *testing.F) {
	l := newLab(f, true)
	c := l.add("c1", "node", Options{})
	c.keys = l.server.keys
	seed, err := json.Marshal(c.ask(nil))
	must(f, err)
	f.Add(seed)
	f.Add(l.rows[clusterKey].Value)
	f.Add([]byte(`{"approved":true,"cluster":{"stage":"off","roots":["AA=="]},"certificate":"AA=="}`))
	f.Add([]byte(`{"revoked":true}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		c.held.Stage = Require
		var a answer
		if decode(bytes.NewReader(data), &a) == nil {
			_ = c.accept(a, true)
		}
		if row, err := decodeCluster(data); err == nil {
			_ = c.replicated(row)
		}
		if c.Stage() < Require {
			t.Fatalf("lowered by %s", data)
		}
	})
}

// FuzzStage checks that only the name of a stage is read as that stage.
func FuzzStage(f *testing.F) {
	for _, name := range append([]string{"", "Require"}, stageNames...) {
		f.Add([]byte(name))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		fuzztest.Limit(t, len(text))
		var s Stage
		if s.UnmarshalText(text) == nil && (s > Complete || s.String() != string(text)) {
			t.Fatalf("%q is read as stage %d", text, s)
		}
	})
}

// TestRestoredServer replaces the only server of a migrated cluster with one that has only the rows.
func TestRestoredServer(t *testing.T) {
	t.Parallel()
	l := newLab(t, false)
	s, c := l.server, l.add("c1", "node", Options{})
	forward := Command{To: Complete}
	l.move(forward, s, c)
	l.approve(s)
	l.approve(c)
	l.move(forward, s, c)
	expect := func(what, client, server string) {
		t.Helper()
		status, err := l.operate(Command{Verb: Move, To: Complete})
		must(t, err)
		if status.Stage != Complete || status.Settled != (client+server == "") || len(status.Hosts) != 2 {
			t.Fatalf("%s: %+v", what, status)
		}
		for i, want := range []string{client, server} {
			if h := status.Hosts[i]; h.Behind != (want != "") || !strings.Contains(h.Problem, want) {
				t.Fatalf("%s: %+v, want the problem %q", what, h, want)
			}
		}
	}
	expect("after the migration", "", "")

	keys := s.keys
	s.doc, s.keys, s.level = nil, nil, agent.GossipConfigured
	var err error
	s.Local, err = Open(s.o)
	must(t, err)
	row, err := decodeCluster(l.rows[clusterKey].Value)
	must(t, err)
	must(t, s.replicated(row))
	s.call()
	expect("after the restore", "", "host approve`, then set encrypt")
	l.approve(s)
	s.call()
	expect("after the approval", ResetFile, "enroll; set encrypt")
	s.keys, s.fixed = keys, true
	s.call()
	expect("with the gossip key", ResetFile, "")
	c.call() // the lab has no handshake that could fail
	expect("after a report of the current CAs", "", "")
}
