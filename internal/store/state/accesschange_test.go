package state

import (
	"errors"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// aclBench is a consulBench at AccessLevel. The node "other" also has the service db with a check.
func aclBench(t testing.TB) *bench {
	b := consulBench(t)
	b.must(&RaiseLevel{Level: AccessLevel})
	b.discover(policy.NewSystem("test"), setService("other", "db", "db"), setCheck("other", "db-check", "db"))
	return b
}

func accessChange(verb access.Verb, o access.Object) *AccessChange {
	return &AccessChange{access.Change{Ops: []access.Op{{Verb: verb, Object: o}}}}
}

func tokenPrincipal(accessor string) policy.Principal {
	return policy.NewAnonymous().WithSecret("secret-"+accessor, policy.ACLDeny).WithToken(accessor)
}

// token creates a token and a policy that are both named id, and returns the token's principal.
func (b *bench) token(id string, rules ...policy.Rule) policy.Principal {
	b.t.Helper()
	b.must(accessChange(access.Create, &access.Policy{ID: id, Name: id, Rules: rules}))
	b.must(accessChange(access.Create, &access.Token{AccessorID: id, SecretID: "secret-" + id, Policies: []access.Link{{ID: id}}}))
	return tokenPrincipal(id)
}

func mayWrite(space policy.Space, name string) policy.Rule {
	return policy.Rule{Space: space, Name: name, Access: policy.AllowWrite}
}

func setService(node, id, name string) catalog.Op {
	return catalog.Op{Verb: catalog.ServiceSet, Service: &catalog.Service{Node: node, ID: id, Name: name}}
}

func setCheck(node, id, service string) catalog.Op {
	return catalog.Op{Verb: catalog.CheckSet, Check: &catalog.Check{Node: node, ID: id, ServiceID: service}}
}

func setNode(name, id, address string) catalog.Op {
	return catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: name, ID: id, Address: address}}
}

func as(verb catalog.Verb, op catalog.Op) catalog.Op { op.Verb = verb; return op }

func TestCatalogNeeds(t *testing.T) {
	t.Parallel()
	b := aclBench(t)
	callers := map[string]policy.Principal{
		"web":     b.token("web", mayWrite(policy.Service, "web")),
		"db":      b.token("db", mayWrite(policy.Service, "db")),
		"node":    b.token("node", mayWrite(policy.Node, "other"), mayWrite(policy.Node, "new")),
		"upper":   b.token("upper", mayWrite(policy.Node, "OTHER"), mayWrite(policy.Session, "OTHER")),
		"session": b.token("session", mayWrite(policy.Session, "other")),
	}
	session := func(verb catalog.Verb, id, node string) catalog.Op {
		return catalog.Op{Verb: verb, Session: &catalog.Session{ID: id, Node: node}}
	}
	ops := func(ops ...catalog.Op) []catalog.Op { return ops }
	for name, c := range map[string]struct {
		ops []catalog.Op
		who map[string]bool
	}{
		"a service on an unchanged node": {ops(setNode("other", "", "10.0.0.1"), setService("other", "w2", "web"), setCheck("other", "c", "W2")), map[string]bool{"web": true}},
		"a service on a changed node":    {ops(setNode("other", "", "10.0.0.2"), setService("other", "w2", "web")), nil},
		"a service on a new node":        {ops(setNode("new", "", "10.0.0.2"), setService("new", "w2", "web")), nil},
		"an unchanged node alone":        {ops(setNode("other", "", "10.0.0.1")), map[string]bool{"node": true}},
		"another spelling of a node":     {ops(as(catalog.NodeDelete, setNode("OTHER", "", ""))), nil},
		"renaming another node":          {ops(setNode("new", "ID-agent", "10.0.0.2")), nil},
		"renaming an own node":           {ops(setNode("new", "id-other", "10.0.0.2")), map[string]bool{"node": true}},
		"reading a node by its ID":       {ops(as(catalog.NodeGet, setNode("other", "id-agent", ""))), nil},
		"replacing another service":      {ops(setService("other", "DB", "web")), nil},
		"a default service ID":           {ops(setService("other", "", "db")), map[string]bool{"db": true}},
		"deleting a service":             {ops(as(catalog.ServiceDelete, setService("other", "db", "web"))), map[string]bool{"db": true, "node": true}},
		"reading a service":              {ops(as(catalog.ServiceGet, setService("other", "db", "web"))), map[string]bool{"db": true}},
		"a check of a service":           {ops(setCheck("other", "c", "db")), map[string]bool{"db": true}},
		"a node check":                   {ops(setCheck("other", "c", "")), map[string]bool{"node": true}},
		"replacing another check":        {ops(setCheck("other", "db-check", "web")), nil},
		"replacing a node check":         {ops(setCheck("other", catalog.SerfHealth, "web")), nil},
		"deleting a service's check":     {ops(as(catalog.CheckDelete, setCheck("other", "db-check", "web"))), map[string]bool{"db": true, "node": true}},
		"deleting a node check":          {ops(as(catalog.CheckDelete, setCheck("other", catalog.SerfHealth, "web"))), map[string]bool{"node": true}},
		"a session":                      {ops(session(catalog.SessionCreate, "s", "other")), map[string]bool{"session": true}},
		"a session on another spelling":  {ops(session(catalog.SessionCreate, "s", "OTHER")), nil},
		"destroying an own session":      {ops(session(catalog.SessionDestroy, "s-other", "")), map[string]bool{"session": true}},
		"destroying another session":     {ops(session(catalog.SessionDestroy, "s-agent", "other")), nil},
		"expiring a session":             {ops(session(catalog.SessionExpire, "s-other", "other")), nil},
		"nothing":                        {nil, nil},
	} {
		for caller, who := range callers {
			err := b.machine.Authorize(who, &ConsulTxn{Ops: c.ops})
			if (err == nil) != c.who[caller] || err != nil && !errors.Is(err, ErrPermissionDenied) {
				t.Errorf("%s, as %s: %v", name, caller, err)
			}
		}
	}
}

