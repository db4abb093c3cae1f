package restore

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/state"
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
	put, err := RecordAncestor(f.m, f.m.ClusterID())
	check(f.t, err)
	check(f.t, state.NewCluster(next.m.Engine(), id, state.Member{ID: 1, PeerURLs: []string{"https://next"}}, nil))
	if next.m = openMachine(f.t, next.m.Engine()); recordAncestor {
		next.do(put)
	}
	return next
}

func (f *former) position() state.Position {
	head, err := f.m.Head()
	check(f.t, err)
	return head.Position
}

// restoreBefore restores the marked state of f, which was at start. It reads the log of f, and then
// only one full backup of each later history.
func (f *former) restoreBefore(start state.Position, later ...*former) outcome {
	return f.restore(func(f *former, l *Carryover) {
		readLog(f, l)
		l.start, l.end = start, f.position()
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
	hasRow := func(key string) func(outcome) bool {
		return func(o outcome) bool {
			c, err := readControl(o.m)
			check(o.f.t, err)
			return c.row(key) != nil
		}
	}
	const account = "acme/account/web/a"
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
		"acme-account web/a": {func(f *former) { f.put(account, "{}") }, func(f *former) { f.put(account, "-") }, hasRow(account)},
		"swarm-move web/s":   {func(f *former) { f.put("swarm/web/s", "{}") }, func(f *former) { f.put("swarm/web/s", "-") }, hasRow("swarm/web/s")},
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
		"manual backup":               {(*former).copied, true},
		"successor":                   {func(f *former) *former { return f.converted(2, true) }, true},
		"successor of a successor":    {func(f *former) *former { return f.converted(2, true).converted(3, true) }, true},
		"earlier release in between":  {func(f *former) *former { return f.converted(2, true).converted(3, false) }, true},
		"successor without a record":  {func(f *former) *former { return f.converted(2, false) }, false},
		"backups end before the fork": {func(f *former) *former { g := f.copied(); g.do(addUser("unread")); return g.converted(2, true) }, true},
		"predecessor has continued":   {func(f *former) *former { defer f.do(addUser("later")); return f.converted(2, true) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, all := newFormer(t), removals()
			for _, r := range all {
				r.give(f)
			}
			f.mark()
			start, next := f.position(), c.continued(f)
			if got := f.restoreBefore(start, next); len(got.Kept)+len(got.Uncertain) > 0 {
				t.Errorf("without a removal, the report has %v and %v", got.Kept, got.Uncertain)
			}
			for _, r := range all {
				r.take(next)
			}
			got, want := f.restoreBefore(start, next), slices.Sorted(maps.Keys(all))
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
	busy := func(f *former) *former { // so that its revisions overtake those of the restored state
		for i := range 10 {
			f.do(addUser(fmt.Sprint("other", i)))
			f.access(access.Create, aclToken(fmt.Sprint("other", i)))
			f.put(fmt.Sprint("swarm/other/", i), "{}")
		}
		return f
	}
	for name, diverge := range map[string]func(copied *former) []*former{
		"restore of an earlier time": func(f *former) []*former { return []*former{busy(f.converted(2, true))} },
		"rollback":                   func(f *former) []*former { return []*former{busy(f)} },
		"successor of a rollback":    func(f *former) []*former { return []*former{busy(f), f.converted(2, true)} },
	} {
		for entry, r := range removals() {
			if entry == "password ann" || entry == "acl-policy-changed p" {
				continue // these are changes, not deletions
			}
			t.Run(name+"/"+entry, func(t *testing.T) {
				t.Parallel()
				f := newFormer(t)
				earlier := f.copied()
				r.give(f)
				f.mark()
				if got := f.restoreBefore(f.position(), diverge(earlier)...); !r.works(got) || len(got.Uncertain) == 0 {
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
	start := f.position()
	f.do(setPassword("ann", "second"))
	next := f.converted(2, true)
	next.do(setPassword("ann", "successor's"))
	if got := f.restoreBefore(start, next); got.password("ann") != "successor's" || len(got.Uncertain) > 0 {
		t.Errorf("got the password %q and the uncertain changes %q, want the successor's password", got.password("ann"), got.uncertain())
	}
	next = f.converted(2, true)
	f.do(setPassword("ann", "third"))
	if got := f.restoreBefore(start, next); got.password("ann") != "third" {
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
	if got := f.restoreBefore(f.position(), test); got.password("eve") == "" || !slices.Equal(got.uncertain(), []string{"user eve"}) {
		t.Errorf("got the users %q and the uncertain changes %q, want eve in both", got.m.Auth().Users(), got.uncertain())
	}
}

// TestRolledBackClusterIsNoAncestor restores a history that began after its successor was created.
func TestRolledBackClusterIsNoAncestor(t *testing.T) {
	t.Parallel()
	lost := newFormer(t)
	f := lost.copied()
	lost.do(addUser("a"), addUser("b"))
	next := lost.converted(2, true)
	f.do(addUser("own"))
	f.mark()
	next.put("used/x", "")
	if got := f.restoreBefore(f.position(), next); got.password("own") == "" {
		t.Errorf("got the users %q, want the user that the successor has never had", got.m.Auth().Users())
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
	if err != nil || len(got) != maxAncestors || got[0].Cluster != 2 {
		t.Errorf("got %v, %v; want the last %d ancestors", got, err, maxAncestors)
	}
}
