package main

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"
)

// outcome is a set of ways in which a request can end.
type outcome uint8

const (
	passed    outcome = 1 << iota // authorized, although it may have failed for another reason
	forbidden                     // a permission is missing
	noToken                       // the token does not exist

	// undecided is for a request about a missing object, which may fail before it is authorized.
	undecided = passed | forbidden
)

func (o outcome) String() string {
	var names []string
	for i, name := range []string{"authorized", "permission denied", "ACL not found"} {
		if o&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, " or ")
}

func passedIf(allowed bool) outcome {
	if allowed {
		return passed
	}
	return forbidden
}

// and combines the outcomes of two parts of a request.
func (o outcome) and(other outcome) outcome {
	if o == forbidden || other == forbidden {
		return forbidden
	}
	return o | other
}

// response is what a request has returned, or what it must return.
type response struct {
	outcome   outcome
	status    int // in a prediction, 0 means that the status, body and header are not compared
	body      any
	filtered  bool  // X-Consul-Results-Filtered-By-ACLs
	refused   []int // the refused operations of a transaction; in a prediction, nil means any
	anyHeader bool  // in a prediction: Consul does not define the header for the endpoint
	index     string
	raw       string
}

// contradicts describes how got differs from the prediction want, or returns "".
func (want *response) contradicts(got *response) string {
	switch {
	case want.outcome&got.outcome == 0:
		return fmt.Sprintf("got %s (%d %.300s), want %s", got.outcome, got.status, got.raw, want.outcome)
	case got.outcome == forbidden && want.refused != nil && !slices.Equal(want.refused, got.refused):
		return fmt.Sprintf("the refused operations are %v, want %v", got.refused, want.refused)
	case got.outcome != passed || want.status == 0:
		return ""
	case got.status != want.status || !reflect.DeepEqual(got.body, want.body):
		return fmt.Sprintf("the results differ\n     got %d %.1500s\n    want %d %.1500s", got.status, encode(got.body), want.status, encode(want.body))
	case got.filtered != want.filtered && !want.anyHeader:
		return fmt.Sprintf("the header reports filtered results: %t, want %t", got.filtered, want.filtered)
	}
	return ""
}

// predict returns the response that the identified caller must get. full is the manager's response
// to the same request without its ?filter and separator, if the response is compared.
func (j *judge) predict(c *aclCase, full *response) response {
	if strings.HasPrefix(c.Do, "dns.") {
		return j.resolve(c)
	}
	want := j.predictHTTP(c, full)
	if j.foreign && c.Client && decidedByAgent(c) && j.under(foreignRolePolicy) {
		want.outcome |= forbidden
	}
	return want
}

func (j *judge) predictHTTP(c *aclCase, full *response) response {
	want := response{outcome: j.authorize(c)}
	if strings.HasPrefix(c.Do, "txn") {
		want.outcome, want.refused = j.transaction(c.Steps)
	}
	switch {
	case c.Do == "leader" || c.Do == "peers" || c.Do == "datacenters":
	case c.Do == "bootstrap":
		return response{outcome: forbidden | noToken}
	case j.secret == outsider:
		return response{outcome: forbidden}
	case c.Do == "token.self" && c.As == "" && j.slots[c.agent()+" default"] == "": // the anonymous token must be named
		return response{outcome: noToken}
	case !j.known && want.outcome == undecided:
		return response{outcome: undecided | noToken}
	case !j.known:
		return response{outcome: noToken}
	}
	if full == nil || want.outcome != passed {
		return want
	}
	if full.outcome != passed { // reading a missing ACL object
		return response{outcome: full.outcome}
	}
	want.status, want.body = full.status, j.visible(c, full.body)
	selected := func(v any) any {
		if nodeFilter(c) == "" {
			return v
		}
		return only(v, func(e any) bool { return cmp.Or(str(e, "Node"), str(e, "Node", "Node")) == c.Node })
	}
	want.filtered = !reflect.DeepEqual(want.body, full.body)
	want.anyHeader = slices.Contains([]string{"txn.read", "tokens", "token.read", "quota.list"}, c.Do) || strings.HasPrefix(c.Do, "local.health")
	if nodeFilter(c) != "" && j.under(filterBeforeRules) {
		want.filtered = !reflect.DeepEqual(selected(want.body), selected(full.body))
	}
	want.filtered = want.filtered && (j.secret != anonymous || j.under(headerForAnonymous)) && !j.under(noFilterHeader)
	want.body = selected(want.body)
	if strings.Contains(c.Query, "separator") {
		if want.body = collapse(want.body, c.Name); j.under(collapseFirst) {
			want.body = j.visible(c, collapse(full.body, c.Name))
		}
	}
	if want.body == nil && (c.Do == "kv.list" || c.Do == "kv.keys" && (c.Name != "" || !j.mayTree("read", "") && j.under(emptyRoot))) {
		want.status = http.StatusNotFound
	}
	return want
}

