package restore

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
)

// conflicts reports whether the report warns of a conflict over the ACL object with the given key.
func (o outcome) conflicts(key string) bool {
	return slices.ContainsFunc(o.Undone, func(u carryover.Undone) bool { return u.Kind == "acl-conflict" && u.Name == key })
}

// Without a link, nothing shows that the restored cluster ever had the object, which may deny access.
func TestObjectThatMayHaveBeenDeletedIsAddedAndNamed(t *testing.T) {
	t.Parallel()
	role := &access.Role{ID: "role", Name: "role"}
	rule := &access.BindingRule{ID: "rule", AuthMethod: "jwt", BindType: "role", BindName: "role"}
	for name, c := range map[string]struct{ deleted, changed access.Object }{
		"linked policy": {aclPolicy("p"), aclToken("t", "p")},
		"linked role":   {role, &access.Token{AccessorID: "t", SecretID: "secret-t", Roles: links("role")}},
		"bound role":    {role, &access.Role{ID: "role", Name: "role", Policies: links("p")}},
		"binding rule":  {rule, &access.BindingRule{ID: "rule", AuthMethod: "jwt", BindType: "role", BindName: "other"}},
	} {
		for how, read := range readers() {
			t.Run(name+"/"+how, func(t *testing.T) {
				t.Parallel()
				for _, afterRestorePoint := range []bool{false, true} {
					f := newFormer(t)
					f.access(access.Create, aclPolicy("p"), role, aclToken("t"), &access.AuthMethod{Name: "jwt"}, rule)
					other := f.converted(2, true)
					other.mark()
					f.mark()
					if f.access(access.Delete, c.deleted); !afterRestorePoint {
						f.mark()
					}
					other.access(access.Update, c.changed)
					got := f.restoreThenRead(other, read)
					exists := lookUp(got.m.Access(), idOf(c.deleted)) != nil
					if exists != got.conflicts(c.deleted.Key()) || how == "log" && !exists {
						t.Errorf("after the restore point: %t: the object exists: %t, and the warnings are %v", afterRestorePoint, exists, got.Undone)
					}
				}
			})
		}
	}
}

func TestPolicyFromHistoryWithoutFullBackupIsNamed(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.access(access.Create, aclPolicy("p"), aclToken("t"))
	other := f.converted(2, true)
	other.mark()
	f.access(access.Delete, aclPolicy("p"))
	f.mark()
	other.access(access.Update, aclPolicy("p", keyRule("k", policy.AllowWrite)), aclToken("t", "p"))
	got := f.restore(func(_ *former, l *Carryover) { l.nextHistory(); readLog(other, l) }, false)
	if !mayWrite(got.m.Access(), "t", "k") || !got.conflicts("p") {
		t.Errorf("the token has the policy: %t, and the warnings are %v", mayWrite(got.m.Access(), "t", "k"), got.Undone)
	}
}

func TestPolicyThatSuccessorOrItsCopyDeletedIsNamed(t *testing.T) {
	t.Parallel()
	for variant := range 4 {
		copyFirst, copyDeletes := variant&1 != 0, variant&2 != 0
		f := newFormer(t)
		f.access(access.Create, aclToken("t"))
		f.mark()
		successor := f.converted(2, true)
		successor.access(access.Create, aclPolicy("p", keyRule("k", policy.AllowWrite)))
		successor.access(access.Update, aclToken("t", "p"))
		test := successor.converted(3, true)
		if copyDeletes {
			test.access(access.Delete, aclPolicy("p"))
		} else {
			successor.access(access.Delete, aclPolicy("p"))
		}
		test.mark()
		successor.mark()
		others := []*former{successor, test}
		if copyFirst {
			slices.Reverse(others)
		}
		got := f.restore(func(_ *former, l *Carryover) {
			for _, other := range others {
				other.readAsOtherHistory(l, readLog)
			}
		}, false)
		if mayWrite(got.m.Access(), "t", "k") && !got.conflicts("p") {
			t.Errorf("the copy was read first: %t, and deleted the policy: %t: the policy applies without a warning", copyFirst, copyDeletes)
		}
	}
}

