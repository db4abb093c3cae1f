package core

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/store/watch"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func auditShop(o *Options) { o.AuditPrefixes = [][]byte{[]byte("shop/")} }

// take removes the recorded events and returns them.
func (r *recorder) take() (events []audit.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	events, r.events = r.events, nil
	return events
}

// wantAudited checks the actions and subjects of the events since the previous check, and returns the events.
func (m *member) wantAudited(want ...string) []audit.Event {
	m.t.Helper()
	events := m.audit.take()
	var got []string
	for _, e := range events {
		got = append(got, e.Action+" "+e.Subject)
	}
	if !slices.Equal(got, want) {
		m.t.Fatalf("audit events:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	return events
}

func TestDenialsNameTheKeyOnlyInTheAuditLog(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.grant(7, 100)
	m.putLease("orders/1", 7)
	m.auth(map[string]storage.Span{"shop": span("shop/", "shop0")})
	shop := m.login("shop", "pw-shop")
	m.audit.take()
	denied := func(event string, err error) {
		t.Helper()
		want(t, err, state.ErrPermissionDenied)
		if text := fmt.Sprintf("%+v %s", err, fault.From(err).Hint); strings.Contains(text, "orders") {
			t.Errorf("the error is %q, want no key", text)
		}
		m.wantAudited(event)
	}
	put := func(key string, lease int64) *state.Put {
		return &state.Put{Space: mvcc.SpaceEtcd, Key: []byte(key), Lease: lease}
	}
	const write, read = ` lacks permission 'etcd:write' on `, ` lacks permission 'etcd:read' on `
	_, err := m.Put(m.ctx, shop, put("orders/\n", 0))
	denied("put"+write+`"orders/\n"`, err)
	_, err = m.Put(m.ctx, shop, put(strings.Repeat("k", 5000), 0))
	denied("put"+write+`"`+strings.Repeat("k", 128)+`"...`, err)
	_, err = m.Range(m.ctx, shop, query("orders/2"))
	denied("range"+read+`"orders/2"`, err)
	_, err = m.Delete(m.ctx, shop, &state.Delete{Space: mvcc.SpaceEtcd, Span: span("orders/", "orders0")})
	denied("delete"+write+`"orders/" to "orders0"`, err)
	_, err = m.Txn(m.ctx, shop, &state.Txn{Space: mvcc.SpaceEtcd, Success: []state.Op{{Put: put("shop/a", 0)}, {Put: put("orders/3", 0)}}}, false)
	denied("txn put"+write+`"orders/3"`, err)
	nested := &state.Txn{Space: mvcc.SpaceEtcd, Failure: []state.Op{{Delete: &state.Delete{Space: mvcc.SpaceEtcd, Span: span("orders/3", "")}}}}
	_, err = m.Txn(m.ctx, shop, &state.Txn{Space: mvcc.SpaceEtcd, Success: []state.Op{{Put: put("shop/a", 0)}, {Txn: nested}}}, false)
	denied("txn delete"+write+`"orders/3"`, err)
	stream := m.NewWatchStream(shop, mvcc.SpaceEtcd)
	defer stream.Close()
	_, err = stream.Watch(watch.Request{Span: span("orders/4", "")})
	denied("watch"+read+`"orders/4"`, err)
	_, err = m.Put(m.ctx, shop, put("shop/a", 7))
	denied("put"+write+`"orders/1"`, err)
	_, err = m.Leases.LeaseRevoke(m.ctx, shop, 7)
	denied("lease revoke"+write+`"orders/1"`, err)
	_, err = m.Leases.LeaseInfo(m.ctx, shop, 7, true)
	denied("lease info"+read+`"orders/1"`, err)

	// A leader's answer has no audit note.
	m.Leases.refusedByLeader(shop, "lease renew", state.ErrPermissionDenied, func(s *state.Machine) error { return s.AuthorizeLeaseRenewal(shop, 7) })
	m.wantAudited("lease renew" + write + `"orders/1"`)

	_, err = m.Put(m.ctx, shop, put(strings.Repeat("\xff", 5000), 0))
	want(t, err, state.ErrPermissionDenied)
	if subject := m.audit.take()[0].Subject; len(subject) > maxDenialBytes+20 {
		t.Errorf("the subject has %d bytes, want about %d", len(subject), maxDenialBytes)
	}
}

func TestConsulDenialsNameTheKey(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	who := m.tokenWith("t", prefixRule(policy.Key, "shop/", policy.AllowWrite))
	m.audit.take()
	_, err := m.Discover(m.ctx, who, []catalog.Op{kvSet("shop/a", ""), kvSet("orders/1", "")})
	want(t, err, state.ErrPermissionDenied)
	m.wantAudited(`consul kv put token with AccessorID 't' lacks permission 'key:write' on "orders/1"`)
	_, err = m.Discover(m.ctx, who, []catalog.Op{kvSet("shop/a", ""), kvDelete("orders/1")})
	want(t, err, state.ErrPermissionDenied)
	m.wantAudited(`consul kv delete token with AccessorID 't' lacks permission 'key:write' on "orders/1"`)

	m.changeAccess(access.Create, &access.Subject{Name: "web", Rules: []policy.Rule{prefixRule(policy.EtcdKey, "web/", policy.AllowWrite)}})
	m.audit.take()
	for _, name := range []string{"web", "unknown"} {
		who := certified(name, policy.RoleClient)
		_, err = m.Discover(m.ctx, who, []catalog.Op{kvSet("orders/1", "")})
		want(t, err, state.ErrPermissionDenied)
		_, err = m.Lookups.Lookup(m.ctx, who, LookupRequest{Query: pair1("orders/2")})
		want(t, err, state.ErrPermissionDenied)
		m.wantAudited(`consul kv put lacks permission 'key:write' on "orders/1"`, `lookup lacks permission 'key:read' on "orders/2"`)
	}
	_, err = m.Lookups.Lookup(m.ctx, certified("unknown", policy.RoleClient), LookupRequest{Query: catalog.Query{Kind: catalog.QueryKeys, Name: "orders/"}})
	want(t, err, state.ErrPermissionDenied)
	m.wantAudited(`lookup lacks permission 'key:read' on "orders/"`)
}

// randomTxn returns a transaction that is nested up to depth levels.
func randomTxn(r *rand.Rand, depth int) *state.Txn {
	key := func() string { return fmt.Sprint([]string{"a/", "shop/", "z/"}[r.IntN(3)], r.IntN(4)) }
	keys := func() storage.Span {
		if from, to := key(), key(); from < to {
			return span(from, to)
		}
		return span(key(), "")
	}
	t := &state.Txn{Space: mvcc.SpaceEtcd, Compare: []state.Compare{{Span: span(key(), ""), Target: state.CompareCreate}}}
	for _, ops := range []*[]state.Op{&t.Success, &t.Failure} {
		for range r.IntN(4) {
			switch n := r.IntN(7); {
			case n < 3:
				*ops = append(*ops, state.Op{Put: &state.Put{Space: mvcc.SpaceEtcd, Key: []byte(key())}})
			case n == 3:
				*ops = append(*ops, state.Op{Delete: &state.Delete{Space: mvcc.SpaceEtcd, Span: keys()}})
			case n == 4 || depth == 0:
				*ops = append(*ops, state.Op{Range: &mvcc.Query{Span: keys()}})
			default:
				*ops = append(*ops, state.Op{Txn: randomTxn(r, depth-1)})
			}
		}
	}
	return t
}

func TestAuditedWritesEqualTheChangedKeys(t *testing.T) {
	t.Parallel()
	m := start(t, auditShop)
	revisions := func() map[string]int64 {
		page, err := m.Range(m.ctx, m.anon, RangeRequest{Space: mvcc.SpaceEtcd, Query: mvcc.Query{Span: span("shop/", "shop0")}})
		must(t, err)
		found := map[string]int64{}
		for _, kv := range page.KVs {
			found[string(kv.Key)] = kv.ModRevision
		}
		return found
	}
	r, writes := rand.New(rand.NewPCG(1, 2)), 0
	for round := range 2000 {
		txn := randomTxn(r, 2)
		if state.Validate(txn) != nil { // a branch writes a key twice
			continue
		}
		replayed := revisions()
		m.audit.take()
		res, err := m.Txn(m.ctx, m.anon, txn, false)
		must(t, err)
		for _, e := range m.audit.take() {
			keys, ok := strings.CutSuffix(e.Subject, atRevision(res.Revision))
			if !ok {
				t.Fatalf("round %d: the subject is %s, want revision %d", round, e.Subject, res.Revision)
			}
			from, to, _ := strings.Cut(strings.ReplaceAll(keys, `"`, ""), " to ")
			switch before := len(replayed); e.Action {
			case "txn put":
				replayed[from] = res.Revision
				writes++
			case "txn delete":
				maps.DeleteFunc(replayed, func(key string, _ int64) bool { return span(from, to).Contains([]byte(key)) })
				if len(replayed) == before {
					t.Fatalf("round %d: the deletion of %s is recorded, want no event because it deleted no audited key", round, keys)
				}
			}
		}
		if stored := revisions(); !maps.Equal(replayed, stored) {
			t.Fatalf("round %d: the audit events lead to %v, want %v", round, replayed, stored)
		}
	}
	if writes < 100 {
		t.Errorf("the transactions wrote %d audited keys, want at least 100", writes)
	}
}

func TestAuditedReadsAndWatches(t *testing.T) {
	t.Parallel()
	m := start(t, auditShop)
	m.put("shop/a", "1")
	m.put("shop/a", "2")
	m.del("shop/b", "")
	m.wantAudited(`put "shop/a" at revision 2`, `put "shop/a" at revision 3`)
	m.txn(&state.Txn{
		Space: mvcc.SpaceEtcd, Compare: []state.Compare{{Span: span("shop/a", ""), Target: state.CompareCreate}},
		Success: []state.Op{{Range: &mvcc.Query{Span: span("shop/b", "")}}},
		Failure: []state.Op{{Range: &mvcc.Query{Span: span("shop/c", ""), Revision: 2}}},
	})
	m.wantAudited(`range "shop/a" at revision 3`, `txn range "shop/c" at revision 2`)
	stream := m.NewWatchStream(m.anon, mvcc.SpaceEtcd)
	defer stream.Close()
	for _, r := range []watch.Request{{Span: span("a", "z")}, {Span: span("other", "")}, {Span: span("shop/a", ""), StartRevision: 2}} {
		_, err := stream.Watch(r)
		must(t, err)
	}
	m.wantAudited(`watch "a" to "z" at revision 4`, `watch "shop/a" at revision 2`)
}

func TestEncryptedWritesAreAudited(t *testing.T) {
	t.Parallel()
	m := startEncrypting(t, func(o *Options) { o.AuditPrefixes = [][]byte{[]byte("/registry/")} })
	m.declare("gcm:key1")
	m.audit.take()
	revision := m.put("/registry/secrets/a", "1")
	m.wantAudited(`put "/registry/secrets/a"` + atRevision(revision))
}

func TestAbandonedWriteIsAuditedWithItsCaller(t *testing.T) {
	t.Parallel()
	m := start(t, auditShop)
	m.auth(map[string]storage.Span{"shop": span("shop/", "shop0")})
	shop := m.login("shop", "pw-shop")
	m.audit.take()
	m.loop.set(func() { m.loop.hold = true })
	ctx, cancel := context.WithCancel(m.ctx)
	defer cancel()
	wait := later(t, func() error {
		_, err := m.Put(ctx, shop, &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("shop/a")})
		return err
	})
	var batch []byte
	testkit.Until(t, "the put is queued", func() (ok bool) { batch, ok = m.Next(1 << 20); return ok })
	cancel()
	want(t, wait(), context.Canceled)
	m.wantAudited()
	m.loop.apply(batch)
	if e := m.wantAudited(`put "shop/a" at revision 2`)[0]; e.User != "shop" {
		t.Errorf("the user is %q, want shop", e.User)
	}
}

func TestKeysOfLeasesAreAudited(t *testing.T) {
	t.Parallel()
	m := start(t, auditShop)
	m.grant(1, 100)
	m.putLease("other", 1)
	var revision int64 = 2
	var events []string
	for i := range maxImpliedKeys + 3 {
		m.putLease(fmt.Sprintf("shop/%03d", i), 1)
		revision++
	}
	for i := range maxImpliedKeys {
		events = append(events, fmt.Sprintf(`lease revoke delete "shop/%03d" at revision %d`, i, revision+1))
	}
	m.audit.take()
	must(t, m.revoke(m.anon, 1))
	m.wantAudited(append(events, `lease revoke delete 3 more keys from "shop/100" through "shop/102"`+atRevision(revision+1))...)

	m.grant(2, 10)
	m.grant(3, 11)
	m.putLease("shop/a", 2)
	m.putLease("shop/b", 3)
	m.audit.take()
	for range 20 {
		m.pass(time.Second)
	}
	m.wantAudited(`lease expiry delete "shop/a"`+atRevision(revision+4), `lease expiry delete "shop/b"`+atRevision(revision+5))
}

func TestConsulKVIsAudited(t *testing.T) {
	t.Parallel()
	m := start(t, auditShop)
	who := m.tokenWith("t", prefixRule(policy.Key, "", policy.AllowWrite))
	m.audit.take()
	op := func(verb catalog.Verb, key, session string) catalog.Op {
		return catalog.Op{Verb: verb, Pair: &catalog.Pair{Key: key, Session: session}}
	}
	at := atRevision(int64(m.discoverAs(who, kvSet("shop/a", "1"), kvSet("other", "1"), op(catalog.KVGetTree, "sh", ""))))
	if e := m.wantAudited(`consul kv put "shop/a"`+at, `consul kv read "sh" to "si"`+at)[1]; e.Token != "t" {
		t.Errorf("the token is %q, want t", e.Token)
	}
	for _, failing := range []catalog.Op{op(catalog.KVCAS, "shop/a", ""), op(catalog.KVLock, "shop/a", "unknown")} {
		_, err := m.Discover(m.ctx, who, []catalog.Op{kvSet("shop/b", ""), failing})
		must(t, err)
	}
	m.discover(kvDelete("shop/missing"))
	m.mustLook(pair1("other"))
	m.wantAudited()

	m.mustLook(pair1("shop/a"))
	listed := m.mustLook(catalog.Query{Kind: catalog.QueryKeys, Name: "shop/"})
	m.wantAudited(`consul kv read "shop/a"`+at, `consul kv read "shop/" to "shop0"`+at)
	wait := m.waitFor(catalog.Query{Kind: catalog.QueryPairs, Name: "shop/"}, listed.Index)
	at = atRevision(int64(m.discover(op(catalog.KVDeleteTree, "", ""))))
	_, err := wait()
	must(t, err)
	events := m.audit.take()
	for _, subject := range []string{`"shop/a"` + at, `"shop/" to "shop0"` + at} {
		if !slices.ContainsFunc(events, func(e audit.Event) bool { return e.Subject == subject }) {
			t.Errorf("the events are %v, want the subject %s", events, subject)
		}
	}

	session := &catalog.Session{ID: "s", Node: "n", Behavior: "delete"}
	m.discover(nodeSet("n", "1"), catalog.Op{Verb: catalog.SessionCreate, Session: session})
	locked := int64(m.discover(op(catalog.KVLock, "shop/lock", "s")))
	m.discover(catalog.Op{Verb: catalog.SessionDestroy, Session: &catalog.Session{ID: "s"}})
	m.wantAudited(`consul kv put "shop/lock"`+atRevision(locked), `session end delete "shop/lock"`+atRevision(locked+1))
}
