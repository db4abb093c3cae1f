package applycmd

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// sampleState has the CA web, the subject shop with a grant, a schedule, and access that has ended.
func sampleState() *state {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	s := &state{now: now, level: neededLevel, grants: map[string]pkitypes.Grant{}, cas: map[string]caState{
		"web":   {Info: pkitypes.Info{Name: "web", Mode: pkitypes.ModeInternal, Subject: "/CN=web", Issues: true, Policy: certs.DefaultPolicy()}},
		"old":   {Info: pkitypes.Info{Name: "old", Mode: pkitypes.ModeInternal, Ended: &now}},
		"admin": {Info: pkitypes.Info{Name: "admin", Mode: pkitypes.ModeRole, Policy: certs.DefaultPolicy()}},
	}}
	limits, _ := new(certs.DefaultPolicy()).Limit(certs.Limits{}, "shop", nil)
	for name, revoked := range map[string]*time.Time{"shop": nil, "revoked": &now} {
		id := pkitypes.GrantID(name)
		s.grants[id] = pkitypes.Grant{ID: id, Name: name, Authority: "web", To: name, Client: true, Limits: limits, Created: now.AddDate(0, 0, -10), Expires: now.AddDate(0, 0, 20), Revoked: revoked}
	}
	s.access = admintypes.AccessList{Removed: []string{"gone", "shop"}, Identities: []admintypes.Identity{
		{Name: "legacy", Kind: "client"},
		{Name: "shop", Kind: "client", Managed: true, Permissions: admintypes.Permissions{Rules: []admintypes.Rule{
			{Space: "etcd", Name: "/shop/", Prefix: true, Access: "write"}, {Space: "key", Name: "one", Access: "deny"},
		}}},
	}}
	for entry, what := range map[string]string{"subjects.shop": `etcd "/pay/"*`, "subjects.lost": "role operator", "cas.web.policy": "wildcards=true", "cas.lost": authority.Issuing} {
		s.access.Withdrawn = append(s.access.Withdrawn, authority.WithdrawalID(entry, what))
	}
	s.backups.Schedule = &backuptypes.ScheduleView{To: "/backups", Every: 3600, Log: 10, Keep: 30 * 86400}
	return s
}

func planOf(text string) (*plan, error) {
	f, err := parse("f.yaml", []byte(text))
	if err != nil {
		return nil, err
	}
	return newPlan(f, sampleState(), io.Discard)
}

func TestInvalidFileIsRefusedWithItsPosition(t *testing.T) {
	t.Parallel()
	for _, c := range [][2]string{
		{"# nothing", "f.yaml: the file is empty"},
		{"cas:\n  web:\n    polcy: {}", "f.yaml: line 3: field cas.web.polcy"},
		{"cas:\n  web:\n    policy:\n      keys: [dsa]", "f.yaml: line 4: cas.web.policy.keys:"},
		{"cas: {web: {absent: true}}", "never deletes a CA"},
		{"cas: {web: {mode: self-signed}}", "cas.web.mode: cannot be changed"},
		{"cas: {web: {permit: ['dns:a.example']}}", "never replaces a CA"},
		{"cas: {admin: {}}", "built-in"},
		{"cas: {Web: {}}", "cas.Web:"},
		{"cas: {new: {key: dsa}}", "cas.new.key:"},
		{"cas: {web: {acme: }}", "specify enabled"},
		{"cas: {web: {acme: {enabled: true, resolver: dns}}}", "acme.resolver:"},
		{"cas: {web: {policy: {profiles: [client]}, acme: {enabled: true}}}", "cas.web.acme:"},
		{"cas: {web: {est: {enabled: true, profile: other}}}", "est.profile:"},
		{"subjects: {a: }", "at least one role or rule"},
		{"subjects: {shop: {roles: [admin]}}", "subjects.shop.roles:"},
		{"grants: {a: {ca: web, client: true}}", "state the lifetime"},
		{"grants: {a: {ca: web, client: true, ttl: 0s}}", "grants.a.ttl:"},
		{"grants: {a: {ca: web, ttl: 1d}}", "with a secret"},
		{"grants: {a: {ca: other, client: true, ttl: 1d}}", "grants.a.ca:"},
		{"grants: {a: {ca: admin, client: true, ttl: 1d}}", "built-in"},
		{"grants: {a: {ca: web, client: true, ttl: 1d, hosts: []}}", "grants.a.hosts:"},
		{"grants: {a: {ca: web, client: true, ttl: 1d, to: shop}}", "already has the grant shop"},
		{"grants: {shop: {ca: web, client: true, ttl: 1d, to: a}}", "cannot be changed"},
		{"grants: {a: {ca: web, ttl: 1d, oidc: {issuer: 'https://a.example', audience: b}}}", "every workload"},
		{"{subjects: {a: {absent: true}}, grants: {a: {ca: web, client: true, ttl: 1d}}}", "marked as absent"},
		{"grants: {a: {ca: web, client: true, ttl: 1d, uses: 0}}", "grants.a.uses:"},
		{"cas: {web: {acme: {enabled: true, networks: []}}}", "acme.networks:"},
		{"backup: {keep: 7d}", "shorten-from: 30d"},
		{"backup: {keep: 7d, shorten-from: 90d}", "shorten-from: 30d"},
		{"backup: {every: 1s}", "at least 1m"},
		{"backup: {to: backups}", "backup.to:"},
		{"backup: {to: 's3://key:hunter2@bucket/a'}", "backup.to:"},
	} {
		if _, err := planOf(c[0]); err == nil || !strings.Contains(err.Error(), c[1]) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want an error with %q", c[0], err, c[1])
		}
	}
}

