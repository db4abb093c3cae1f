package access

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
)

// ledger applies changes as package core does, including the records that it adds to deletions.
type ledger struct {
	*View
	t     *testing.T
	now   int64
	taken int64 // the time of the snapshot that restores uses
	added int   // the number of changes that MissingRevocations has returned
}

func (l *ledger) apply(ops ...Op) *Result {
	l.t.Helper()
	ch := &Change{Ops: ops}
	if first := l.FirstDeletion(ch, l.now); first != nil {
		l.apply(first...)
	}
	r, f := l.Apply(ch, l.now)
	if f != nil {
		l.t.Fatalf("%v: %s", f, f.Hint)
	}
	l.View = r.View
	if record := l.MissingRevocations(ch, l.now); len(record.Ops) > 0 {
		if f := record.Validate(); f != nil {
			l.t.Fatalf("%v: %s", f, f.Hint)
		}
		l.added++
		l.apply(record.Ops...)
	}
	return r
}

// restores reports whether a snapshot that contains token would restore it.
func (l ledger) restores(token *Token) bool {
	ch := Change{Ops: []Op{{Verb: Clear}, {Verb: Import, Object: token}}}
	ops := l.WithoutOverflowed(*l.WithoutForgotten(ch, l.taken, l.now)).Ops
	skipped := len(ch.Ops) - len(ops) + l.apply(ops...).Revoked
	restored := l.TokenBySecret(token.SecretID) != nil
	if restored == (skipped == 1) {
		l.t.Errorf("%v: restored is %v, but %d tokens were reported as skipped", token, restored, skipped)
	}
	return restored
}

func TestDeletionsSurviveASnapshotAtEveryLimit(t *testing.T) {
	t.Parallel()
	method := &AuthMethod{Name: "jwt", Type: "jwt"}
	static := &Token{AccessorID: "static", SecretID: "static-secret"}
	login := &Token{AccessorID: "login", SecretID: "login-secret", AuthMethod: method.Name}
	absent := &Token{AccessorID: "absent", SecretID: "absent-secret"}
	kept := &Token{AccessorID: "kept", SecretID: "kept-secret"}
	foreign := &Token{AccessorID: "foreign", SecretID: "foreign-secret"}

	base := ledger{View: Empty(), t: t, now: 1000, taken: 1000}
	base.apply(Op{Verb: Import, Object: method}, create(static), create(login), create(kept), remove(KindToken, "first"))
	for _, records := range []int{0, loginRetention.limit - 1, loginRetention.limit, tokenRetention.limit - 1, tokenRetention.limit} {
		var fill []Op
		for i := base.Len(KindRevocation); i < records; i++ {
			fill = append(fill, Op{Verb: Import, Object: &Revocation{AccessorID: strconv.Itoa(i), Until: base.now + 1}})
		}
		base.apply(fill...)
		for name, c := range map[string]struct {
			op      Op
			deleted *Token
		}{
			"deletion":         {remove(KindToken, static.AccessorID), static},
			"absent token":     {remove(KindToken, absent.AccessorID), absent},
			"logout":           {Op{Verb: Logout, Object: Named(KindToken, login.AccessorID)}, login},
			"login's deletion": {remove(KindToken, login.AccessorID), login},
			"auth method":      {remove(KindAuthMethod, method.Name), login},
		} {
			t.Run(fmt.Sprintf("%s with %d records", name, records), func(t *testing.T) {
				l := base
				l.t = t
				l.apply(c.op)
				if l.restores(c.deleted) || !l.restores(kept) {
					t.Error("a snapshot restores the deleted token, or omits a current token")
				}
				if got, want := l.restores(foreign), l.Len(KindRevocation) <= tokenRetention.limit; got != want {
					t.Errorf("a token that the cluster never had is restored: %v, want %v", got, want)
				}
				l.now += day / 2
				l.added = 0
				if l.apply(c.op); l.added > 0 && records >= tokenRetention.limit {
					t.Error("the overflow record was rewritten within a day")
				}
			})
		}
	}
}

func TestOverflowRecordOutlastsTheLatestDeletion(t *testing.T) {
	t.Parallel()
	l := ledger{View: Empty(), t: t, now: 1000}
	fill := []Op{{Verb: Import, Object: &AuthMethod{Name: "jwt", Type: "jwt"}}}
	for i := range loginRetention.limit {
		fill = append(fill, Op{Verb: Import, Object: &Revocation{AccessorID: strconv.Itoa(i), Until: 100 * day}})
	}
	l.apply(fill...)
	token := &Token{AccessorID: "login", SecretID: "secret", AuthMethod: "jwt"}
	for range 2 {
		l.apply(create(token), Op{Verb: Logout, Object: token})
		l.now += loginRetention.period - 1
		if l.apply(Op{Verb: Expire}); l.restores(token) {
			t.Fatal("the token returned within its retention period")
		}
	}
	l.now += day + 1
	if l.apply(Op{Verb: Expire}); Get[*Revocation](l.View, loginRetention.overflow) != nil {
		t.Error("the overflow record has not expired")
	}
}