// collapse cuts each key after the first slash that follows the prefix, and removes duplicates.
func collapse(keys any, prefix string) any {
	var cut []any
	for _, key := range elements(keys) {
		if first, _, found := strings.Cut(key.(string)[len(prefix):], "/"); found {
			key = prefix + first + "/"
		}
		if !slices.Contains(cut, key) {
			cut = append(cut, key)
		}
	}
	return tidy(cut)
}

// authorize decides whether a request other than a transaction is refused as a whole.
func (j *judge) authorize(c *aclCase) outcome {
	if isAdminRoute(c.Do) {
		return passedIf(j.mayCall(c))
	}
	switch c.Do {
	case "kv.get":
		return passedIf(j.reads("key", c.Name))
	case "kv.list", "kv.keys":
		return passedIf(!j.listPolicy || j.may("key", "list", c.Name))
	case "kv.put", "kv.delete":
		return passedIf(j.writes("key", c.Name))
	case "kv.lock":
		if c.Query == "acquire" && !j.writesHeldKeys(c.Steps[0].Session) {
			return forbidden
		}
		return passedIf(j.writes("key", c.Name) || j.reads("key", c.Name) && j.under(lockNeedsRead))
	case "kv.tree":
		return passedIf(j.mayTree("write", c.Name))
	case "session.create":
		return passedIf(j.writesSpelled(j.sessionKind(), c.Node))
	case "session.destroy", "session.renew":
		s := j.data["session"][c.Name]
		if s == nil {
			return undecided
		}
		if !j.writesHeldKeys(c.Name) {
			return forbidden
		}
		return passedIf(j.writesSpelled(j.sessionKind(), str(s, "Node")) || j.under(anySessionEnds))
	case "register":
		return j.register(c.Steps)
	case "deregister":
		return j.deregister(c.Steps[0])
	case "event.fire":
		return passedIf(j.writes("event", c.Name))
	case "keyring.list":
		return passedIf(j.reads(j.keyringKind(), ""))
	case "keyring.install", "keyring.use", "keyring.remove":
		return passedIf(j.writes(j.keyringKind(), ""))
	case "raft", "autopilot", "autopilot.health":
		return passedIf(j.reads("operator", ""))
	case "raft.remove", "autopilot.set", "force-leave":
		return passedIf(j.writes("operator", ""))
	case "snapshot.save", "snapshot.restore":
		return passedIf(j.writes("acl", "") || j.reads("acl", "") && j.under(snapshotNeedsRead))
	case "token.self":
		return passed
	}
	switch r := routes[c.Do]; {
	case r.local:
		return j.local(c)
	case strings.HasPrefix(r.path, "acl/"):
		return j.administer(c)
	}
	return passed
}

func (j *judge) sessionKind() string {
	if j.under(sessionUsesNodeRules) {
		return "node"
	}
	return "session"
}

func (j *judge) keyringKind() string {
	if j.under(keyringIsOperator) {
		return "operator"
	}
	return "keyring"
}

