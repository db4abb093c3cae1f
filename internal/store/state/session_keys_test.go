package state

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/storage"
)

func mayWritePrefix(space policy.Space, prefix string) policy.Rule {
	return policy.Rule{Space: space, Name: prefix, Prefix: true, Access: policy.AllowWrite}
}

// subjectBench is an aclBench at the given level. It returns the certificate and a token of a
// subject with the given rules.
func subjectBench(t *testing.T, level uint32, rules ...policy.Rule) (_ *bench, certificate, token policy.Principal) {
	b := aclBench(t)
	b.must(&RaiseLevel{Level: level})
	b.must(accessChange(access.Create, &access.Subject{Name: "client", Rules: rules}))

	digest := access.SecretDigest(access.SubjectSecretPrefix + "secret")
	id := access.SubjectTokenID("client", digest)
	b.must(accessChange(access.Create, &access.SubjectToken{ID: id, Digest: digest}))
	return b, principal("client"), tokenPrincipal(id)
}

func lockKey(session, key string) catalog.Op {
	return catalog.Op{Verb: catalog.KVLock, Pair: &catalog.Pair{Key: key, Session: session}}
}

func destroySession(id string) catalog.Op {
	return catalog.Op{Verb: catalog.SessionDestroy, Session: &catalog.Session{ID: id}}
}

// holdLocks creates a session on the node "other" that depends on a check and holds keys.
func (b *bench) holdLocks(session, check string, keys ...string) {
	b.t.Helper()
	ops := []catalog.Op{{Verb: catalog.SessionCreate, Session: &catalog.Session{ID: session, Node: "other", NodeChecks: []string{check}}}}
	for _, key := range keys {
		ops = append(ops, lockKey(session, key))
	}
	b.discover(policy.NewSystem("test"), ops...)
}

var tofuRules = []policy.Rule{mayWritePrefix(policy.Key, "tofu/"), mayWritePrefix(policy.Session, ""), mayWritePrefix(policy.Node, "")}

func TestSubjectCannotEndSessionThatHoldsOtherKeys(t *testing.T) {
	t.Parallel()
	const freshID = "fresh"
	b, certificate, token := subjectBench(t, SubjectConsulLevel, tofuRules...)
	b.holdLocks("vault", catalog.SerfHealth, "tofu/a", "tofu/b", "vault/lock")

	for name, ops := range map[string][]catalog.Op{
		"destroy":                {destroySession("vault")},
		"destroy after a write":  {kvSet("tofu/x", "1"), destroySession("vault")},
		"attach its own key":     {lockKey("vault", "tofu/x")},
		"deregister the node":    {as(catalog.NodeDelete, setNode("other", "", ""))},
		"fail serfHealth":        {setCheck("other", "SERFHEALTH", "")},
		"deregister serfHealth":  {as(catalog.CheckDelete, setCheck("other", catalog.SerfHealth, ""))},
		"rename the failed node": {setCheck("other", catalog.SerfHealth, ""), setNode("other", freshID, "10.0.0.1"), setNode("new", freshID, "10.0.0.1")},
	} {
		for _, who := range []policy.Principal{certificate, token} {
			err := b.do(who, &ConsulTxn{Ops: ops}).Err
			if !errors.Is(err, ErrPermissionDenied) || strings.Contains(err.Error(), "vault/lock") {
				t.Fatalf("%s as %s: %v, want a denial that does not name the key", name, who, err)
			}
		}
	}

	if got := b.look(catalog.QueryPair, "vault/lock").Pairs[0].Session; got != "vault" {
		t.Errorf("the lock is held by %q, want vault", got)
	}
	if err := b.machine.Authorize(certificate, &ConsulTxn{Ops: []catalog.Op{destroySession("vault")}}); err == nil {
		t.Error("the check before the log, which renewals use, allows the subject")
	}
}

func TestSubjectEndsSessionsThatHoldOnlyItsKeys(t *testing.T) {
	t.Parallel()
	b, certificate, token := subjectBench(t, SubjectConsulLevel, append([]policy.Rule{mayWrite(policy.Key, "exact")}, tofuRules...)...)
	b.holdLocks("own", catalog.SerfHealth, "exact", "tofu/a")
	b.holdLocks("empty", catalog.SerfHealth)

	b.discover(certificate, lockKey("own", "tofu/b"), destroySession("own"))
	b.discover(token, destroySession("empty"), destroySession("missing"))
}

func TestSubjectCannotAssignSerfHealthToAService(t *testing.T) {
	t.Parallel()
	for level, wantFailures := range map[uint32]int{SubjectConsulLevel - 1: 0, SubjectConsulLevel: 1} {
		b, certificate, _ := subjectBench(t, level, append([]policy.Rule{mayWrite(policy.Service, "db")}, tofuRules...)...)
		check := setCheck("other", "serfhealth", "db")
		check.Check.Status = catalog.Passing

		result := b.do(certificate, &ConsulTxn{Ops: []catalog.Op{check}})
		if result.Err != nil {
			t.Fatal(result.Err)
		}
		if got := result.Value.(*catalog.Outcome).Failures; len(got) != wantFailures {
			t.Errorf("level %d: failures %+v, want %d", level, got, wantFailures)
		}
	}
}

