package main

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// aclRunner plays cases against one cluster with Consul's ACLs.
type aclRunner struct {
	*runner
	consul  bool // the cluster runs Consul, not Holdfast
	cluster *aclCluster
	acls    *acls
	data    holdings

	sessions      map[string]string // IDs by name
	refusedEvents map[string]bool   // payloads in base64
	serial        int               // makes values unique

	cached        map[string][]cachedPermissions // by secret
	begun         time.Time                      // of the current request
	serviceAccess map[rule]string                // see agree

	known    []variant
	variants map[variant]int // the cases of each known difference, and 1 for a weakness that was found
}

// cachedPermissions are permissions that the client agent may have cached at a time.
type cachedPermissions struct {
	permissions
	at time.Time
}

// aclSettings names a world for each combination of default_policy and enable_key_list_policy.
var aclSettings = []string{"acl-deny", "acl-deny-list", "acl-allow", "acl-allow-list"}

// tokensOnly is the world whose client agent has tokens, but does not enable ACLs.
const tokensOnly = "acl-deny-tokens"

// aclWorlds returns a runner for each world of Consul's API.
func aclWorlds(binary string, o options) (all []*aclRunner) {
	names := aclSettings
	if o.against == "holdfast" {
		names = append(slices.Clone(names), tokensOnly, "subjects-consul")
	}
	for _, name := range names {
		all = append(all, &aclRunner{
			cached: map[string][]cachedPermissions{}, serviceAccess: map[rule]string{},
			runner: newRunner(world{name: name, withSubjects: name == "subjects-consul"}, binary, o), consul: o.against == "consul", known: knownDifferences(o.against == "consul"),
			acls:     newACLs(strings.Contains(name, "allow"), strings.HasSuffix(name, "list")),
			sessions: map[string]string{}, refusedEvents: map[string]bool{}, variants: map[variant]int{}, data: holdings{},
		})
	}
	return all
}

// parts returns all parts of the data.
func (r *aclRunner) parts() []string {
	parts := []string{"key", "session", "catalog", serverNode}
	if !r.world.withSubjects {
		parts = append(parts, clientNode, "acl")
	}
	if !r.consul {
		parts = append(parts, "quota")
	}
	return parts
}

// session starts the cluster, calls f, and stops the cluster.
func (r *aclRunner) session(f func() error) error {
	start := r.startCluster
	if r.world.withSubjects {
		start = r.startSubjects
	}
	var scope testkit.Scope
	defer scope.Close()
	err := scope.Try(func() { start(&scope) })
	if err == nil {
		_, err = r.refresh(r.parts())
	}
	if err != nil {
		return err
	}
	return f()
}

// run plays epochs until there were enough cases.
func (r *aclRunner) run() error {
	name := fnv.New32a()
	name.Write([]byte(r.world.name))
	for epoch := uint64(0); r.played < r.cases && len(r.reports) < r.most; epoch++ {
		g := &gen{Rand: rand.New(rand.NewPCG(r.seed, epoch<<32|uint64(name.Sum32())))}
		opening, next := g.aclOpening, g.aclNext
		if r.world.withSubjects {
			opening, next = g.subjectOpening, g.subjectNext
		}
		cases := opening()
		for i := range cases {
			cases[i].As = manager
		}
		for range epochLength {
			cases = append(cases, next())
		}
		cases = cases[:min(len(cases), r.cases-r.played)]
		n, d := r.replay(cases)
		r.played += n
		if kind := cases[n-1].Do + digits.ReplaceAllString(d[:min(len(d), 20)], ""); d != "" && !r.skip[kind] {
			r.skip[kind] = true
			r.reports = append(r.reports, r.shorten(cases[:n], d))
		}
		if err := r.clear(); err != nil {
			return fmt.Errorf("world %s: emptying the cluster: %w", r.world.name, err)
		}
	}
	return nil
}

// replay plays cases until one differs, and returns the number of cases that it has played.
func (r *aclRunner) replay(cases []aclCase) (int, string) {
	for i, c := range cases {
		err := r.play(c)
		if err == nil && (i%50 == 49 || i == len(cases)-1) {
			err = r.unchanged(r.parts(), "a request has changed an unrelated object")
		}
		if err != nil {
			return i + 1, err.Error()
		}
	}
	return len(cases), ""
}