func TestDeletionThatNoLogShowsIsNamed(t *testing.T) {
	t.Parallel()
	p := aclPolicy("p", keyRule("k", policy.AllowWrite))
	for name, history := range map[string]func(f *former) (restored, other *former){
		"the deletion leads back to the state of an older ancestor": func(first *former) (f, other *former) {
			f = first.converted(2, true)
			f.access(access.Create, p)
			other = f.converted(3, true)
			f.access(access.Delete, p)
			f.mark()
			other.do(addUser("later"))
			other.mark()
			other.access(access.Update, aclToken("t", "p"))
			return f, other
		},
		"the successor was a lagging standby": func(f *former) (_, other *former) {
			f.access(access.Create, p)
			f.access(access.Update, aclToken("t", "p"))
			other = f.converted(2, true)
			f.access(access.Create, aclToken("lost"))
			other.access(access.Delete, p)
			other.mark()
			return f, other
		},
		"the successor was restored from the same state": func(f *former) (_, other *former) {
			f.access(access.Create, p)
			f.access(access.Update, aclToken("t", "p"))
			other = f.restoredAs(2)
			other.access(access.Delete, p)
			other.mark()
			return f, other
		},
	} {
		f := newFormer(t)
		f.access(access.Create, aclToken("t"))
		f.mark()
		f, other := history(f)
		if got := f.restoreThenRead(other, readLog); !mayWrite(got.m.Access(), "t", "k") || !got.conflicts("p") {
			t.Errorf("%s: the token has the policy: %t, and the warnings are %v", name, mayWrite(got.m.Access(), "t", "k"), got.Undone)
		}
	}
}

func TestDeletionInHistoryWithoutFullBackupIsNamed(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.access(access.Create, aclToken("t"))
	f.mark()
	f.access(access.Create, aclPolicy("p"))
	f.access(access.Update, aclToken("t", "p"))
	successor := f.converted(2, true)
	successor.mark()
	successor.access(access.Delete, aclPolicy("p"))
	got := f.restore(func(_ *former, l *Carryover) { readLog(f, l); l.nextHistory(); readLog(successor, l) }, false)
	if !got.conflicts("p") {
		t.Errorf("got the warnings %v, want a warning about the policy", got.Undone)
	}
}

// A restore reads a cluster that has only manual backups after that cluster's successor.
func TestBindingRuleFromManualBackupIsNamed(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.access(access.Create, &access.AuthMethod{Name: "jwt"})
	f.mark()
	rule := &access.BindingRule{ID: "rule", AuthMethod: "jwt", BindType: "role", BindName: "admin"}
	middle := f.restoredAs(2)
	middle.access(access.Create, rule)
	middle.mark()
	last := middle.restoredAs(3)
	last.access(access.Delete, rule)
	last.mark()
	got := f.restore(func(_ *former, l *Carryover) {
		last.readAsOtherHistory(l, readLog)
		middle.readAsOtherHistory(l, readLog)
	}, false)
	if lookUp(got.m.Access(), idOf(rule)) != nil && !got.conflicts("rule") {
		t.Error("the deleted binding rule exists again without a warning")
	}
}

func TestConflictIdentifiesPolicyWhoseNameWasReused(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.access(access.Create, &access.Policy{ID: "old", Name: "same"}, aclToken("t"))
	other := f.converted(2, true)
	other.mark()
	f.access(access.Delete, aclPolicy("old"))
	f.access(access.Create, &access.Policy{ID: "new", Name: "same"})
	other.access(access.Update, aclToken("t", "old"))
	got := f.restoreBeside(other, readLog)
	want := fmt.Sprintf(`policy %q (ID "old")`, access.Get[*access.Policy](got.m.Access(), "old").Name)
	if len(got.Undone) == 0 || !strings.Contains(got.Undone[0].Text, want) || got.m.Access().PolicyByName("same").ID != "new" {
		t.Errorf("got the warnings %v, want a warning about the %s", got.Undone, want)
	}
}

