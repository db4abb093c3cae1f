package main

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// This file adds the subjects of `holdfast server` to both models. The world subjects uses etcd's
// API, and the world subjects-consul uses Consul's API.

// administer sends a request to the client port with the admin certificate.
func (s *server) administer(path string, body object) error {
	if s.admin == nil {
		s.admin = &http.Client{Transport: &http.Transport{TLSClientConfig: s.tls("admin")}, Timeout: responseTimeout}
	}
	req, err := http.NewRequest("POST", s.URL(clustertest.Client)+path, strings.NewReader(encode(body)))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	got, err := exchange(s.admin, req)
	if err == nil && got.status != http.StatusOK {
		err = fmt.Errorf("%s: %d %s", path, got.status, got.raw)
	}
	return err
}

// setSubject creates a subject or replaces its rules and roles.
func (s *server) setSubject(name string, exists bool, rules []rule, roles ...string) error {
	var list []object
	for _, r := range rules {
		list = append(list, object{"space": r.Kind, "name": r.Label, "prefix": r.Prefix, "access": r.Access})
	}
	return s.administer("/holdfast/v1/access/add", object{"name": name, "rules": list, "roles": roles, "adopt": true, "update": exists})
}

var subjectNames = []string{"alice", "bob", "ghost"} // no etcd user is ever named ghost

// subjectRule draws a case that gives a subject one more rule, or only that rule. With
// subject.maintain, the subject also gets the role maintainer, which subject.set withdraws.
func (g *gen) subjectRule() Case {
	p := &authpb.Permission{Key: []byte(pick(g, someKeys[1:len(someKeys)-1])), PermType: pick(g, []authpb.Permission_Type{authpb.Permission_READ, authpb.Permission_READWRITE, authpb.Permission_READWRITE})}
	if !g.in(3) {
		prefix := pick(g, [][2]string{{"a", "b"}, {"a/", "a0"}, {"b", "c"}, {"c", "d"}, {"a/q/", "a/q0"}})
		p.Key, p.RangeEnd = []byte(prefix[0]), []byte(prefix[1])
	}
	method := pick(g, []string{"subject.add", "subject.maintain", "subject.set"})
	return Case{Cert: "admin", Method: method, Req: &etcdserverpb.AuthRoleGrantPermissionRequest{Name: pick(g, subjectNames), Perm: p}}
}

// subject returns the grants of the subject that a caller's certificate identifies, or nil. A caller
// that has logged in acts only as that user.
func (p *people) subject(c caller) []grant {
	if c.role != "client" || p.on && c.token != nil {
		return nil
	}
	return p.subjects[c.cert]
}

// covered reports whether grants permit all keys of a range.
func covered(grants []grant, write bool, key, end string) bool {
	keys := keysOf(key, end)
	return len(keys) > 0 && !slices.ContainsFunc(keys, func(k string) bool {
		return !slices.ContainsFunc(grants, func(g grant) bool { return within(k, g.key, g.end) && (g.write || !write) })
	})
}

// playSubject changes the rules of a subject, and checks that the open watches follow.
func (l *lane) playSubject(method string, r *etcdserverpb.AuthRoleGrantPermissionRequest) string {
	previous := l.people.subjects[r.Name]
	grants := []grant{{string(r.Perm.Key), string(r.Perm.RangeEnd), true, r.Perm.PermType == authpb.Permission_READWRITE}}
	if method != "subject.set" {
		grants = append(grants, previous...)
	}
	var rules []rule
	for _, g := range grants {
		rules = append(rules, rule{"etcd", g.key, g.end != "", map[bool]string{false: "read", true: "write"}[g.write]})
	}
	if method != "subject.add" {
		l.people.maintainers[r.Name] = method == "subject.maintain"
	}
	var roles []string
	if l.people.maintainers[r.Name] {
		roles = []string{"maintainer"}
	}
	if err := l.server.setSubject(r.Name, previous != nil, rules, roles...); err != nil {
		return err.Error()
	}
	l.people.subjects[r.Name] = grants
	l.tally["allowed"]++
	l.follow(len(l.changes))
	return l.sync()
}