// again plays the cases that a difference has printed.
func (r *aclRunner) again(text string) error {
	var cases []aclCase
	if err := json.Unmarshal([]byte(text), &cases); err != nil {
		return err
	}
	return r.session(func() error {
		n, d := r.replay(cases)
		if d != "" {
			return fmt.Errorf("case %d: %s", n, d)
		}
		fmt.Printf("%d cases, no difference\n", n)
		return nil
	})
}

// shorten removes cases for as long as the last case still differs.
func (r *aclRunner) shorten(cases []aclCase, what string) finding {
	limit := time.Now().Add(r.shrink)
	for size := len(cases) / 2; size > 0; size /= 2 {
		for at := 0; at+size < len(cases) && time.Now().Before(limit) && r.clear() == nil; {
			fewer := slices.Concat(cases[:at], cases[at+size:])
			if n, d := r.replay(fewer); d != "" && n == len(fewer) {
				cases, what = fewer, d
			} else {
				at += size
			}
		}
	}
	return finding{world: r.world.name, what: what, after: r.played, aclCases: cases}
}

// clear removes everything that cases have created.
func (r *aclRunner) clear() error {
	cases := []aclCase{{Do: "kv.tree", Query: "recurse"}, {Do: "token.write", Name: anonymous}}
	if _, err := r.refresh(r.parts()); err != nil {
		return err
	}
	for _, node := range externalNodes {
		cases = append(cases, aclCase{Do: "deregister", Steps: []step{{Kind: "Node", Node: node}}})
	}
	for prefix := range r.data["quota"] {
		cases = append(cases, aclCase{Do: "quota.set", Name: prefix, Steps: []step{{Verb: "delete"}}})
	}
	for id := range r.data["session"] {
		r.sessions[id] = id
		cases = append(cases, aclCase{Do: "session.destroy", Name: id})
	}
	for _, client := range []bool{false, true} {
		cases = append(cases, aclCase{Client: client, Do: "slot.default"}, aclCase{Client: client, Do: "maintenance", Query: "enable=false"})
		if !r.consul {
			cases = append(cases, aclCase{Client: client, Do: "slot.dns"})
		}
		for _, name := range sortedNames(r.data[cases[len(cases)-1].agent()]) {
			if kind, id, _ := strings.Cut(name, " "); !strings.HasPrefix(id, "_") {
				cases = append(cases, aclCase{Client: client, Do: kind + ".deregister", Name: id})
			}
		}
	}
	for name, o := range r.data["acl"] {
		kind, id, _ := strings.Cut(name, " ")
		if label, _, _ := strings.Cut(str(o, "Description"), " "); slices.Contains(aclNames[kind], label) {
			r.acls.objects[kind][id] = &aclObject{id: id}
			cases = append(cases, aclCase{Do: kind + ".delete", Name: id})
		}
	}
	for _, c := range cases {
		if c.As = manager; r.world.withSubjects && (c.Client || strings.HasPrefix(c.Do, "slot.") || c.Do == "token.write") {
			continue
		}
		if r.world.name == tokensOnly && c.Client && needsLocalACLs(&c) {
			continue
		}
		path, body := r.request(&c)
		if got, err := r.send(&c, routes[c.Do].method, path, body); err != nil || got.status != http.StatusOK {
			return fmt.Errorf("%s: %d %s %v", path, got.status, got.raw, err)
		}
	}
	r.acls, r.sessions = newACLs(r.acls.allow, r.acls.listPolicy), map[string]string{}
	clear(r.serviceAccess)
	if r.world.withSubjects {
		if err := r.resetSubjects(true); err != nil {
			return err
		}
	}
	_, err := r.refresh(r.parts())
	return err
}

func (r *aclRunner) unchanged(parts []string, otherwise string) error {
	changes, err := r.refresh(parts)
	if err == nil && len(changes) > 0 {
		err = fmt.Errorf("%s: %s", otherwise, changes[0])
	}
	return err
}