// TestSkippedNodeUpdateCannotDeleteAnotherNode checks that a caller cannot take the ID of another
// node by deleting its own node earlier in the same batch.
func TestSkippedNodeUpdateCannotDeleteAnotherNode(t *testing.T) {
	t.Parallel()
	b := aclBench(t)
	who := b.token("t", mayWrite(policy.Node, "other"), mayWrite(policy.Service, "web"))
	skip, service := setNode("other", "id-agent", "10.0.0.2"), setService("other", "web", "web")
	skip.SkipNodeUpdate = true
	b.discover(who, skip, service)
	r := b.do(who, &ConsulTxn{Ops: []catalog.Op{as(catalog.NodeDelete, setNode("other", "", "")), skip, service}})
	if !errors.Is(r.Err, ErrPermissionDenied) || len(b.look(catalog.QueryNode, "agent").Nodes) != 1 {
		t.Errorf("the batch was not denied: %v", r.Err)
	}
}

// TestTokensInLogOrder checks that a write is authorized at its position and time in the log.
func TestTokensInLogOrder(t *testing.T) {
	t.Parallel()
	b := aclBench(t)
	system, who := policy.NewSystem("test"), b.token("t", mayWrite(policy.Key, "k"))
	put := &ConsulTxn{Ops: []catalog.Op{{Verb: catalog.KVSet, Pair: &catalog.Pair{Key: "k"}}}}
	results := b.apply(b.encode(
		Call{who, put}, Call{system, accessChange(access.Update, &access.Policy{ID: "t", Name: "t"})},
		Call{who.WithoutSecret(), put}, Call{system, accessChange(access.Delete, access.Named(access.KindToken, "t"))}, Call{who, put},
	)).Batches[0].Results
	if results[0].Err != nil || !errors.Is(results[2].Err, ErrPermissionDenied) || !errors.Is(results[4].Err, ErrTokenNotFound) {
		t.Errorf("results: %+v", results)
	}
	b.must(accessChange(access.Create, &access.Token{AccessorID: "e", SecretID: "s", Expires: b.time + 3, Policies: []access.Link{{ID: access.ManagementPolicyID}}}))
	b.reopen()
	if before, after := b.do(tokenPrincipal("e"), put), b.do(tokenPrincipal("e"), put); before.Err != nil || !errors.Is(after.Err, ErrTokenNotFound) {
		t.Errorf("before the expiry: %v; after it: %v", before.Err, after.Err)
	}
	if b.machine.Auth().Revision() != 1 {
		t.Error("a change to ACLs invalidates etcd's JWTs")
	}
}

