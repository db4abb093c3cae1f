package restore

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/state"
)

// replaceable is a value that a later change replaces.
type replaceable struct {
	set func(f *former, version string)
	has func(o outcome, version string) bool
}

// replaceables returns the values by their entry in the report.
func replaceables() map[string]replaceable {
	row := func(key, prefix, suffix string) replaceable {
		return replaceable{func(f *former, v string) { f.put(key, prefix+v+suffix) }, func(o outcome, v string) bool {
			c, err := readControl(o.m)
			check(o.f.t, err)
			return string(c.row(key)) == prefix+v+suffix
		}}
	}
	return map[string]replaceable{
		"password ann": {
			func(f *former, v string) { f.do(setPassword("ann", v)) },
			func(o outcome, v string) bool { return o.password("ann") == v },
		},
		"acl-policy-changed p": {
			func(f *former, v string) { f.access(access.Update, aclPolicy("p", keyRule(v, policy.AllowWrite))) },
			func(o outcome, v string) bool { return mayWrite(o.m.Access(), "t", v) },
		},
		"acme-account-key web/a": row("acme/account/web/a", `{"key":"`, `"}`),
		"gossip-key gossip":      row("gossip-keyring", "", ""),
		"swarm-node web/n":       row("swarm-node/web/n", "", ""),
	}
}

// diverged returns two writable clusters. The second cluster has its first full backup.
func diverged(t *testing.T) (f, other *former) {
	f = newFormer(t)
	f.do(addUser("ann"), addUser("eve"))
	f.access(access.Create, aclPolicy("p"), aclToken("t", "p"))
	f.put("kept-out/m", `"first"`)
	for _, r := range replaceables() {
		r.set(f, "first")
	}
	other = f.converted(2, true)
	other.mark()
	return f, other
}

// restoreBeside restores the current state of f, and then reads the backups of other.
func (f *former) restoreBeside(other *former, read reader) outcome {
	f.mark()
	return f.restoreThenRead(other, read)
}

// restoreThenRead restores the marked state of f, and then reads its log and the backups of other.
func (f *former) restoreThenRead(other *former, read reader) outcome {
	return f.restore(func(_ *former, l *Carryover) {
		readLog(f, l)
		other.readAsOtherHistory(l, read)
	}, false)
}

// readAsOtherHistory gives l the marked state of f and the files after it.
func (f *former) readAsOtherHistory(l *Carryover, read reader) {
	l.nextHistory()
	check(f.t, l.addState(bytes.NewReader(f.moment)))
	read(f, l)
}

func TestConcurrentChangeDoesNotReplaceNewerValue(t *testing.T) {
	t.Parallel()
	for name, read := range readers() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, other := diverged(t)
			for _, r := range replaceables() {
				r.set(other, "stale")
				r.set(f, "newest")
			}
			other.put("kept-out/m", "-")
			other.do(&state.AuthChange{Op: state.UserDelete, User: "eve"})
			f.put("kept-out/m", `"again"`)
			got := f.restoreBeside(busy(other), read)
			for entry, r := range replaceables() {
				if kept, named := r.has(got, "newest"), slices.Contains(got.uncertain(), entry); !kept || !named {
					t.Errorf("%s: the newest value is kept: %t, and the conflict is named: %t", entry, kept, named)
				}
			}
			if got.want("kept-out/m", `"again"`); got.password("eve") != "" {
				t.Error("the deletion of a user was not carried over")
			}
		})
	}
}

func TestChangeConflictsUntilRestoredClusterIsReplaced(t *testing.T) {
	t.Parallel()
	f, other := diverged(t)
	for _, r := range replaceables() {
		r.set(other, "stale")
		r.set(f, "newest")
	}
	f.do(&state.SetReadOnly{On: true, Successor: "https://next"})
	got := f.restoreBeside(other, readLog)
	for entry, r := range replaceables() {
		if kept, named := r.has(got, "newest"), slices.Contains(got.uncertain(), entry); !kept || !named {
			t.Errorf("%s: the newest value is kept: %t, and the conflict is named: %t", entry, kept, named)
		}
	}
}

func TestConcurrentChangeDoesNotRestoreDeletedPolicy(t *testing.T) {
	t.Parallel()
	for name, changed := range map[string]access.Object{
		"the policy":                  aclPolicy("p", keyRule("stale", policy.AllowWrite)),
		"a token that links to it":    aclToken("t", "p", "q"),
		"a token that gains the link": aclToken("u", "p"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, idle := range []bool{false, true} {
				f := newFormer(t)
				f.access(access.Create, aclPolicy("p"), aclPolicy("q"), aclToken("t", "p"), aclToken("u"))
				other := f.converted(2, true)
				other.mark()
				f.access(access.Delete, aclPolicy("p"))
				if other.access(access.Update, changed); !idle {
					busy(f)
				}
				if got := f.restoreBeside(other, readLog); access.Get[*access.Policy](got.m.Access(), aclPolicy("p").Key()) != nil {
					t.Errorf("idle after the deletion: %t: the deleted policy exists again", idle)
				}
			}
		})
	}
}

