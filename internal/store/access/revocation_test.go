package access

import (
	"fmt"
	"strconv"
	"testing"
)

// ledger applies changes as package core does, including the records that it adds to deletions.
type ledger struct {
	*View
	t     *testing.T
	now   int64
	added int // the number of changes that MissingRevocations has returned
}

func (l *ledger) apply(ops ...Op) *Result {
	l.t.Helper()
	ch := &Change{Ops: ops}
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
	ops := l.WithoutOverflowed(ch).Ops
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

	base := ledger{View: Empty(), t: t, now: 1000}
	base.apply(Op{Verb: Import, Object: method}, create(static), create(login), create(kept))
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