// administer decides a request below /v1/acl/.
func (j *judge) administer(c *aclCase) outcome {
	kind, verb, _ := strings.Cut(c.Do, ".")
	o := passedIf(j.writes("acl", ""))
	if routes[c.Do].method == "GET" {
		o = passedIf(j.reads("acl", ""))
	}
	if o == passed && verb != "" && verb != "write" && j.objects[kind][c.Name] == nil {
		return passed | noToken // Consul says "ACL not found" about missing objects too
	}
	return o
}

// writesSpelled decides about a node's name in any spelling.
func (j *judge) writesSpelled(kind, node string) bool {
	registered := strings.ToLower(node)
	if !j.writes(kind, node) {
		return false
	}
	return registered == node || j.data.node(registered) == nil || j.writes(kind, registered) || !j.under(registeredSpells)
}

// owner returns the kind and name of the rule that governs a check.
func owner(check any) (kind, name string) {
	if str(check, "ServiceID") != "" {
		return "service", str(check, "ServiceName")
	}
	return "node", str(check, "Node")
}

// replacesService decides whether the caller may register a name in place of a service, if any.
func (j *judge) replacesService(previous any, name string) bool {
	return j.writes("service", name) && (previous == nil || j.writes("service", str(previous, "Service")) || j.under(takeOverService))
}

// set decides the registration of a service or check. along is the service in the same request.
func (j *judge) set(s step, along *step) outcome {
	if s.Kind == "Service" {
		return passedIf(j.replacesService(j.data.service(s.Node, s.ID), s.Service))
	}
	previous := j.data.check(s.Node, s.ID)
	o := passedIf(previous == nil || j.writes(owner(previous)) || !j.under(replacedCheck))
	switch service := j.data.service(s.Node, s.ServiceID); {
	case s.ServiceID == "":
		return o.and(passedIf(j.writes("node", s.Node)))
	case along != nil && along.ID == s.ServiceID:
		return o
	case service == nil:
		return undecided
	default:
		return o.and(passedIf(j.writes("service", str(service, "Service"))))
	}
}

func (j *judge) register(steps []step) outcome {
	n, o := steps[0], passed
	switch previous := j.data.node(n.Node); {
	case j.writes("node", n.Node):
	case previous == nil:
		o = forbidden
	case !n.Skip && str(previous, "Address") != address(n.Node, n.Moved):
		o = passedIf(len(steps) > 1 && j.under(serviceChangesNode))
	case len(steps) == 1 && j.under(unchangedNode):
		o = forbidden
	}
	var along *step
	for _, s := range steps[1:] {
		if o = o.and(j.set(s, along)); s.Kind == "Service" {
			along = &s
		}
	}
	return o
}

func (j *judge) deregister(s step) outcome {
	service, check := j.data.service(s.Node, s.ID), j.data.check(s.Node, s.ID)
	switch {
	case s.Kind == "Node":
		return passedIf(j.writesSpelled("node", s.Node) && j.writesKeysHeldOn(s.Node))
	case j.writes("node", s.Node):
		return passed
	case s.Kind == "Service" && service != nil:
		return passedIf(j.writes("service", str(service, "Service")))
	case s.Kind == "Check" && check != nil:
		return passedIf(j.writes(owner(check)))
	}
	return undecided
}

// transaction decides each operation as if it were alone. Several writes to the catalog depend on
// each other, so they stay undecided, and only their effects are checked.
func (j *judge) transaction(steps []step) (o outcome, refused []int) {
	o = passed
	exact, entries := true, 0
	for _, s := range steps {
		if s.Kind != "KV" {
			entries++
		}
	}
	for i, s := range steps {
		one := j.operation(s)
		if s.Kind != "KV" && entries > 1 && !j.under(txnTrustsNames) {
			one = undecided
		}
		if one == forbidden && i > 0 && j.under(txnChecksFirstOnly) {
			one = passed
		}
		if o, exact = o.and(one), exact && one != undecided; one == forbidden {
			refused = append(refused, i)
		}
	}
	if !exact {
		return o, nil
	}
	return o, refused
}