func TestPolicyThatBothClustersDeletedIsNoConflict(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.access(access.Create, aclPolicy("p"), aclToken("t"))
	other := f.converted(2, true)
	other.mark()
	f.access(access.Delete, aclPolicy("p"))
	other.access(access.Update, aclToken("t", "p"))
	busy(f)
	other.access(access.Delete, aclPolicy("p"))
	if got := f.restoreBeside(other, readLog); got.m.Access().PolicyByName("p") != nil || got.conflicts("p") {
		t.Errorf("the policy is %v, and the warnings are %v", got.m.Access().PolicyByName("p"), got.Undone)
	}
}

func TestLinkToPolicyThatStaysDeletedIsNamed(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.access(access.Create, aclPolicy("all", keyRule("", policy.AllowWrite)), aclPolicy("deny", keyRule("k", policy.Deny)),
		aclToken("t"), aclToken("u", "deny"))
	other := f.converted(2, true)
	other.mark()
	f.access(access.Delete, aclPolicy("deny"))
	other.access(access.Update, aclToken("t", "all", "deny"))
	if got := f.restoreBeside(other, readLog); got.m.Access().PolicyByName("deny") != nil || !got.conflicts("deny") {
		t.Errorf("the policy is %v, and the warnings are %v", got.m.Access().PolicyByName("deny"), got.Undone)
	}
}

func TestPolicyThatWasCreatedLaterIsNoConflict(t *testing.T) {
	t.Parallel()
	for _, creator := range []string{"restored cluster", "successor before its first backup", "successor"} {
		f := newFormer(t)
		create := func(c *former, name string) {
			if name == creator {
				c.access(access.Create, aclPolicy("p", keyRule("k", policy.AllowWrite)))
			}
		}
		f.access(access.Bootstrap, aclToken("admin", access.ManagementPolicyID))
		f.access(access.Create, aclToken("t"))
		f.mark()
		create(f, "restored cluster")
		successor := f.converted(2, true)
		create(successor, "successor before its first backup")
		successor.mark()
		create(successor, "successor")
		successor.access(access.Update, aclToken("t", "p"))
		got := f.restore(func(_ *former, l *Carryover) {
			readLog(f, l)
			successor.readAsOtherHistory(l, readLog)
			l.nextHistory()
			readFullBackup(successor, l) // a manual backup
			next := successor.converted(3, true)
			next.mark()
			next.readAsOtherHistory(l, readLog)
		}, false)
		if !mayWrite(got.m.Access(), "t", "k") || len(got.Undone)+len(got.Uncertain) > 0 {
			t.Errorf("%s: the token has the policy: %t, and the warnings are %v and %q", creator, mayWrite(got.m.Access(), "t", "k"), got.Undone, got.uncertain())
		}
	}
}

// TestDeletedObjectsReturnOnlyWithWarning checks random changes to two writable clusters.
func TestDeletedObjectsReturnOnlyWithWarning(t *testing.T) {
	t.Parallel()
	returned := 0
	for seed := range uint64(60) {
		rng, f := rand.New(rand.NewPCG(seed, 1)), newFormer(t)
		for range 40 {
			f.randomAccessChange(rng)
		}
		shared, other := f.m.Access(), f.converted(2, true)
		other.mark()
		f.mark()
		var deleted []objectID
		for i := range 4 {
			for _, id := range []objectID{{access.KindPolicy, fmt.Sprint("p", i)}, {access.KindRole, fmt.Sprint("r", i)}} {
				if o := lookUp(shared, id); o != nil && rng.IntN(2) == 0 {
					f.access(access.Delete, o)
					deleted = append(deleted, id)
				}
			}
		}
		if seed%2 == 0 {
			f.mark()
		}
		for range 40 {
			other.randomAccessChange(rng)
		}
		if seed%3 == 0 {
			busy(f)
		}
		for name, read := range map[string]reader{"log": readLog, "log after a gap": readAfterGap} {
			got := f.restoreThenRead(other, read)
			for _, id := range deleted {
				if lookUp(got.m.Access(), id) == nil {
					continue
				}
				if returned++; !got.conflicts(id.key) {
					t.Errorf("seed %d, %s: the deleted %s %s exists again without a warning", seed, name, id.kind, id.key)
				}
			}
		}
	}
	if returned < 5 {
		t.Errorf("only %d objects returned, so the histories test too little", returned)
	}
}
