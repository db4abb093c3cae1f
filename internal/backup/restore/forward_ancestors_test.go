package restore

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// copied returns the same cluster, started from a copy of its data. Its leader has a new term.
func (f *former) copied() *former {
	e := memoryEngine(f.t)
	_, err := state.ReadSnapshot(bytes.NewReader(f.fullBackup()), e)
	check(f.t, err)
	next := *f
	next.m, next.log, next.term = openMachine(f.t, e), nil, f.term+1
	return &next
}

// converted returns a new cluster with the state of f. Earlier releases recorded no ancestor.
func (f *former) converted(id uint64, recordAncestor bool) *former {
	next := f.copied()
	descent, err := DescentFrom(f.m, nil)
	check(f.t, err)
	put, err := descent.Record(f.m)
	check(f.t, err)
	check(f.t, state.NewCluster(next.m.Engine(), id, state.Member{ID: 1, PeerURLs: []string{"https://next"}}, nil))
	if next.m = openMachine(f.t, next.m.Engine()); recordAncestor {
		next.do(put)
	}
	return next
}

// restoredAs returns a new cluster with the marked state of f, and its later changes carried over.
func (f *former) restoredAs(id uint64) *former {
	var descent *Descent
	next := *f
	next.m = f.restore(func(f *former, l *Carryover) {
		readLog(f, l)
		check(f.t, l.finish())
		var err error
		descent, err = DescentFrom(openMachine(f.t, l.restored), l)
		check(f.t, err)
	}, false).m
	converted := next.converted(id, false)
	put, err := descent.Record(converted.m)
	check(f.t, err)
	converted.do(put)
	return converted
}

// busy changes every part of the control state, but removes no access.
func busy(f *former) *former {
	name := fmt.Sprint("other", *f.clock)
	f.do(addUser(name))
	f.access(access.Create, aclToken(name))
	f.put("swarm/other/"+name, "{}")
	return f
}

func (f *former) position() state.Position {
	head, err := f.m.Head()
	check(f.t, err)
	return head.Position
}

// restoreBefore restores the marked state of f. It reads the log of f, and then only one
// full backup of each later history.
func (f *former) restoreBefore(later ...*former) outcome {
	return f.restore(func(f *former, l *Carryover) {
		readLog(f, l)
		l.end = f.position()
		for _, next := range later {
			l.nextHistory()
			readFullBackup(next, l)
			l.end = next.position()
		}
	}, false)
}

func addUser(name string) *state.AuthChange {
	return &state.AuthChange{Op: state.UserAdd, User: name, Hash: []byte("first")}
}

func setPassword(name, hash string) *state.AuthChange {
	return &state.AuthChange{Op: state.UserChangePassword, User: name, Hash: []byte(hash)}
}

func (o outcome) password(name string) string {
	u, _ := o.m.Auth().User(name)
	return string(u.PasswordHash())
}

func (o outcome) uncertain() (list []string) {
	for _, t := range o.Uncertain {
		list = append(list, fmt.Sprint(t.Kind, " ", strings.Join(t.Names, " ")))
	}
	return list
}

// removal is one way to lose access.
type removal struct {
	give, take func(*former)
	works      func(outcome) bool
}

// removals returns the removals by their entry in the report.
func removals() map[string]removal {
	do := func(requests ...state.Request) func(*former) { return func(f *former) { f.do(requests...) } }
	row := func(key, before, after string) removal {
		return removal{func(f *former) { f.put(key, before) }, func(f *former) { f.put(key, after) }, func(o outcome) bool {
			c, err := readControl(o.m)
			check(o.f.t, err)
			return cmp.Or(string(c.row(key)), "-") == before
		}}
	}
	return map[string]removal{
		"user eve": {
			do(addUser("eve")), do(&state.AuthChange{Op: state.UserDelete, User: "eve"}),
			func(o outcome) bool { return o.password("eve") != "" },
		},
		"password ann": {
			do(addUser("ann")), do(setPassword("ann", "second")),
			func(o outcome) bool { return o.password("ann") != "second" },
		},
		"user-role bob": {
			do(addUser("bob"), &state.AuthChange{Op: state.RoleAdd, Role: "ops"}, &state.AuthChange{Op: state.UserGrantRole, User: "bob", Role: "ops"}),
			do(&state.AuthChange{Op: state.UserRevokeRole, User: "bob", Role: "ops"}),
			func(o outcome) bool { return o.m.Auth().HasRole("bob", "ops") },
		},
		"subject shop": {
			func(f *former) { f.access(access.Create, &access.Subject{Name: "shop"}) },
			func(f *former) { f.access(access.Delete, &access.Subject{Name: "shop"}) },
			func(o outcome) bool { return access.Get[*access.Subject](o.m.Access(), "shop") != nil },
		},
		"acl-policy-changed p": {
			func(f *former) {
				f.access(access.Create, aclPolicy("p", keyRule("", policy.AllowWrite)), aclToken("t", "p"))
			},
			func(f *former) { f.access(access.Update, aclPolicy("p", keyRule("", policy.AllowRead))) },
			func(o outcome) bool { return mayWrite(o.m.Access(), "t", "x") },
		},
		"acme-account web/a":     row("acme/account/web/a", "{}", "-"),
		"acme-account-key web/b": row("acme/account/web/b", `{"key":1}`, `{"key":2}`),
		"swarm-move web/s":       row("swarm/web/s", "{}", "-"),
		"removed-member b":       row("kept-out/b", "-", "{}"),
		"gossip-key gossip":      row("gossip-keyring", "first", "second"),
		"ended-ca web":           row("authority/web", `{"policy":{"profiles":["server"]}}`, `{"ended":{"profiles":["server"]},"policy":{"profiles":[]}}`),
	}
}