func (j *judge) operation(s step) outcome {
	switch {
	case s.Verb == "get":
		return passedIf(j.gets(s) || !j.under(txnGetRefused))
	case s.Verb == "get-tree":
		return passed
	case s.Verb == "delete-tree":
		return passedIf(j.mayTree("write", s.Key))
	case s.Verb == "check-not-exists" && j.under(absenceNeedsMore):
		return passedIf(j.writes("key", s.Key))
	case strings.HasPrefix(s.Verb, "check-"):
		return passedIf(j.reads("key", s.Key))
	case s.Verb == "lock":
		return passedIf(j.writes("key", s.Key) && j.writesHeldKeys(s.Session))
	case s.Kind == "KV":
		return passedIf(j.writes("key", s.Key))
	case s.Kind == "Node" && s.Verb == "delete" && j.writes("node", s.Node) && !j.writesKeysHeldOn(s.Node):
		return undecided // An earlier step may release the keys. entitled checks the effects.
	case s.Kind == "Node":
		return passedIf(j.writes("node", s.Node))
	case !j.under(txnTrustsNames):
	case s.Kind == "Check":
		return passedIf(j.writes(owner(s.check())))
	default:
		return passedIf(j.writes("service", s.Service))
	}
	if s.Verb == "set" {
		return j.set(s, nil)
	}
	return j.deregister(s)
}

// gets reports whether the caller may read the object of a step, or see that it is missing.
func (j *judge) gets(s step) bool {
	switch service, check := j.data.service(s.Node, s.ID), j.data.check(s.Node, s.ID); {
	case s.Kind == "KV":
		return j.reads("key", s.Key)
	case s.Kind == "Service" && service != nil:
		return j.reads("service", str(service, "Service"))
	case s.Kind == "Check" && check != nil:
		return j.reads(owner(check))
	}
	return j.reads("node", s.Node)
}

// local decides a request that an agent handles without a server.
func (j *judge) local(c *aclCase) outcome {
	agent := c.agent()
	service := func(id string) any { return j.data[agent]["service "+id] }
	check := func(id string) any { return j.data[agent]["check "+id] }
	onService := func(access, id string) outcome {
		if service(id) == nil {
			return undecided
		}
		return passedIf(j.may("service", access, str(service(id), "Service")))
	}
	switch c.Do {
	case "members", "local.services", "local.checks":
		return passed
	case "local.service", "local.health.id":
		return onService("read", c.Name)
	case "local.health.name":
		return passedIf(j.reads("service", c.Name))
	case "service.register":
		return passedIf(j.replacesService(service(c.Steps[0].ID), c.Steps[0].Service))
	case "service.deregister", "service.maintenance":
		return onService("write", c.Name)
	case "check.register":
		s, o := c.Steps[0], passedIf(j.writes("node", agent))
		if s.ServiceID != "" {
			if o = onService("write", s.ServiceID); o == undecided {
				return o
			}
		}
		return o.and(passedIf(check(s.ID) == nil || j.writes(owner(check(s.ID)))))
	case "check.deregister", "check.pass", "check.warn", "check.fail", "check.update":
		if check(c.Name) == nil {
			return undecided
		}
		return passedIf(j.writes(owner(check(c.Name))) || j.under(anyCheckUpdates))
	case "maintenance":
		return passedIf(j.writes("node", agent))
	case "self":
		return passedIf(j.reads("agent", agent) || j.isSubject() && j.reads("node", agent))
	case "metrics":
		return passedIf(j.reads("agent", agent))
	}
	return passedIf(j.writes("agent", agent) || j.reads("agent", agent) && j.under(agentReadWrites))
}