func TestPlanHasOnlyTheDeclaredChanges(t *testing.T) {
	t.Parallel()
	exported, err := yaml.Marshal(sampleState().export())
	testkit.Check(t, err)
	for _, c := range [][2]string{
		{"{}", ""},
		{string(exported), ""},
		{"cas: {web: {policy: {renew-grace: 400d}, acme: {enabled: false}, est: {enabled: false}}}", ""},
		{"cas: {web: {policy: {max-life: 7d}}}", "update cas.web.policy"},
		{"cas: {new: , old: {acme: {enabled: true}}}", "create cas.new, skip cas.old"},
		{"subjects: {shop: {discover: true}, gone: {discover: true, adopt: true}}", "update subjects.shop, skip subjects.gone"},
		{"subjects: {legacy: {discover: true}}", "skip subjects.legacy"},
		{"subjects: {legacy: {discover: true, adopt: true}}", "create subjects.legacy"},
		{"subjects: {shop: {absent: true}, gone: {absent: true}}", "remove subjects.shop"},
		{"grants: {shop: {ca: web, client: true, ttl: 30d}}", ""},
		{"grants: {shop: {ca: web, client: true, expires: 2031-01-01}}", "update grants.shop"},
		{"grants: {revoked: {ca: web, client: true, ttl: 90d}}", "skip grants.revoked"},
		{"grants: {a: {ca: web, client: true, ttl: 1d, to: gone}}", "skip grants.a"},
		{"grants: {a: {ca: web, client: true, expires: 2029-01-01}}", "skip grants.a"},
		{"grants: {a: {ca: web, client: true, ttl: 1d, to: shop}, shop: {absent: true}}", "remove grants.shop, create grants.a"},
		{"subjects: {shop: {etcd-ro: [/pay/]}, lost: {roles: [operator]}}", "skip subjects.lost, skip subjects.shop"},
		{"cas: {web: {policy: {wildcards: true}, acme: {enabled: true}}}", "skip cas.web.policy, skip cas.web.acme"},
		{"{cas: {lost: }, grants: {a: {ca: lost, client: true, ttl: 1d}}}", "skip cas.lost, skip grants.a"},
		{"backup: {to: /backups/}", ""},
		{"backup: {keep: 7d, shorten-from: 30d}", "update backup"},
		{"backup: {absent: true}", "remove backup"},
	} {
		p, err := planOf(c[0])
		if err != nil {
			t.Errorf("%s: %v", c[0], err)
			continue
		}
		var got []string
		for _, s := range p.steps {
			got = append(got, s.Action+" "+s.Entry)
		}
		for _, s := range p.skipped {
			got = append(got, "skip "+s.Entry)
		}
		if strings.Join(got, ", ") != c[1] {
			t.Errorf("%s: got %q, want %q", c[0], got, c[1])
		}
	}
}