// adapt removes links to missing objects from a case, and avoids the missing features and the cache
// bugs of Consul 1.7.3. It reports whether the case can be sent.
func (r *aclRunner) adapt(c *aclCase) bool {
	if isAdminRoute(c.Do) { // only Holdfast's servers have the admin API, which takes tokens only from headers
		c.Client, c.Carry = false, strings.TrimPrefix(c.Carry, "query")
		return !r.consul
	}
	missing := func(kind string) func(string) bool {
		return func(name string) bool { return name != globalManagement && r.acls.objects[kind][name] == nil }
	}
	c.Policies = slices.DeleteFunc(slices.Clone(c.Policies), missing("policy"))
	c.Roles = slices.DeleteFunc(slices.Clone(c.Roles), missing("role"))
	if r.world.name == tokensOnly && c.Client && c.As == recovery { // that agent has no recovery token
		return false
	}
	if r.world.name == tokensOnly && needsLocalACLs(c) {
		c.Client = false
	}
	if r.consul && c.Client && (strings.HasPrefix(c.Do, "keyring.") || c.Do == "snapshot.restore") {
		r.variants[onlyOnServers]++
		c.Client = false
	}
	if p := r.acls.objects["policy"][c.Name]; r.consul && c.Do == "policy.write" && p != nil && p.Datacenter == otherDatacenter && c.Datacenter != otherDatacenter {
		r.variants[foreignForever]++
		c.Datacenter = otherDatacenter
	}
	if r.consul {
		r.agree(c)
	}
	if r.consul && (c.Do == "slot.dns" || len(c.Identities) > 0 && c.Identities[0].Kind != "service") {
		r.variants[noNewIdentities]++
		c.Identities = nil
		return c.Do != "slot.dns"
	}
	return true
}

// agree changes rules for services so that Consul never replaces one by another when it merges them:
// all policies of an epoch agree about a label, and with global-management and service identities.
func (r *aclRunner) agree(c *aclCase) {
	// Both global-management and an identity imply a rule for all services.
	conflicts := func(access string) bool {
		all := rule{Kind: "service", Prefix: true}
		r.serviceAccess[all] = cmp.Or(r.serviceAccess[all], access)
		return r.serviceAccess[all] != access
	}
	if slices.Contains(c.Policies, globalManagement) && conflicts("write") {
		c.Policies = slices.DeleteFunc(c.Policies, func(name string) bool { return name == globalManagement })
		r.variants[mergeCorrupts]++
	}
	if len(c.Identities) > 0 && conflicts("read") {
		c.Identities = nil
		r.variants[mergeCorrupts]++
	}
	agreed := slices.Clone(c.Rules)
	for i, given := range c.Rules {
		target, access := rule{Kind: given.Kind, Label: given.Label, Prefix: given.Prefix}, given.Access
		switch {
		case given.Kind != "service":
			continue
		case r.serviceAccess[target] != "":
			access = r.serviceAccess[target]
		case !given.Prefix && access == "read" && slices.Contains(identityServices, given.Label):
			access = "write"
		}
		r.serviceAccess[target], agreed[i].Access = access, access
	}
	if !slices.Equal(c.Rules, agreed) {
		r.variants[mergeCorrupts]++
	}
	c.Rules = agreed
}

// judges returns the judge of a case, followed by a judge for each earlier state of the caller's
// permissions that Holdfast's client agent may still have in its cache.
func (r *aclRunner) judges(c *aclCase, secret string) []*judge {
	all := []*judge{r.judge(c, secret, "")}
	if r.consul || !c.Client || !decidedByAgent(c) {
		return all
	}
	now := all[0].permissions
	cached := slices.DeleteFunc(r.cached[now.secret], func(p cachedPermissions) bool {
		return r.begun.Sub(p.at) > time.Second || reflect.DeepEqual(p.permissions, now)
	})
	for _, p := range cached {
		j := r.judge(c, secret, "")
		j.permissions = p.permissions
		all = append(all, j)
	}
	r.cached[now.secret] = append(cached, cachedPermissions{now, time.Now()})
	return all
}

// judge returns a judge for the caller of a case. It predicts with the known differences, except
// that the variant flipped is enabled if it is disabled and vice versa.
func (r *aclRunner) judge(c *aclCase, secret string, flipped variant) *judge {
	j := &judge{acls: r.acls, data: r.data, on: func(v variant) bool { return slices.Contains(r.known, v) != (v == flipped) }}
	if strings.HasPrefix(c.Do, "dns.") {
		secret = r.acls.slots[c.agent()+" dns"]
	}
	j.identify(secret, c.agent(), routes[c.Do].local)
	return j
}