func TestIssuersComeFromClusterInUse(t *testing.T) {
	t.Parallel()
	ends := func(cluster uint64, day int64, replaced bool) coverage {
		return coverage{cluster: cluster, until: time.Unix(day*86400, 0), replaced: replaced}
	}
	for name, c := range map[string]struct {
		read []coverage
		want uint64
	}{
		"no relative":                        {[]coverage{ends(1, 1, false)}, 1},
		"successor":                          {[]coverage{ends(1, 1, false), ends(2, 2, false)}, 2},
		"previous cluster still backs up":    {[]coverage{ends(1, 3, true), ends(2, 2, false)}, 2},
		"previous cluster is still writable": {[]coverage{ends(1, 3, false), ends(2, 2, false)}, 2},
		"old test cluster":                   {[]coverage{ends(1, 9, false), ends(2, 1, false)}, 1},
		"old test cluster after a failover":  {[]coverage{ends(1, 9, true), ends(2, 8, false), ends(3, 1, false)}, 2},
	} {
		var steps []changes
		for _, read := range c.read {
			step := carryover.Step{Certain: true, Rows: []carryover.Change{{Key: fmt.Sprint(read.cluster)}}}
			steps = append(steps, changes{Step: step, base: &control{cluster: read.cluster}})
		}
		if got := (&Loaded{coverage: c.read}).rowsInUse(steps); len(got) != 1 || got[0].Key != fmt.Sprint(c.want) {
			t.Errorf("%s: got the rows %v, want those of cluster %d", name, got, c.want)
		}
	}
}

func TestChangeWithoutConflictIsCarriedOver(t *testing.T) {
	t.Parallel()
	for name, run := range map[string]func(f, other *former, r replaceable){
		"only the other cluster has changed the value": func(f, other *former, r replaceable) {
			r.set(other, "newest")
			f.put("used/x", "")
		},
		"the restored cluster had exited": func(f, other *former, r replaceable) {
			r.set(f, "stale")
			r.set(other, "newest")
		},
		"the restored cluster was replaced": func(f, other *former, r replaceable) {
			r.set(f, "stale")
			f.do(&state.SetReadOnly{On: true, Successor: "https://next"})
			r.set(other, "newest")
			f.do(&state.SetReadOnly{On: true, Successor: "https://next"}) // its log continues
		},
	} {
		for entry, r := range replaceables() {
			t.Run(name+"/"+entry, func(t *testing.T) {
				t.Parallel()
				f, other := diverged(t)
				run(f, other, r)
				if got := f.restoreBeside(other, readLog); !r.has(got, "newest") || len(got.Uncertain) > 0 {
					t.Errorf("the change is carried over: %t, and the uncertain changes are %q", r.has(got, "newest"), got.uncertain())
				}
			})
		}
	}
}

func appSubject(prefixes ...string) *access.Subject {
	s := &access.Subject{Name: "app"}
	for _, prefix := range prefixes {
		s.Rules = append(s.Rules, keyRule(prefix, policy.AllowWrite))
	}
	return s
}

// Each cluster withdraws another permission, and the restored cluster is idle afterwards.
func TestOverwrittenWithdrawalIsNamed(t *testing.T) {
	t.Parallel()
	for name, read := range readers() {
		for _, afterRestorePoint := range []bool{false, true} {
			f := newFormer(t)
			f.access(access.Create, appSubject("a/", "b/"))
			other := f.converted(2, true)
			other.mark()
			f.mark()
			if f.access(access.Update, appSubject("a/")); !afterRestorePoint {
				f.mark()
			}
			other.access(access.Update, appSubject("b/"))
			got := f.restoreThenRead(other, read)
			// A full backup does not show which change is newer, so the restored version can remain.
			overwritten := access.Get[*access.Subject](got.m.Access(), "app").Rules[0] == keyRule("b/", policy.AllowWrite)
			if (got.commands() == "acl-conflict") != overwritten || slices.Contains(got.uncertain(), "subject-changed app") == overwritten {
				t.Errorf("%s, after the restore point: %t: overwritten is %t, but %v is undone and %q is uncertain",
					name, afterRestorePoint, overwritten, got.Undone, got.uncertain())
			}
		}
	}

	f := newFormer(t)
	f.access(access.Create, appSubject("a/"))
	f.mark()
	f.access(access.Update, appSubject("a/", "b/"))
	other := f.converted(2, true)
	other.mark()
	other.access(access.Update, appSubject("b/"))
	got := f.restoreThenRead(other, readLog)
	if len(got.Undone) > 0 {
		t.Errorf("got the undone changes %v for a successor that had every change", got.Undone)
	}
}

func TestCopyDoesNotReinstateWhatSuccessorWithdrew(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.access(access.Create, appSubject("a/"))
	f.mark()
	f.access(access.Update, appSubject("a/", "b/"))
	successor, test := f.converted(2, true), f.converted(3, true)
	successor.mark()
	test.mark()
	test.access(access.Update, appSubject("b/"))
	successor.access(access.Update, appSubject("a/"))
	got := f.restore(func(f *former, l *Carryover) {
		readLog(f, l)
		for _, other := range []*former{successor, test} {
			other.readAsOtherHistory(l, readLog)
		}
	}, false)
	if app := access.Get[*access.Subject](got.m.Access(), "app"); !slices.Equal(app.Rules, appSubject("a/").Rules) || !slices.Contains(got.uncertain(), "subject-changed app") {
		t.Errorf("got the rules %v and the uncertain changes %q, want the successor's rules and a conflict", app.Rules, got.uncertain())
	}
}