// TestRemovalBeforeFirstBackupOfAnotherHistory: access that a later history has removed stays
// removed if that history descends from the restored state, and is named otherwise.
func TestRemovalBeforeFirstBackupOfAnotherHistory(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		continued func(*former) *former
		certain   bool
	}{
		"manual backup":                 {(*former).copied, true},
		"successor":                     {func(f *former) *former { return f.converted(2, true) }, true},
		"successor of a successor":      {func(f *former) *former { return f.converted(2, true).converted(3, true) }, true},
		"earlier release in between":    {func(f *former) *former { return f.converted(2, true).converted(3, false) }, true},
		"successor without a record":    {func(f *former) *former { return f.converted(2, false) }, false},
		"backups end before the fork":   {func(f *former) *former { return busy(f.copied()).converted(2, true) }, false},
		"predecessor has continued":     {func(f *former) *former { defer busy(f); return f.converted(2, true) }, false},
		"fork after the restored state": {func(f *former) *former { return busy(f).converted(2, true) }, true},
		"restore of the same state":     {func(f *former) *former { return busy(f).restoredAs(2) }, true},
		"standby has reported since":    {func(f *former) *former { defer f.put("standby/s", "{}"); return f.converted(2, true) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, all := newFormer(t), removals()
			for _, r := range all {
				r.give(f)
			}
			f.mark()
			next := c.continued(f)
			if got := f.restoreBefore(next); len(got.Kept)+len(got.Uncertain) > 0 {
				t.Errorf("without a removal, the report has %v and %v", got.Kept, got.Uncertain)
			}
			for _, r := range all {
				r.take(next)
			}
			got, want := f.restoreBefore(next), slices.Sorted(maps.Keys(all))
			for entry, r := range all {
				if r.works(got) == c.certain {
					t.Errorf("%s: the access works: %t, want %t", entry, c.certain, !c.certain)
				}
			}
			if c.certain {
				want = nil
			}
			if got := slices.Sorted(slices.Values(got.uncertain())); !slices.Equal(got, want) {
				t.Errorf("the uncertain changes are %q, want %q", got, want)
			}
		})
	}
}

// TestAccessAddedAfterForkIsKept: what another history has never had is named, but not deleted.
func TestAccessAddedAfterForkIsKept(t *testing.T) {
	t.Parallel()
	for name, diverge := range map[string]func(copied *former) []*former{
		"restore of an earlier time": func(f *former) []*former { return []*former{busy(f.converted(2, true))} },
		"rollback":                   func(f *former) []*former { return []*former{busy(f)} },
		"successor of a rollback":    func(f *former) []*former { return []*former{busy(f), f.converted(2, true)} },
	} {
		for _, entry := range []string{"user eve", "user-role bob", "subject shop", "acme-account web/a", "swarm-move web/s"} {
			r := removals()[entry]
			t.Run(name+"/"+entry, func(t *testing.T) {
				t.Parallel()
				f := newFormer(t)
				earlier := f.copied()
				r.give(f)
				f.mark()
				if got := f.restoreBefore(diverge(earlier)...); !r.works(got) || len(got.Uncertain) == 0 {
					t.Errorf("the access works: %t, and the uncertain changes are %q; want it to work and to be named", r.works(got), got.uncertain())
				}
			})
		}
	}
}