// visible returns the part of the manager's results that the caller may see.
func (j *judge) visible(c *aclCase, all any) any {
	by := func(kind string, path ...string) func(any) bool {
		return func(e any) bool { return j.reads(kind, str(e, path...)) }
	}
	instance := func(node, service string) bool {
		return j.reads("service", service) && (j.reads("node", node) || j.under(instancesIgnoreNodes))
	}
	switch c.Do {
	case "kv.list":
		return only(all, by("key", "Key"))
	case "kv.keys":
		return only(all, by("key"))
	case "txn.read":
		return with(all, "Results", only(at(all, "Results"), j.seesResult))
	case "session.info", "session.node", "session.list":
		return only(all, by(j.sessionKind(), "Node"))
	case "nodes":
		return only(all, by("node", "Node"))
	case "members":
		return only(all, by("node", "Name"))
	case "services":
		return only(all, by("service"))
	case "service":
		return only(all, func(e any) bool { return instance(str(e, "Node"), str(e, "ServiceName")) })
	case "health.service":
		return only(all, func(e any) bool { return instance(str(e, "Node", "Node"), str(e, "Service", "Service")) })
	case "node", "node-services":
		if !j.reads("node", c.Name) {
			return nil
		}
		if c.Do == "node" && j.under(filtersByID) {
			return with(all, "Services", only(at(all, "Services"), by("service", "ID")))
		}
		return with(all, "Services", only(at(all, "Services"), by("service", "Service")))
	case "health.node", "health.checks", "health.state":
		return only(all, func(e any) bool {
			return j.reads("node", str(e, "Node")) && (j.reads(owner(e)) || j.under(checksIgnoreServices))
		})
	case "local.services":
		return only(all, by("service", "Service"))
	case "local.checks":
		return only(all, func(e any) bool { return j.reads(owner(e)) })
	case "local.health.id":
		return j.localHealth(all)
	case "local.health.name":
		return each(all, j.localHealth)
	case "event.list":
		return only(all, func(e any) bool { return j.reads("event", str(e, "Name")) || j.under(eventsUnfiltered) })
	case "token.read":
		return j.withoutSecret(all)
	case "tokens":
		return each(all, j.withoutSecret)
	case "quota.list":
		return j.visibleQuotas(all)
	}
	return all
}

func (j *judge) localHealth(service any) any {
	return with(service, "Checks", only(at(service, "Checks"), func(e any) bool { return j.reads(owner(e)) || !j.under(nodeChecksHidden) }))
}

func (j *judge) withoutSecret(token any) any {
	if at(token, "SecretID") == nil || j.writes("acl", "") || j.under(secretsShown) {
		return token
	}
	return with(token, "SecretID", "<hidden>")
}

// seesResult reports whether the caller may see a result of a transaction.
func (j *judge) seesResult(r any) bool {
	switch {
	case at(r, "KV") != nil:
		return j.reads("key", str(r, "KV", "Key")) || j.under(txnTreeUnfiltered)
	case at(r, "Node") != nil:
		return j.reads("node", str(r, "Node", "Node"))
	case at(r, "Service") != nil:
		return j.reads("service", str(r, "Service", "Service"))
	}
	return j.reads(owner(at(r, "Check")))
}

// resolve predicts the records of a DNS response. A hidden name looks like a missing name.
func (j *judge) resolve(c *aclCase) response {
	sees := func(kind, name string) bool { return j.known && j.reads(kind, name) || j.under(dnsUnfiltered) }
	records := map[string]bool{}
	for _, name := range externalNodes {
		node := j.data.node(name)
		if node == nil || !sees("node", name) {
			continue
		}
		switch {
		case c.Do == "dns.node" && name == c.Name:
			records[str(node, "Address")] = true
		case c.Do == "dns.ptr" && str(node, "Address") == address(c.Name, false):
			records[name] = true
		}
		for _, id := range serviceIDs {
			switch s := j.data.service(name, id); {
			case str(s, "Service") != c.Name || !sees("service", c.Name):
			case c.Do == "dns.service":
				records[str(node, "Address")] = true
			case c.Do == "dns.srv":
				records[fmt.Sprint(name, ":", at(s, "Port"))] = true
			}
		}
	}
	want := response{outcome: passed, status: http.StatusOK, body: strings.Join(slices.Sorted(maps.Keys(records)), " ")}
	if len(records) == 0 {
		if want.status = http.StatusNotFound; !j.known {
			want.outcome |= noToken
		}
	}
	return want
}
