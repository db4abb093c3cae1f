package core

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func (m *member) changeAccess(verb access.Verb, o access.Object) {
	m.t.Helper()
	_, err := m.Access.Change(m.ctx, m.system, access.Change{Ops: []access.Op{{Verb: verb, Object: o}}})
	must(m.t, err)
}

func (m *member) presenting(secret string) policy.Principal {
	return m.anon.WithSecret(secret, policy.ACLDeny)
}

// tokenWith creates a token and a policy that are both named id, and returns a caller that presents
// the token.
func (m *member) tokenWith(id string, rules ...policy.Rule) policy.Principal {
	m.t.Helper()
	m.changeAccess(access.Create, &access.Policy{ID: id, Name: id, Rules: rules})
	m.changeAccess(access.Create, &access.Token{AccessorID: id, SecretID: "s3cr3t-" + id, Policies: []access.Link{{ID: id}}})
	return m.presenting("s3cr3t-" + id)
}

func prefixRule(space policy.Space, prefix string, level policy.Access) policy.Rule {
	return policy.Rule{Space: space, Name: prefix, Prefix: true, Access: level}
}

func TestFilteredLookups(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.discover(kvSet("a/x/1", ""), kvSet("a/y/1", ""), kvSet("a/y/2", ""), kvSet("b", ""),
		nodeSet("n1", "1"), nodeSet("n2", "2"), serviceSet("n1", "web", 80), serviceSet("n2", "web", 80), serviceSet("n1", "db", 1))
	who := m.tokenWith("t", prefixRule(policy.Key, "a/y/2", policy.AllowRead), prefixRule(policy.Node, "n1", policy.AllowRead), prefixRule(policy.Service, "web", policy.AllowRead))
	look := func(who policy.Principal, q catalog.Query) Answer {
		t.Helper()
		found, err := m.Lookups.Lookup(m.ctx, who, LookupRequest{Query: q})
		must(t, err)
		return found
	}
	keys := catalog.Query{Kind: catalog.QueryKeys, Name: "a/", Separator: "/"}
	if f := look(who, keys); fmt.Sprint(f.Keys) != "[a/y/]" || !f.Filtered {
		t.Errorf("keys: %+v", f)
	}
	if f := look(m.presenting(""), keys); f.Keys != nil || f.Filtered || f.Hidden != policy.Key {
		t.Errorf("keys without a token: %+v", f)
	}
	if f := look(who, catalog.Query{Kind: catalog.QueryServiceNames}); len(f.Names) != 1 || len(f.Services) != 1 || len(f.Nodes) != 1 {
		t.Errorf("names: %+v", f)
	}
	// Callers share the cached instances and their encoding, but each sees only its own part.
	for i, caller := range []policy.Principal{m.anon, who, m.anon, who} {
		f := look(caller, catalog.Query{Kind: catalog.QueryInstances, Name: "web"})
		encoded, err := f.Encoded("count", func() ([]byte, error) { return fmt.Append(nil, len(f.Instances)), nil })
		if want := fmt.Sprint(2 - i%2); err != nil || string(encoded) != want || f.Filtered != (caller == who) {
			t.Errorf("caller %d sees %s instances: %v", i, encoded, err)
		}
	}
	_, err := m.Lookups.Lookup(m.ctx, who, LookupRequest{Query: pair1("missing")})
	if hint := fault.From(err).Hint; hint != `token with AccessorID 't' lacks permission 'key:read' on "missing"` {
		t.Errorf("the refusal says %q", hint)
	}
	_, err = m.Lookups.Lookup(m.ctx, who, LookupRequest{Query: catalog.Query{Kind: catalog.QueryPairs, Name: "a/y/2"}, ListPolicy: true})
	want(t, err, state.ErrPermissionDenied)
}