// The leader would take the node for a dead agent, and remove it with its sessions.
func TestSubjectCannotGiveSerfHealthToAnExternalNode(t *testing.T) {
	t.Parallel()
	for level, wantFailures := range map[uint32]int{SubjectConsulLevel - 1: 0, SubjectConsulLevel: 1} {
		b, certificate, _ := subjectBench(t, level, tofuRules...)
		b.discover(certificate, setNode("external", "", "10.0.0.9"))
		check := setCheck("external", catalog.SerfHealth, "")
		check.Check.Status = catalog.Passing

		result := b.do(certificate, &ConsulTxn{Ops: []catalog.Op{check}})
		if result.Err != nil {
			t.Fatal(result.Err)
		}
		if got := result.Value.(*catalog.Outcome).Failures; len(got) != wantFailures {
			t.Errorf("level %d: failures %+v, want %d", level, got, wantFailures)
		}
	}
}

func TestChosenCheckStillEndsItsSessions(t *testing.T) {
	t.Parallel()
	b, certificate, _ := subjectBench(t, SubjectConsulLevel, mayWrite(policy.Service, "db"))
	check := setCheck("other", "db-check", "db")
	check.Check.Status = catalog.Passing
	b.discover(certificate, check)
	b.holdLocks("leader", "db-check", "db/leader")

	b.discover(certificate, setCheck("other", "db-check", "db")) // critical

	if got := b.look(catalog.QueryPair, "db/leader").Pairs[0].Session; got != "" {
		t.Errorf("the lock is held by %q, want it released", got)
	}
}

func TestSessionsOfOthersUnderEarlierRules(t *testing.T) {
	t.Parallel()
	t.Run("subject below the level", func(t *testing.T) {
		b, certificate, _ := subjectBench(t, SubjectConsulLevel-1, tofuRules...)
		b.holdLocks("one", catalog.SerfHealth, "vault/one")
		b.holdLocks("two", catalog.SerfHealth, "vault/two")
		b.discover(certificate, destroySession("one"), as(catalog.NodeDelete, setNode("other", "", "")))
	})
	t.Run("ACL token", func(t *testing.T) {
		b, _, _ := subjectBench(t, SubjectConsulLevel, tofuRules...)
		b.holdLocks("one", catalog.SerfHealth, "vault/one")
		b.holdLocks("two", catalog.SerfHealth, "vault/two")
		b.discover(b.token("acl", tofuRules...), destroySession("one"), as(catalog.NodeDelete, setNode("other", "", "")))
	})
}

type countedSeeks struct {
	*Machine
	seeks int
}

func (c *countedSeeks) FirstCatalogKey(span storage.Span) ([]byte, error) {
	c.seeks++
	return c.Machine.FirstCatalogKey(span)
}

func TestSessionCheckSkipsPermittedKeys(t *testing.T) {
	t.Parallel()
	readOnly := policy.Rule{Space: policy.Key, Name: "tofu/777", Access: policy.AllowRead}
	b, certificate, _ := subjectBench(t, SubjectConsulLevel, append([]policy.Rule{readOnly}, tofuRules...)...)
	var keys []string
	for i := range 1000 {
		keys = append(keys, fmt.Sprintf("tofu/%03d", i))
	}
	b.holdLocks("many", catalog.SerfHealth, keys...)

	counted := &countedSeeks{Machine: b.machine}
	a := b.machine.authorizer()
	a.facts = counted
	denied, err := a.heldKeys(&certificate, new(destroySession("many")))

	if err != nil || denied == nil || counted.seeks > 30 {
		t.Errorf("denial %v, error %v after %d seeks, want a denial after at most 30", denied, err, counted.seeks)
	}
}

func TestSubjectCannotEvadeRulesByCase(t *testing.T) {
	t.Parallel()
	readOnly := func(name string, prefix bool) policy.Rule {
		return policy.Rule{Space: policy.Service, Name: name, Prefix: prefix, Access: policy.AllowRead}
	}
	anyService := []policy.Rule{mayWritePrefix(policy.Service, ""), readOnly("consul", false)}
	oneService := func(name string) []policy.Rule {
		return []policy.Rule{mayWrite(policy.Service, name), readOnly("", true)}
	}

	for _, c := range []struct {
		rules   []policy.Rule
		name    string
		allowed bool
	}{
		{anyService, "Consul", false},
		{anyService, "CONSUL", false},
		{anyService, "Consul-ESM", true},
		{anyService, "Web", true},
		{oneService("Consul"), "Consul", false},
		{oneService("Web"), "Web", true},
		{oneService("Web"), "web", false},
		{oneService("web"), "Web", false},
		{[]policy.Rule{mayWritePrefix(policy.Service, ""), readOnly("db-", true)}, "DB-main", false},
	} {
		b, certificate, token := subjectBench(t, SubjectConsulLevel, c.rules...)
		for _, who := range []policy.Principal{certificate, token} {
			err := b.do(who, &ConsulTxn{Ops: []catalog.Op{setService("other", "new", c.name)}}).Err
			if (err == nil) != c.allowed {
				t.Errorf("%s registers %s with %v: %v, want allowed %t", who, c.name, c.rules, err, c.allowed)
			}
		}
	}

	// ACL tokens and the log entries of earlier levels keep Consul's rules.
	b, _, _ := subjectBench(t, SubjectConsulLevel, anyService...)
	b.discover(b.token("acl", anyService...), setService("other", "new", "Consul"))
	b, certificate, _ := subjectBench(t, SubjectConsulLevel-1, anyService...)
	b.discover(certificate, setService("other", "new", "Consul"))
}