// removeSubjects removes all subjects, checks that their certificates are rejected, and issues new
// certificates for the next epoch.
func (l *lane) removeSubjects() error {
	for _, name := range sortedNames(l.people.subjects) {
		if err := l.server.administer("/holdfast/v1/access/remove", object{"name": name, "kind": "client"}); err != nil {
			return err
		}
		if in, _ := handshake(l.server.Address(clustertest.Client), l.server.tls(name)); in {
			return fmt.Errorf("the certificate of the removed subject %s is still accepted", name)
		}
		l.tally["handshakes refused"]++
		l.wire.forget(name)
		l.server.reissued++
		file := fmt.Sprint(name, "-", l.server.reissued)
		if err := l.server.issue(file, "client", "--name", name); err != nil {
			return err
		}
		l.server.pairs[name] = l.server.pairs[file]
	}
	return nil
}

// forget closes the connections of a certificate.
func (e *endpoint) forget(cert string) {
	if c := e.conns[cert]; c != nil {
		c.Close()
	}
	if w := e.webs[cert]; w != nil {
		w.CloseIdleConnections()
	}
	delete(e.conns, cert)
	delete(e.webs, cert)
}

// In the world subjects-consul, the model treats the subjects t1 to t4 as tokens with the same
// rules. The certificate of the outsider has no subject. The outsider and t1 are also etcd users with
// the role root, which must not affect Consul's API.
const outsider = "outsider"

// noRules stands for an empty list of rules, which a subject cannot have.
var noRules = []rule{{"event", "unused", false, "read"}}

func (r *aclRunner) startSubjects(t testkit.TB) {
	w := world{name: r.world.name, certs: slices.Concat([]string{"admin", outsider}, aclNames["token"]), flavour: flavour{secured: true}}
	s, err := start(w, r.binary, func(h *clustertest.Host) { h.Name = serverNode })
	testkit.Check(t, err)
	t.Cleanup(func() { testkit.Check(t, s.scope.Close()) })
	r.cluster = &aclCluster{member: s, certified: map[string]*http.Client{}}
	for _, name := range w.certs {
		r.cluster.certified[name] = &http.Client{Transport: &http.Transport{TLSClientConfig: s.tls(name)}, Timeout: responseTimeout}
	}
	r.cluster.certified[manager] = r.cluster.certified["admin"]
	testkit.Check(t, s.administer("/v3/auth/role/add", object{"name": "root"}))
	for _, name := range []string{"root", outsider, "t1"} {
		testkit.Check(t, s.administer("/v3/auth/user/add", object{"name": name, "options": object{"no_password": true}}))
		testkit.Check(t, s.administer("/v3/auth/user/grant", object{"user": name, "role": "root"}))
	}
	testkit.Check(t, r.resetSubjects(false))
}

func (r *aclRunner) resetSubjects(exist bool) error {
	for _, name := range aclNames["token"] {
		if err := r.cluster.member.setSubject(name, exist, noRules); err != nil {
			return err
		}
		r.acls.objects["token"][name] = &aclObject{secret: "subject " + name, holding: holding{Rules: noRules}}
	}
	return r.cluster.member.administer("/v3/auth/disable", object{})
}

// playAdministration plays a case of the world subjects-consul that is not sent to Consul's API.
func (r *aclRunner) playAdministration(c *aclCase) error {
	r.tally["allowed"]++
	s := r.cluster.member
	if c.Do == "auth" {
		return s.administer("/v3/auth/"+c.Name, object{})
	}
	r.acls.objects["token"][c.Name].Rules = c.Rules
	return s.setSubject(c.Name, true, c.Rules)
}

// shorthands has the rules of --discover and of --any-service.
var shorthands = [][]rule{
	{{"service", "", true, "read"}, {"node", "", true, "read"}},
	{{"service", "", true, "write"}, {"service", "consul", false, "read"}, {"node", "", true, "read"}, {"agent", "", true, "read"}},
}