func TestTransactionUnderACLs(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.discover(kvSet("a", "1"), kvSet("b", "1"))
	who := m.tokenWith("t", prefixRule(policy.Key, "a", policy.AllowWrite))
	out, err := m.Discover(m.ctx, who, []catalog.Op{kvDelete("b"), kvDelete("a"), kvDelete("c")})
	if want(t, err, state.ErrPermissionDenied); len(out.Failures) != 2 || out.Failures[1].Op != 2 || len(m.mustLook(pair1("a")).Pairs) != 1 {
		t.Errorf("failures: %+v", out.Failures)
	}
	out, err = m.Discover(m.ctx, who, []catalog.Op{{Verb: catalog.KVGetTree, Pair: &catalog.Pair{}}})
	if must(t, err); len(out.Results[0].Pairs) != 1 {
		t.Errorf("get-tree returned %+v", out.Results[0].Pairs)
	}
}

func TestEndOfATokenEndsItsQueries(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	index := m.discover(kvSet("a", "1"))
	request := LookupRequest{Query: pair1("a"), MinIndex: index, Wait: time.Hour}
	deleted := m.blocked(m.ctx, m.tokenWith("deleted", prefixRule(policy.Key, "", policy.AllowRead)), request)
	narrowed := m.blocked(m.ctx, m.tokenWith("narrowed", prefixRule(policy.Key, "", policy.AllowRead)), request)
	m.changeAccess(access.Create, &access.Token{
		AccessorID: "e", SecretID: "expiring", Expires: m.time.Now().Add(time.Minute).UnixMilli(), Policies: []access.Link{{ID: access.ReadOnlyPolicyID}},
	})
	expired := m.blocked(m.ctx, m.presenting("expiring"), request)

	m.changeAccess(access.Delete, access.Named(access.KindToken, "deleted"))
	_, err := deleted()
	want(t, err, state.ErrTokenNotFound)
	m.changeAccess(access.Update, &access.Policy{ID: "narrowed", Name: "narrowed"})
	_, err = narrowed()
	want(t, err, state.ErrPermissionDenied)
	m.pass(time.Minute)
	_, err = expired()
	want(t, err, state.ErrTokenNotFound)
}

func TestUnknownTokenDuringAnOutage(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	known := m.tokenWith("t", prefixRule(policy.Key, "", policy.AllowRead))
	stale := LookupRequest{Query: pair1("a"), Serializable: true}
	_, err := m.Lookups.Lookup(m.ctx, m.presenting("unknown"), stale)
	want(t, err, state.ErrTokenNotFound)
	m.loop.set(func() { m.loop.readErr = ErrTimeout })
	_, err = m.Lookups.Lookup(m.ctx, known, stale)
	must(t, err)
	if _, err = m.Lookups.Lookup(m.ctx, m.presenting("unknown"), stale); err == nil || fault.From(err).Kind != fault.Unavailable {
		t.Errorf("an unknown token during an outage: %v", err)
	}
}

// TestStaleReadWithUnknownTokenDoesNotAwaitLeader: a read that asked for a leader would fail with
// ErrTimeout.
func TestStaleReadWithUnknownTokenDoesNotAwaitLeader(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	known := m.tokenWith("t", prefixRule(policy.Key, "", policy.AllowRead))
	m.loop.set(func() {
		m.loop.status.Leader, m.loop.status.Self, m.loop.status.NoLeaderSince = 0, false, m.time.Now()
		m.loop.readErr = ErrTimeout
	})
	m.pass(time.Second)
	stale := LookupRequest{Query: pair1("a"), Serializable: true}
	_, err := m.Lookups.Lookup(m.ctx, m.presenting("unknown"), stale)
	want(t, err, ErrNoLeader)
	_, err = m.Identify(m.ctx, m.presenting("unknown"), true)
	want(t, err, ErrNoLeader)
	_, err = m.Lookups.Lookup(m.ctx, known, stale)
	must(t, err)
}