func TestFailedPolicyHoldsBackOnlyWhatOpensItsCA(t *testing.T) {
	t.Parallel()
	p, err := planOf("{cas: {web: {policy: {life: 1d}, acme: {enabled: true}}}, grants: {a: {ca: web, client: true, ttl: 1d}}, backup: {keep: 90d}}")
	testkit.Check(t, err)
	var r report
	_, err = p.perform(t.Context(), api.CallerFunc(func(_ context.Context, q api.Request) error {
		if q.Route == api.SetPolicy.Spec {
			return pkitypes.ErrPolicyConflict
		}
		return nil
	}), &r, map[string][]error{})
	if err == nil || len(r.Changes) != 1 || r.Changes[0].Entry != "backup" {
		t.Errorf("got %v (%v), want only the backup schedule and an error", r.Changes, err)
	}
}

func TestChangesNeedTheFeatureLevel(t *testing.T) {
	t.Parallel()
	f, err := parse("f.yaml", []byte("cas: {new: }"))
	testkit.Check(t, err)
	s := sampleState()
	s.level--
	if _, err := newPlan(f, s, io.Discard); err == nil || !strings.Contains(err.Error(), "upgrade finish") {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestGainsIncludeLiftedRestrictions(t *testing.T) {
	t.Parallel()
	type rules = []admintypes.Rule
	key := func(name, access string) admintypes.Rule {
		return admintypes.Rule{Space: "key", Name: name, Prefix: true, Access: access}
	}
	all := key("", "write")
	for _, c := range []struct {
		before, after rules
		want          string
	}{
		{rules{key("a", "read")}, rules{key("a", "write")}, `key "a"*`},
		{rules{all, key("a", "deny")}, rules{all}, `key "a"*`},
		{rules{all, key("a", "read")}, rules{all}, `key "a"*`},
		{rules{all}, rules{all, key("a", "deny")}, ""},
		{rules{key("a", "write"), key("b", "read")}, rules{key("a", "read")}, ""},
	} {
		if got := (admintypes.Permissions{Rules: c.after}).Gains(admintypes.Permissions{Rules: c.before}); strings.Join(got, ", ") != c.want {
			t.Errorf("from %v to %v: got %q, want %q", c.before, c.after, got, c.want)
		}
	}
}

func TestWaitIsBoundedAndNamesItsReason(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		kind  fault.Kind
		ready time.Duration
		fails bool
		lines int
	}{{fault.Unavailable, time.Minute, false, 1}, {fault.Unavailable, time.Hour, true, 1}, {fault.Denied, time.Minute, true, 0}} {
		synctest.Test(t, func(t *testing.T) {
			var log strings.Builder
			start := time.Now()
			err := await(t.Context(), api.CallerFunc(func(_ context.Context, q api.Request) error {
				switch into := q.Into.(type) {
				case *admintypes.Status:
					into.Needs = []admintypes.StatusNeed{{What: "b has not started"}}
				case *admintypes.UpgradeStatus:
					into.FeatureLevel = neededLevel
				default:
					if time.Since(start) < c.ready {
						return fault.New(c.kind, "refused")
					}
				}
				return nil
			}), new(file), defaultWait, &log)
			if (err != nil) != c.fails || strings.Count(log.String(), "b has not started") != c.lines {
				t.Errorf("got %v and %q, want %+v", err, &log, c)
			}
		})
	}
}

func FuzzFile(f *testing.F) {
	f.Add("cas: {a: {policy: {life: 1d}, acme: {enabled: true, networks: [10.0.0.1/8]}}, web: {subject: /CN=web}}")
	f.Add("{subjects: {a: {services: [a]}}, backup: {to: 's3://a/b', keep: 90d}}")
	f.Add("grants: {a: {ca: web, expires: 2031-01-01, hosts: ['{sub}.a'], oidc: {issuer: 'https://a', audience: b, claims: {sub: c}}}}")
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		_, _ = new(date).UnmarshalText([]byte(text)), new(duration).UnmarshalText([]byte(text))
		if _, err := planOf(text); err != nil && !strings.HasPrefix(err.Error(), "f.yaml: ") {
			t.Errorf("the error does not name the file: %v", err)
		}
	})
}

func TestExportNeedsTheFeatureLevel(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, err := exportableState(t.Context(), api.CallerFunc(func(_ context.Context, q api.Request) error {
			if into, ok := q.Into.(*admintypes.UpgradeStatus); ok {
				into.FeatureLevel = neededLevel - 1
			}
			return nil
		}), defaultWait, io.Discard)
		if err == nil || !strings.Contains(err.Error(), "exports need feature level") {
			t.Errorf("got %v, want a refusal that names the feature level", err)
		}
	})
}