// withheldInAnotherCase reports whether a subject may not write a service, although the rule
// granting decides about this spelling of its name.
func (j *judge) withheldInAnotherCase(name string, granting rule) bool {
	folded := strings.ToLower(name)
	if folded == "consul" && name != folded && !j.writes("service", folded) {
		return true
	}
	for _, r := range j.rules {
		label := strings.ToLower(r.Label)
		if r.Kind != "service" || r.grants("write") {
			continue
		}
		if !r.Prefix && label == folded && r.Label != name {
			return true
		}
		if r.Prefix && granting.Prefix && len(label) >= len(granting.Label) && strings.HasPrefix(folded, label) && !strings.HasPrefix(name, r.Label) {
			return true
		}
	}
	return false
}

// writesHeldKeys reports whether the caller has what a session's keys require. Only subjects need
// a permission on them.
func (j *judge) writesHeldKeys(session string) bool {
	for key, pair := range j.data["key"] {
		if j.isSubject() && session != "" && str(pair, "Session") == session && !j.writes("key", key) {
			return false
		}
	}
	return true
}

// writesKeysHeldOn is like writesHeldKeys, but for all sessions of a node.
func (j *judge) writesKeysHeldOn(node string) bool {
	for id, session := range j.data["session"] {
		if strings.EqualFold(str(session, "Node"), node) && !j.writesHeldKeys(id) {
			return false
		}
	}
	return true
}

// checkSelf checks that agent/self shows the agent's settings only with agent:read.
func (j *judge) checkSelf(c *aclCase, got *response) error {
	if c.Do != "self" || got.outcome != passed || j.reads("agent", c.agent()) {
		return nil
	}
	want := object{"Config": object{"Datacenter": "dc1", "NodeName": c.agent()}}
	if encode(got.body) != encode(want) {
		return fmt.Errorf("without agent:read, agent/self shows %.300s, want %s", got.raw, encode(want))
	}
	return nil
}

func (g *gen) subjectRules(name string) aclCase {
	if g.in(4) {
		return aclCase{Do: "subject", Name: name, holding: holding{Rules: pick(g, shorthands)}}
	}
	return aclCase{Do: "subject", Name: name, holding: holding{Rules: g.rules([]string{"key", "key", "service", "service", "node", "session"})}}
}

func (g *gen) subjectOpening() (cases []aclCase) {
	for _, name := range aclNames["token"] {
		cases = append(cases, g.subjectRules(name))
	}
	lock := aclCase{Do: "kv.lock", Name: pick(g, aclKeys), Query: "acquire", Steps: []step{{Kind: "KV", Session: "s1"}}}
	return slices.Concat(cases, g.dataOpening(), []aclCase{lock})
}

// subjectNext draws a case of the world subjects-consul.
func (g *gen) subjectNext() (c aclCase) {
	switch n := g.IntN(100); {
	case n < 3:
		return g.subjectRules(pick(g, aclNames["token"]))
	case n < 4:
		return aclCase{Do: "auth", Name: pick(g, []string{"enable", "disable"})}
	case n < 5:
		c = aclCase{Do: pick(g, []string{"snapshot.save", "snapshot.restore"})}
	case n < 13:
		return g.subjectAdminCase()
	case n < 15:
		c = aclCase{Do: "self"}
	case n < 60:
		c = g.dataCase()
	case n < 80:
		c = g.catalogRead()
	default:
		for c = g.agentCase(); c.Do == "members" || c.Do == "join"; { // the member does not gossip
			c = g.agentCase()
		}
	}
	for i, s := range c.Steps {
		if s.Kind == "Service" && g.in(4) {
			c.Steps[i].Service = pick(g, []string{"Consul", "DB-a", "Webshop"})
		}
	}
	switch r := routes[c.Do]; {
	case r.method != "GET" && !r.fatal && g.in(6):
		c.As = manager
	case g.in(12):
		c.As = outsider
	default:
		c.As = pick(g, aclNames["token"])
	}
	return c
}