func TestUnappliedEntriesBlockRevocableClients(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		begin, end func(*member)
		want       error
	}{
		"replay": {
			begin: func(m *member) {
				m.loop.status.Committed = m.loop.Backlog().Applied + 1
				m.Attach(m.loop, m.loop)
			},
			end:  func(m *member) { m.tokenWith("next") },
			want: ErrNoLeader,
		},
		"corrupt state": {
			begin: func(m *member) { m.loop.set(func() { m.loop.status.Stalled = true }); m.pass(time.Second) },
			end:   func(m *member) { m.loop.set(func() { m.loop.status.Stalled = false }); m.pass(time.Second) },
			want:  errStateCorrupt,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := start(t, nil)
			reader := m.tokenWith("reader", prefixRule(policy.Key, "", policy.AllowRead))
			remote := policy.NewHolder("ann", policy.Certificate{Issuer: "aa", Serial: "1"}, policy.RoleAdmin, false)
			local := policy.NewHolder("root", policy.Certificate{}, policy.RoleAdmin, false)
			read := func(who policy.Principal) error {
				_, err := m.Range(m.ctx, who, RangeRequest{Space: mvcc.SpaceEtcd, Query: mvcc.Query{Span: storage.Span{Start: []byte("k")}}, Serializable: true})
				return err
			}
			c.begin(m)
			_, err := m.Identify(m.ctx, reader, true)
			want(t, err, c.want)
			want(t, read(m.anon), c.want)
			want(t, read(remote), c.want)
			must(t, errors.Join(read(local), read(m.system), m.control(remote, policy.StatusRead, "")))
			c.end(m)
			_, err = m.Identify(m.ctx, reader, true)
			must(t, errors.Join(err, read(m.anon), read(remote)))
		})
	}
}

func TestDeletingAnAbsentTokenKeepsASnapshotFromRestoringIt(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	token := &access.Token{AccessorID: "absent", SecretID: "s3cr3t"}
	m.changeAccess(access.Delete, token)
	m.changeAccess(access.Import, token)
	if m.accessView().TokenBySecret(token.SecretID) != nil {
		t.Error("the deleted token has returned")
	}
}

func TestSnapshotRestoresNoAbsentTokenAfterAnOverflow(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	kept, absent := &access.Token{AccessorID: "kept", SecretID: "1"}, &access.Token{AccessorID: "absent", SecretID: "2"}
	m.changeAccess(access.Create, kept)
	m.changeAccess(access.Import, &access.Revocation{AccessorID: "overflow", Until: m.time.Now().Add(time.Hour).UnixMilli()})
	omitted, err := m.Copies.RestoreConsul(m.ctx, m.system, &state.ConsulRestore{ACLs: &access.Change{Ops: []access.Op{
		{Verb: access.Clear}, {Verb: access.Import, Object: kept}, {Verb: access.Import, Object: absent},
	}}}, m.time.Now())
	must(t, err)
	if v := m.accessView(); omitted != (state.OmittedTokens{Overflowed: 1, LockedOut: true}) || v.TokenBySecret("1") == nil || v.TokenBySecret("2") != nil {
		t.Errorf("the restore has omitted %+v, and the store has %v", omitted, access.All[*access.Token](v))
	}
}