// compare compares a response with the model. It then counts the known differences that the
// response depends on, and the planted weaknesses that it contradicts. It returns the judge that
// has predicted the response.
func (r *aclRunner) compare(c *aclCase, secret string, full, got *response) (*judge, error) {
	subject := *c
	if strings.HasPrefix(c.Do, "session.") && routes[c.Do].method == "PUT" {
		subject.Name = r.sessionID(c.Name)
	}
	subject.Steps = slices.Clone(c.Steps)
	for i, s := range subject.Steps {
		if s.Session != "" {
			subject.Steps[i].Session = r.sessionID(s.Session)
		}
	}
	judges := r.judges(c, secret)
	j := judges[0]
	want := j.predict(&subject, full)
	if d := want.contradicts(got); d != "" {
		for _, earlier := range judges[1:] {
			if want := earlier.predict(&subject, full); want.contradicts(got) == "" {
				r.variants[cachedForASecond]++
				r.count(c, full, got)
				return earlier, r.discreet(c, earlier, got)
			}
		}
		return nil, fmt.Errorf("%s\n    rules: %s", d, strings.ReplaceAll(ruleText(j.rules, false), "\n", " "))
	}
	for _, v := range j.asked {
		if r.variants[v] > 0 && !slices.Contains(r.known, v) {
			continue
		}
		if other := r.judge(c, secret, v).predict(&subject, full); other.contradicts(got) != "" {
			r.variants[v]++
		}
	}
	r.count(c, full, got)
	return j, r.discreet(c, j, got)
}

func (r *aclRunner) count(c *aclCase, full, got *response) {
	switch {
	case got.outcome == noToken:
		r.tally["unauthenticated"]++
	case got.outcome == forbidden:
		r.tally["refused"]++
	case got.status >= 400 && got.status != http.StatusNotFound && full == nil:
		r.tally["invalid"]++
	case full != nil && !reflect.DeepEqual(full.body, got.body) && nodeFilter(c) == "" && !strings.Contains(c.Query, "separator"):
		r.tally["filtered"]++
	default:
		r.tally["allowed"]++
	}
}

// discreet checks that a response reveals no secret, no unreadable result and no refused event.
func (r *aclRunner) discreet(c *aclCase, j *judge, got *response) error {
	if c.Do != "token.self" && !(strings.HasPrefix(routes[c.Do].path, "acl/") && j.writes("acl", "")) {
		secrets := []string{managerSecret, recoverySecret(serverNode), recoverySecret(clientNode)}
		for name, t := range r.acls.objects["token"] {
			if name != anonymous {
				secrets = append(secrets, t.secret)
			}
		}
		if slices.ContainsFunc(secrets, func(s string) bool { return strings.Contains(got.raw, s) }) {
			return fmt.Errorf("the response contains a token's secret: %.300s", got.raw)
		}
	}
	for _, result := range elements(at(got.body, "Results")) {
		if !j.seesResult(result) {
			return fmt.Errorf("the response contains the unreadable result %s", encode(result))
		}
	}
	for _, event := range elements(got.body) {
		if c.Do == "event.list" && r.refusedEvents[str(event, "Payload")] {
			return fmt.Errorf("a refused event was delivered: %s", encode(event))
		}
	}
	return nil
}

// play plays one case, and returns an error that describes a difference.
func (r *aclRunner) play(c aclCase) error {
	if c.Do == "subject" || c.Do == "auth" {
		return r.playAdministration(&c)
	}
	r.begun = time.Now()
	route, secret := routes[c.Do], r.secret(c.As, c.agent())
	allows := func(j *judge) bool { return j.predict(&c, nil).outcome&passed != 0 }
	if !r.adapt(&c) || route.fatal && slices.ContainsFunc(r.judges(&c, secret), allows) {
		r.tally["not sent"]++
		return nil
	}
	switch {
	case strings.HasPrefix(c.Do, "dns."):
		got, err := r.query(&c)
		if err == nil {
			_, err = r.compare(&c, secret, nil, &got)
		}
		return err
	case !route.opaque:
		return r.playRead(&c, secret)
	}
	path, body := r.request(&c)
	got, err := r.send(&c, route.method, path, body)
	if err != nil {
		return err
	}
	r.reclassify(&c, &got)
	j, err := r.compare(&c, secret, nil, &got)
	if err == nil && r.world.withSubjects {
		err = j.checkSelf(&c, &got)
	}
	if err == nil {
		err = r.checkAgrees(&c, &got)
	}
	if err != nil {
		return err
	}
	parts := route.changes
	if slices.Contains(parts, "agent") {
		parts = []string{c.agent()}
	}
	if got.outcome != passed {
		if c.Do == "event.fire" {
			r.refusedEvents[base64.StdEncoding.EncodeToString([]byte(body))] = true
		}
		return r.unchanged(parts, "a refused request has changed an object")
	}
	changes, err := r.refresh(parts)
	for _, change := range changes {
		// Consul's known differences let callers change the catalog without permission.
		if !j.entitled(change, r.data) && !(r.consul && change.part == "catalog") {
			return fmt.Errorf("the caller has no permission for the change of %s", change)
		}
	}
	if err != nil {
		return err
	}
	return r.record(&c, &got)
}

