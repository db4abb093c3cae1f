package core

import (
	"context"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func revocation(issuer, serial string) *state.Put {
	return &state.Put{Space: mvcc.SpaceCA, Key: state.RevokedKey(policy.Certificate{Issuer: issuer, Serial: serial})}
}

func TestRenewalWithUnappliedCertificateRevocation(t *testing.T) {
	t.Parallel()
	cert := policy.Certificate{Issuer: "aa", Serial: "1"}
	own := []state.Op{{Put: revocation("aa", "1")}}
	refused := func(r state.Request) backlogCase {
		return backlogCase{backlogOf(largeDeletion(), r), true, state.ErrRevoked}
	}
	never := []state.Compare{{Span: storage.KeySpan([]byte("absent")), Target: state.CompareVersion, Number: 1}}
	for name, c := range map[string]backlogCase{
		"put":                refused(revocation("aa", "1")),
		"transaction":        refused(&state.Txn{Space: mvcc.SpaceCA, Success: own}),
		"nested else branch": refused(&state.Txn{Space: mvcc.SpaceCA, Compare: never, Failure: []state.Op{{Txn: &state.Txn{Space: mvcc.SpaceCA, Success: own}}}}),
		"other certificates": {backlog: backlogOf(revocation("aa", "2"), revocation("bb", "1"))},
		"key of a client":    {backlog: backlogOf(&state.Put{Space: mvcc.SpaceEtcd, Key: state.RevokedKey(cert)})},
	} {
		who := policy.NewHolder("admin", cert, policy.RoleAdmin, false)
		c.run(t, name+", lease", func(leader, via *member) func() error {
			leader.grant(1, 60)
			return via.leaseRenewal(who, 1)
		})
		c.run(t, name+", session", func(leader, via *member) func() error {
			leader.session(sid(1), "10s")
			return via.sessionRenewal(who, sid(1))
		})
	}
	for issuer, waits := range map[string]bool{"aa": false, "bb": true} {
		backlogCase{backlogOf(revocation(issuer, "2")), waits, nil}.run(t, "possible intermediate CA of "+issuer, func(leader, via *member) func() error {
			leader.grant(1, 60)
			return via.leaseRenewal(policy.NewHolder("app", cert, policy.RoleNone, true), 1)
		})
	}
}

func TestLeaseRenewalWithUnappliedAuthChange(t *testing.T) {
	t.Parallel()
	role := func(op state.AuthOp, s storage.Span) state.Request {
		return &state.AuthChange{Op: op, Role: "alice", Permission: state.Permission{Span: s, Read: true}}
	}
	attach := func(key string) state.Request { return &state.Put{Space: mvcc.SpaceEtcd, Key: []byte(key), Lease: 1} }
	denied := func(r ...state.Request) backlogCase { return backlogCase{r, true, state.ErrPermissionDenied} }
	on, off := &state.AuthChange{Op: state.AuthEnable}, &state.AuthChange{Op: state.AuthDisable}
	ab, xy := span("a", "b"), span("x", "y")
	prepare := func(who func(leader *member) policy.Principal) func(leader, via *member) func() error {
		return func(leader, via *member) func() error {
			leader.grant(1, 60)
			leader.putLease("a", 1)
			leader.auth(map[string]storage.Span{"alice": ab})
			must(t, leader.Users.AuthChange(leader.ctx, leader.system, &state.AuthChange{Op: state.RoleGrant, Role: "alice", Permission: state.Permission{Span: xy, Write: true}}))
			return via.leaseRenewal(who(leader), 1)
		}
	}
	for name, c := range map[string]backlogCase{
		"revoked range":           denied(role(state.RoleRevoke, ab)),
		"read-only range":         denied(role(state.RoleGrant, ab)),
		"new key in a lost range": denied(attach("x"), role(state.RoleRevoke, xy)),
		"new key of another user": denied(attach("k")),
		"other ranges":            {backlog: backlogOf(attach("a2"), role(state.RoleRevoke, xy), role(state.RoleGrant, span("m", "n")))},
		"enabled again":           {backlog: backlogOf(on)},
		"disabled and enabled":    {backlogOf(off, on), true, nil},
	} {
		c.run(t, name, prepare(func(leader *member) policy.Principal { return leader.login("alice", "pw-alice") }))
	}
	denied(off).run(t, "disabled on a closed listener", prepare(func(leader *member) policy.Principal {
		who := policy.NewHolder("alice", policy.Certificate{Issuer: "aa", Serial: "1"}, policy.RoleClient, false)
		return who.WithUser("alice", leader.login("alice", "pw-alice").UserRevision(), false)
	}))
	backlogCase{backlogOf(on), true, fault.ErrUserEmpty}.run(t, "enabled", func(leader, via *member) func() error {
		leader.grant(1, 60)
		leader.auth(nil)
		must(t, leader.Users.AuthChange(leader.ctx, leader.system, off))
		return via.leaseRenewal(via.anon, 1)
	})
}

func TestEveryCommandIsClassified(t *testing.T) {
	t.Parallel()
	file, err := parser.ParseFile(token.NewFileSet(), "hazards.go", nil, 0)
	must(t, err)
	cases := map[string]bool{}
	ast.Inspect(file, func(n ast.Node) bool {
		if clause, ok := n.(*ast.CaseClause); ok {
			for _, e := range clause.List {
				if star, ok := e.(*ast.StarExpr); ok {
					cases[star.X.(*ast.SelectorExpr).Sel.Name] = true
				}
			}
		}
		return true
	})
	paths, err := filepath.Glob("../state/*.go")
	must(t, err)
	command, found := regexp.MustCompile(`\*(\w+)\) kind\(\) requestKind`), false
	for _, path := range paths {
		source, err := os.ReadFile(path)
		must(t, err)
		for _, match := range command.FindAllSubmatch(source, -1) {
			if found = true; !cases[string(match[1])] {
				t.Errorf("hazards.add has no case for state.%s, want one that says which renewals must wait for it", match[1])
			}
		}
	}
	if !found {
		t.Error("found no command in package state, want all commands")
	}
	h := newHazards()
	if h.add(1, 1, struct{ state.Request }{}); h.marks[allRenewals] != 1 {
		t.Error("an unknown command delays no renewal, want it to delay all renewals")
	}
}

func TestRenewalOfLeaseThatOnlyFollowerHasGranted(t *testing.T) {
	t.Parallel()
	grant, revoke := &state.LeaseGrant{ID: 1, TTL: 9}, &state.LeaseRevoke{IDs: []int64{1}}
	full := &state.AlarmChange{Member: 1, Kind: state.AlarmNoSpace, Raise: true}
	for name, c := range map[string]struct {
		backlogCase
		onBoth     []state.Request // applied by both members
		onLeader   []state.Request // applied only by the leader
		onFollower []state.Request // applied only by the follower
		oldRelease bool
	}{
		"granted":         {backlogCase: backlogCase{backlog: backlogOf(largeDeletion(), grant)}, onFollower: backlogOf(largeDeletion(), grant)},
		"revoked since":   {backlogCase: backlogCase{backlogOf(grant, revoke), true, mvcc.ErrLeaseNotFound}, onFollower: backlogOf(grant)},
		"failed grant":    {backlogCase: backlogCase{backlogOf(full, grant), true, mvcc.ErrLeaseNotFound}, onFollower: backlogOf(full, grant)},
		"earlier lease":   {backlogCase: backlogCase{backlogOf(full, grant), true, mvcc.ErrLeaseNotFound}, onBoth: backlogOf(grant), onLeader: backlogOf(revoke)},
		"earlier release": {backlogCase: backlogCase{backlogOf(grant), true, nil}, onFollower: backlogOf(grant), oldRelease: true},
	} {
		c.run(t, name, func(leader, via *member) func() error {
			_, proposer := pair(t)
			leader.loop.peers[9] = proposer.loop // see member.commit
			leader.commit(append(c.onBoth, c.onLeader...)...)
			leader.catchUp()
			proposer.commit(append(c.onBoth, c.onFollower...)...)
			proposer.catchUp()
			if c.oldRelease {
				proposer.loop.handlers[methodLeaseGranted] = unsupportedCall
			}
			return func() error {
				ttl, err := via.Leases.LeaseRenew(via.ctx, via.anon, 1)
				if err == nil && ttl != grant.TTL {
					err = mvcc.ErrLeaseNotFound
				}
				return err
			}
		})
	}
}

func unsupportedCall(context.Context, policy.Principal, []byte) ([]byte, error) {
	return nil, ErrNotSupported
}

func FuzzLeaseGrantedCall(f *testing.F) {
	m := start(f, nil)
	f.Add(make([]byte, 16))
	f.Add([]byte{1})
	f.Fuzz(func(t *testing.T, payload []byte) {
		fuzztest.Limit(t, len(payload))
		_, err := m.Leases.serveGranted(t.Context(), m.anon, payload)
		want(t, err, state.ErrPermissionDenied)
		answer, err := m.Leases.serveGranted(t.Context(), policy.NewMember("b", policy.Certificate{}), payload)
		if len(payload) != 16 {
			want(t, err, errMalformedCall)
		} else if err != nil || string(answer) != string(make([]byte, 8)) {
			t.Errorf("got %x and %v, want a TTL of 0", answer, err)
		}
	})
}