func TestSnapshotRestoresNoTokenWhoseRevocationHasExpired(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * time.Hour
	for name, pass := range map[string]func(*member){
		"a year passes": func(m *member) { m.pass(year) },
		"the clock jumps and returns": func(m *member) {
			m.changeAccess(access.Create, &access.Token{AccessorID: "brief", SecretID: "3", Expires: m.time.Now().Add(time.Minute).UnixMilli()})
			m.time.mu.Lock()
			m.time.now = m.time.now.Add(2 * year)
			m.time.mu.Unlock()
			m.changeAccess(access.Create, &access.Policy{ID: "p", Name: "p"})
			m.pass(time.Minute - 2*year)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := start(t, nil)
			kept := &access.Token{AccessorID: "kept", SecretID: "1", Policies: []access.Link{{ID: access.ManagementPolicyID}}}
			deleted := &access.Token{AccessorID: "deleted", SecretID: "2"}
			m.changeAccess(access.Create, kept)
			m.changeAccess(access.Create, deleted)
			taken := m.time.Now()
			m.changeAccess(access.Delete, deleted)
			if v := m.accessView(); access.Get[*access.Revocation](v, "first-deletion").CreateIndex >= access.Get[*access.Revocation](v, "deleted").CreateIndex {
				t.Error("a caller that disconnects can delete a token without the record of the first deletion")
			}
			pass(m)
			testkit.Until(t, "the revocation has expired", func() bool { return access.Get[*access.Revocation](m.accessView(), "deleted") == nil })
			omitted, err := m.Copies.RestoreConsul(m.ctx, m.system, &state.ConsulRestore{ACLs: &access.Change{Ops: []access.Op{
				{Verb: access.Clear}, {Verb: access.Import, Object: kept}, {Verb: access.Import, Object: deleted},
			}}}, taken)
			must(t, err)
			if v := m.accessView(); omitted != (state.OmittedTokens{Forgotten: 1}) || v.TokenBySecret("1") == nil || v.TokenBySecret("2") != nil {
				t.Errorf("the restore has omitted %+v, and the store has %v", omitted, access.All[*access.Token](v))
			}
		})
	}
}

func TestLastUseOfAToken(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	who := m.tokenWith("t")
	use := func() int64 {
		t.Helper()
		_, err := m.Identify(m.ctx, who, true)
		must(t, err)
		m.pass(2 * time.Second)
		return access.Get[*access.Token](m.accessView(), "t").LastUsed
	}
	first := use()
	if second := use(); first != m.time.Now().Add(-2*time.Second).UnixMilli() || second != first {
		t.Errorf("uses were recorded at %d and %d", first, second)
	}
	if m.pass(usePrecision); use() != m.time.Now().UnixMilli() {
		t.Error("a later use was not recorded")
	}
}

func TestBlockingAccessRead(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	reader, other := m.tokenWith("reader", policy.Rule{Space: policy.ACL, Access: policy.AllowRead}), m.tokenWith("other")
	_, err := m.Access.Read(m.ctx, other, AccessRequest{})
	want(t, err, state.ErrPermissionDenied)
	self, err := m.Access.Read(m.ctx, other, AccessRequest{Self: true})
	must(t, err)
	var answer AccessAnswer
	wait := later(t, func() (err error) {
		answer, err = m.Access.Read(m.ctx, reader, AccessRequest{MinIndex: self.View.Revision(), Wait: time.Hour})
		return err
	})
	testkit.Until(t, "the read waits", func() bool { return m.Lookups.count.Load() == 1 })
	m.changeAccess(access.Create, &access.Token{AccessorID: "new", SecretID: "s"})
	if must(t, wait()); answer.View.TokenBySecret("s") == nil || m.Lookups.count.Load() != 0 {
		t.Error("the read did not return the change")
	}
}

func TestAuditOfTokens(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	who := m.tokenWith("t")
	for _, caller := range []policy.Principal{who, m.presenting("s3cr3t-unknown")} {
		if _, err := m.Discover(m.ctx, caller, []catalog.Op{kvSet("k", "")}); err == nil {
			t.Fatal("the write succeeded")
		}
	}
	m.audit.mu.Lock()
	defer m.audit.mu.Unlock()
	events := fmt.Sprintf("%+v", m.audit.events)
	for _, part := range []string{"create token t", "Token:t ", "'key:write'", "ACL not found"} {
		if !strings.Contains(events, part) || strings.Contains(events, "s3cr3t") {
			t.Errorf("the audit log must contain %q and no secret: %s", part, events)
		}
	}
}