// reclassify recognizes the refusals that Consul reports with status 500.
func (r *aclRunner) reclassify(c *aclCase, got *response) {
	switch {
	case !r.consul || got.status != http.StatusInternalServerError:
		return
	case strings.HasPrefix(c.Do, "keyring.") && strings.Contains(got.raw, "keyring denied"):
		got.outcome = forbidden
	case c.Do == "event.fire" && strings.Contains(got.raw, "ACL not found"):
		got.outcome = noToken
	default:
		return
	}
	r.variants[refusesWith500]++
}

// record updates the model after an authorized write.
func (r *aclRunner) record(c *aclCase, got *response) error {
	kind, verb, _ := strings.Cut(c.Do, ".")
	previous := r.acls.objects[kind][c.Name]
	switch {
	case got.status != http.StatusOK && (kind == "slot" || verb == "write"):
		return fmt.Errorf("a valid request has failed: %d %s", got.status, got.raw)
	case got.status != http.StatusOK:
	case c.Do == "session.create":
		r.sessions[c.Name] = str(got.body, "ID")
	case kind == "slot":
		r.acls.slots[c.agent()+" "+verb] = r.secret(c.Name, "")
	case verb == "delete" && previous != nil:
		r.acls.remove(kind, c.Name)
	case verb == "write":
		o := &aclObject{holding: c.holding, id: str(got.body, "ID") + str(got.body, "AccessorID"), secret: str(got.body, "SecretID")}
		if previous != nil {
			o.secret, o.previous = previous.secret, previous.Rules
		}
		r.acls.objects[kind][c.Name] = o
	}
	return nil
}

// playRead compares the caller's response with the part of the manager's response that the caller
// may see. Agents and events change in the background, so it repeats both requests if the manager's
// response has changed in the meantime.
func (r *aclRunner) playRead(c *aclCase, secret string) error {
	method := routes[c.Do].method
	path, body := r.request(c)
	reference := func() (response, error) {
		return r.send(&aclCase{As: manager, Client: c.Client}, method, strings.TrimSuffix(path, "&separator=/"), body)
	}
	full, err := reference()
	if err == nil && c.During != nil && r.judge(c, secret, "").predict(c, nil).outcome == passed {
		return r.playBlocking(c, secret, withQuery(path, "wait=15s&index="+full.index), reference)
	}
	for err == nil {
		var got response
		if got, err = r.send(c, method, withQuery(path, nodeFilter(c)), body); err != nil {
			break
		}
		_, difference := r.compare(c, secret, &full, &got)
		if difference == nil {
			return r.checkAgrees(c, &got)
		}
		before := full.body
		if full, err = reference(); err == nil && reflect.DeepEqual(before, full.body) {
			return difference
		}
	}
	return err
}

// playBlocking changes permissions while a query blocks, and then wakes the query with a write. The
// response must follow the new permissions.
func (r *aclRunner) playBlocking(c *aclCase, secret, path string, reference func() (response, error)) error {
	earlier := r.judge(c, secret, "")
	sent, done := make(chan struct{}), make(chan error, 1)
	wrote := sync.OnceFunc(func() { close(sent) })
	ctx, cancel := context.WithCancel(httptrace.WithClientTrace(context.Background(), &httptrace.ClientTrace{WroteRequest: func(httptrace.WroteRequestInfo) { wrote() }}))
	defer cancel()
	web, req, err := r.prepare(ctx, c, "GET", path, "")
	if err != nil {
		return err
	}
	var got response
	go func() {
		var err error
		got, err = exchange(web, req)
		wrote()
		done <- err
	}()
	<-sent
	for _, during := range []aclCase{*c.During, {As: manager, Do: "kv.put", Name: c.Name + "1"}} {
		if err := r.play(during); err != nil {
			return err
		}
	}
	if err := <-done; err != nil {
		return err
	}
	full, err := reference()
	if err != nil {
		return err
	}
	stale := earlier.predict(c, &full)
	_, err = r.compare(c, secret, &full, &got)
	switch isStale := stale.contradicts(&got) == ""; {
	case r.consul && err != nil && isStale:
		r.variants[judgedOnce]++
		return nil
	case !r.consul && err == nil && !isStale:
		r.variants[judgedOnce] = 1
	}
	return err
}