func TestSuccessorDoesNotRestorePreviousPassword(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.do(addUser("ann"))
	f.mark()
	f.do(setPassword("ann", "second"))
	next := f.converted(2, true)
	next.do(setPassword("ann", "successor's"))
	if got := f.restoreBefore(next); got.password("ann") != "successor's" || len(got.Uncertain) > 0 {
		t.Errorf("got the password %q and the uncertain changes %q, want the successor's password", got.password("ann"), got.uncertain())
	}
	next = f.restoredAs(2)
	next.do(setPassword("ann", "successor's"))
	if got := f.restoreBefore(next); got.password("ann") != "successor's" {
		t.Errorf("got the password %q, want the password that replaced the one that was carried over", got.password("ann"))
	}
	next = f.restoredAs(2)
	f.do(setPassword("ann", "third"))
	if got := f.restoreBefore(next); got.password("ann") != "third" {
		t.Errorf("got the password %q, want the password that was set after the fork", got.password("ann"))
	}
}

func TestOutlivedSuccessorRemovesNothing(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.do(addUser("eve"))
	test := f.converted(2, true)
	test.do(&state.AuthChange{Op: state.UserDelete, User: "eve"})
	f.put("used/x", "")
	f.mark()
	if got := f.restoreBefore(test); got.password("eve") == "" || !slices.Equal(got.uncertain(), []string{"user eve"}) {
		t.Errorf("got the users %q and the uncertain changes %q, want eve in both", got.m.Auth().Users(), got.uncertain())
	}
}

// TestRolledBackClusterIsNoAncestor restores a history that began after its successor was created,
// and that has made as many changes.
func TestRolledBackClusterIsNoAncestor(t *testing.T) {
	t.Parallel()
	lost := newFormer(t)
	lost.put("gossip-keyring", "first")
	f := lost.copied()
	next := busy(lost).converted(2, true)
	f.do(addUser("own"))
	f.put("gossip-keyring", "second")
	f.mark()
	next.put("used/x", "")
	got := f.restoreBefore(next)
	if got.want("gossip-keyring", "second"); got.password("own") == "" {
		t.Errorf("got the users %q, want the user that the successor has never had", got.m.Auth().Users())
	}
}

func TestFirstFullBackupOverridesEarlierLog(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.do(addUser("ann"))
	f.mark()
	next := f.converted(2, true)
	next.do(setPassword("ann", "leaked"))
	next.do(setPassword("ann", "final"))
	got := f.restore(func(_ *former, l *Carryover) {
		l.nextHistory()
		check(t, l.addEntry(next.log[1]))
		readFullBackup(next, l)
	}, false)
	if got.password("ann") != "final" {
		t.Errorf("got the password %q, want the password in the full backup", got.password("ann"))
	}
}

// TestDigestsStay detects changes that would keep other releases from recognizing an ancestor.
func TestDigestsStay(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	for _, entry := range slices.Sorted(maps.Keys(removals())) {
		removals()[entry].give(f)
	}
	f.do(&state.AuthChange{Op: state.RoleGrant, Role: "ops", Permission: state.Permission{Span: storage.KeySpan([]byte("k")), Read: true}})
	f.put("root/client", "-")
	c, err := readControl(f.m)
	check(t, err)
	d := c.digests()
	if got, want := fmt.Sprintf("%.16s %.16s %.16s", d.Users, d.Access, d.Rows), "f3f5ead90c745ba8 bdc0caa61765c5af 0604b68737f45614"; got != want {
		t.Errorf("the digests begin with %s, want %s", got, want)
	}
}

func TestAncestorsAreLimited(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.put(ancestorsRow, "malformed")
	for id := range uint64(maxAncestors + 1) {
		f = f.converted(id+2, true)
	}
	got, err := readAncestors(f.m)
	if err != nil || len(got) != maxAncestors {
		t.Errorf("got %v, %v; want the last %d ancestors", got, err, maxAncestors)
	}
}

func TestSkippedRevocationsDoNotHideUncertainChanges(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.do(addUser("eve"))
	f.mark()
	next := f.converted(2, false)
	next.do(&state.AuthChange{Op: state.UserDelete, User: "eve"})
	got := f.restore(func(_ *former, l *Carryover) { l.nextHistory(); readFullBackup(next, l) }, true)
	if !slices.Equal(got.uncertain(), []string{"user eve"}) {
		t.Errorf("got the uncertain changes %q, want eve", got.uncertain())
	}
}