// expire does what the leader does on a tick.
func (l *ledger) expire() {
	for l.ExpiryDue(l.now) {
		l.apply(Op{Verb: Expire})
	}
}

// TestNoSnapshotUndoesADeletion generates histories of up to several years.
func TestNoSnapshotUndoesADeletion(t *testing.T) {
	t.Parallel()
	const start = 20_000 * day
	steps := []int64{1, expiryMargin, day, loginRetention.period - 1, loginRetention.period, 100 * day, tokenRetention.period}
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		l := ledger{View: Empty(), t: t, now: start}
		kept := &Token{AccessorID: "kept", SecretID: "kept"}
		l.apply(Op{Verb: Import, Object: &AuthMethod{Name: "jwt", Type: "jwt"}}, create(kept))
		deleted := map[*Token]int64{}
		for i := range 12 {
			token := &Token{AccessorID: strconv.Itoa(i), SecretID: strconv.Itoa(i), AuthMethod: []string{"", "jwt"}[random.IntN(2)]}
			l.apply(create(token), remove(KindToken, token.AccessorID))
			deleted[token] = l.now
			l.now += steps[random.IntN(len(steps))]
			if random.IntN(4) > 0 { // otherwise, the restore precedes the tick
				l.expire()
			}
			for token, at := range deleted {
				if l.taken = at; l.restores(token) || !l.restores(kept) {
					t.Fatalf("seed %d: a snapshot of %d ms ago restores the deleted token %s, or omits a current token", seed, l.now-at, token.AccessorID)
				}
			}
			l.taken = l.now - 6*day
			if !l.restores(&Token{AccessorID: "foreign", SecretID: "foreign", AuthMethod: token.AuthMethod}) {
				t.Fatalf("seed %d: a recent snapshot of another cluster loses a token", seed)
			}
		}
	}
}

func TestOldSnapshotIsCompleteUntilARecordCanExpire(t *testing.T) {
	t.Parallel()
	l := ledger{View: Empty(), t: t, now: 20_000 * day, taken: 10_000 * day}
	static, login := &Token{AccessorID: "static", SecretID: "1"}, &Token{AccessorID: "login", SecretID: "2", AuthMethod: "jwt"}
	want := func(when string, wantStatic, wantLogin bool) {
		t.Helper()
		if l.expire(); l.restores(static) != wantStatic || l.restores(login) != wantLogin {
			t.Errorf("%s: the static token must be restored: %v; the login token: %v", when, wantStatic, wantLogin)
		}
	}
	l.apply(create(&Token{AccessorID: "brief", SecretID: "3", Expires: l.now + 1}))
	l.now += 2 * tokenRetention.period
	want("without a deletion", true, true)
	l.apply(create(&Token{AccessorID: "deleted", SecretID: "4", Expires: l.now + 1}), remove(KindToken, "deleted"))
	l.now += loginRetention.period - day
	want("after a token's own expiry", true, true)
	l.now += day - 1 // a record can expire before the restore is applied
	want("after a week", true, false)
	l.now += tokenRetention.period - loginRetention.period
	want("after a year", false, false)
}

func TestDeletionsOfAnEarlierReleaseMayHaveAnyAge(t *testing.T) {
	t.Parallel()
	root, earlier := Op{Verb: Import, Object: &Token{AccessorID: "root", SecretID: "1"}}, Op{Verb: Import, Object: &Revocation{AccessorID: "a", Until: 20_001 * day}}
	for name, c := range map[string]struct {
		ops             []Op
		upgrading, want bool
	}{
		"upgrade without tokens":        {nil, true, true},
		"new cluster":                   {[]Op{root, remove(KindToken, "b")}, false, true},
		"upgrade":                       {[]Op{root}, true, false},
		"deletion during the upgrade":   {[]Op{root, remove(KindToken, "b")}, true, false},
		"finished upgrade":              {[]Op{root, earlier}, false, false},
		"deletion before the next tick": {[]Op{root, earlier, remove(KindToken, "b")}, false, false},
	} {
		l := ledger{View: Empty(), t: t, now: 20_000 * day, taken: 10_000 * day}
		for _, op := range c.ops {
			l.apply(op)
		}
		if l.apply(l.AssumeEarlierDeletions(c.upgrading)...); l.AssumeEarlierDeletions(c.upgrading) != nil {
			t.Errorf("%s: the record is written again", name)
		}
		if got := l.restores(&Token{AccessorID: "absent", SecretID: "2"}); got != c.want {
			t.Errorf("%s: an old snapshot restores an absent token: got %v, want %v", name, got, c.want)
		}
	}
}