func TestWhoChangesAccess(t *testing.T) {
	t.Parallel()
	b := aclBench(t)
	b.must(accessChange(access.Create, &access.Subject{Name: "client", Roles: []policy.BuiltinRole{policy.AuditorRole}}))
	callers := map[string]policy.Principal{
		"manager": b.token("manager", mayWrite(policy.ACL, "")),
		"reader":  b.token("reader", policy.Rule{Space: policy.ACL, Access: policy.AllowRead}),
		"admin":   principal("admin"), "open": principal("open"), "client": principal("client"), "agent": principal("agent"),
	}
	token := &access.Token{AccessorID: "reader"}
	for name, c := range map[string]struct {
		r   Request
		who map[string]bool
	}{
		"a subject":   {accessChange(access.Create, &access.Subject{Name: "x"}), map[string]bool{"admin": true}},
		"a token":     {accessChange(access.Update, token), map[string]bool{"admin": true, "manager": true, "open": true}},
		"a restore":   {&ConsulRestore{ACLs: &access.Change{}}, map[string]bool{"admin": true, "manager": true, "open": true}},
		"a bootstrap": {accessChange(access.Bootstrap, token), map[string]bool{"manager": true, "reader": true}},
		"a logout":    {accessChange(access.Logout, token), map[string]bool{"reader": true}},
		"an import":   {accessChange(access.Import, token), nil},
		"a use":       {accessChange(access.Touch, token), nil},
		"a clear":     {accessChange(access.Clear, nil), nil},
	} {
		for caller, who := range callers {
			if err := b.machine.Authorize(who, c.r); (err == nil) != c.who[caller] {
				t.Errorf("%s, as %s: %v", name, caller, err)
			}
		}
	}
	if Validate(&ConsulRestore{ACLs: &accessChange(access.Import, &access.Subject{Name: "x"}).Change}) == nil {
		t.Error("a Consul snapshot can add a subject")
	}
}

func TestRestoreWithACLsIsAtomic(t *testing.T) {
	t.Parallel()
	b := aclBench(t)
	b.token("t")
	acls := &accessChange(access.Clear, nil).Change
	failed := b.must(&ConsulRestore{Ops: []catalog.Op{setService("missing", "a", "a")}, ACLs: acls}).(*ConsulRestoreResult)
	if len(failed.Failures) == 0 || b.machine.Access().TokenBySecret("secret-t") == nil {
		t.Fatalf("a failed restore changed the tokens: %+v", failed)
	}
	b.must(&ConsulRestore{ACLs: acls})
	if b.reopen(); b.machine.Access().TokenBySecret("secret-t") != nil || len(b.look(catalog.QueryNodes, "").Nodes) != 0 {
		t.Error("the restore did not replace both the tokens and the catalog")
	}
}

func TestSubjectsAndLeases(t *testing.T) {
	t.Parallel()
	b := aclBench(t)
	b.must(accessChange(access.Create, &access.Subject{Name: "client", Rules: []policy.Rule{{Space: policy.EtcdKey, Name: "own", Prefix: true, Access: policy.AllowWrite}}}))
	b.must(parse("grant 1 60").request())
	b.must(parse("put other 1 lease=1").request())
	for _, c := range []struct {
		request string
		allowed bool
	}{
		{"put other 1", false}, {"put own 1 lease=1", false}, {"revoke 1", false}, {"compact 1", false}, {"user-add x y", false},
		{"put own 1 space=ca", false}, {"grant 2 60", true}, {"put own 1 lease=2", true}, {"revoke 2", true},
	} {
		if err := b.do(principal("client"), parse(c.request).request()).Err; (err == nil) != c.allowed {
			t.Errorf("%s: %v", c.request, err)
		}
	}
}

func TestLaterRolesNeedTheirLevel(t *testing.T) {
	for role, want := range map[policy.BuiltinRole]uint32{policy.AuditorRole: AccessLevel, policy.KubeAPIServerRole: AgentLevel, policy.MaintainerRole: MaintainerLevel} {
		if got := accessChange(access.Update, &access.Subject{Name: "a", Roles: []policy.BuiltinRole{role}}).level(); got != want {
			t.Errorf("the role %s needs level %d, want %d", role, got, want)
		}
	}
}

func TestMaintainerClearsOnlyNoSpace(t *testing.T) {
	b, system := consulBench(t), policy.NewSystem("test")
	create := accessChange(access.Create, &access.Subject{Name: "cron", Roles: []policy.BuiltinRole{policy.MaintainerRole}})
	b.must(&RaiseLevel{Level: MaintainerLevel - 1})
	refusedWith(t, b.do(system, create), ErrFeatureLevel)
	b.must(&RaiseLevel{Level: MaintainerLevel})
	b.must(create)
	who := policy.NewHolder("cron", policy.Certificate{Issuer: "aa", Serial: "01"}, policy.RoleClient, false)
	for _, kind := range []AlarmKind{AlarmNone, AlarmCorrupt, AlarmNoSpace} {
		change := AlarmChange{Member: 1, Kind: kind, Raise: true}
		refusedWith(t, b.do(who, &change), ErrPermissionDenied)
		b.must(&change)
		err := b.do(who, &AlarmChange{Alarm: change.Alarm}).Err
		if want := kind == AlarmNoSpace; (err == nil) != want {
			t.Errorf("clearing the alarm kind %d returned %v, want success: %t", kind, err, want)
		}
	}
	if got := b.machine.Alarms(); len(got) != 1 || got[0].Kind != AlarmCorrupt {
		t.Errorf("the alarms are %v, want only CORRUPT", got)
	}
}