// TestACLsBeforeTheUpgrade checks that no principal with a token reaches a member that cannot
// decode it.
func TestACLsBeforeTheUpgrade(t *testing.T) {
	t.Parallel()
	u := startUpgrading(t)
	must(t, u.Publish(u.ctx, "a", nil))
	u.other(state.HistoryLevel)
	_, err := u.Discover(u.ctx, u.anon.WithSecret("", policy.ACLAllow), []catalog.Op{kvSet("k", "")})
	want(t, err, ErrAccessNeedsUpgrade)
	management := &access.Token{AccessorID: "m", SecretID: "root", Policies: []access.Link{{ID: access.ManagementPolicyID}}}
	want(t, u.Access.EnableACLs(u.ctx, u.system, "dc1", management), ErrAccessNeedsUpgrade)

	u.other(state.MaxLevel)
	want(t, u.Access.EnableACLs(u.ctx, u.anon, "dc1", management), state.ErrPermissionDenied)
	must(t, u.Access.EnableACLs(u.ctx, u.system, "dc1", management))
	revision := u.accessView().Revision()
	must(t, u.Access.EnableACLs(u.ctx, u.system, "dc1", management))
	_, err = u.Discover(u.ctx, u.presenting("root"), []catalog.Op{kvSet("k", "")})
	if must(t, err); u.accessView().Revision() != revision || u.accessView().BootstrapIndex() == 0 {
		t.Error("the management token must be created once, and end the bootstrap")
	}
}

func TestUpgradeAssumesEarlierDeletions(t *testing.T) {
	t.Parallel()
	u := startUpgrading(t)
	must(t, u.Publish(u.ctx, "a", nil))
	u.other(state.AccessLevel)
	must(t, u.Access.EnableACLs(u.ctx, u.system, "dc1", &access.Token{AccessorID: "m", SecretID: "root"}))
	u.pass(time.Second)
	testkit.Until(t, "the leader has dated the first deletion", func() bool { return u.accessView().AssumeEarlierDeletions(true) == nil })
	omitted, err := u.Copies.RestoreConsul(u.ctx, u.system, &state.ConsulRestore{ACLs: &access.Change{Ops: []access.Op{
		{Verb: access.Import, Object: &access.Token{AccessorID: "deleted", SecretID: "2"}},
	}}}, u.time.Now().AddDate(-1, 0, 0))
	if must(t, err); omitted.Forgotten != 1 {
		t.Errorf("the restore has omitted %+v", omitted)
	}
}

func TestCallersWithoutATokenCannotFillTheLog(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.discover(kvSet("a", "1"), nodeSet("n", "1"), serviceSet("n", "web", 1))
	remove := func(id string) catalog.Op {
		return catalog.Op{Verb: catalog.ServiceDelete, Service: &catalog.Service{Node: "n", ID: id}}
	}
	tree, batches := catalog.Op{Verb: catalog.KVGetTree, Pair: &catalog.Pair{}}, m.loop.batches
	out, err := m.Discover(m.ctx, m.presenting(""), []catalog.Op{tree, remove("missing"), {Verb: catalog.SessionDestroy, Session: &catalog.Session{ID: "s"}}})
	if err != nil || len(out.Results) != 3 || out.Results[0].Pairs != nil || m.loop.batches != batches {
		t.Errorf("%+v, %v, %d new entries", out, err, m.loop.batches-batches)
	}
	_, err = m.Discover(m.ctx, m.presenting(""), []catalog.Op{remove("web")})
	want(t, err, state.ErrPermissionDenied)
	m.changeAccess(access.Update, &access.Token{AccessorID: access.AnonymousID, Policies: []access.Link{{ID: access.ReadOnlyPolicyID}}})
	if out, err = m.Discover(m.ctx, m.presenting(""), []catalog.Op{tree}); err != nil || len(out.Results[0].Pairs) != 1 {
		t.Errorf("with a permission: %+v, %v", out, err)
	}
}
