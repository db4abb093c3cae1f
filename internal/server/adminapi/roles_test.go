package adminapi

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/pki/acme"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/subjects"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

// Groups of callers. Each name is a subject with the role of that name, except that program has
// only rules, and stranger has a client certificate but no subject.
const (
	caOperator  = "ca-operator"
	accessUsers = "operator auditor"
	caReaders   = "operator auditor ca-operator"
	allSubjects = "operator auditor ca-operator backup program"
	everyone    = allSubjects + " kms agent stranger nobody"
)

// keyRoutes need permissions for the keys in the request instead of an action.
var keyRoutes = []string{"GET usage/prefix", "POST undo/locate", "POST undo/hold", "POST undo/read", "POST undo/write"}

// routeCallers lists the routes that callers other than admins may use. Every other route must
// refuse them, so a new route without a permission check fails the test.
var routeCallers = map[string]string{
	"GET trust": everyone, "GET access/self": everyone,

	"GET status": allSubjects, "GET upgrade": allSubjects,
	"GET backup/recovery": allSubjects, "GET backup/schedule": allSubjects, "GET backup/check": allSubjects, "GET backup/list": allSubjects,

	"GET access": accessUsers, "GET access/declarations": accessUsers, "POST access/check": accessUsers,
	"GET audit": "auditor", "GET audit/key": "auditor", "GET audit/search": "auditor",
	"GET backup": "backup", "GET usage": "operator auditor",

	"GET usage/prefix": "program", "GET quotas": allSubjects,

	"POST undo/locate": "program", "POST undo/hold": "program", "POST undo/read": "program", "POST undo/write": "program",

	"GET kms/status": "kms", "POST kms/encrypt": "kms", "POST kms/decrypt": "kms", "POST kms/certificate": "kms",

	"GET connections": caReaders, "GET credentials": caReaders, "GET cluster-secret": caReaders,
	"GET ca/grants": caReaders, "GET ca/rotation": caReaders, "GET ca/authorities": caReaders,
	"GET ca/log/head": caReaders, "GET ca/log/entries": caReaders, "POST ca/log/find": caReaders,
	"GET CA": caReaders, "GET CA/spiffe": caReaders, "GET CA/certs": caReaders, "GET CA/certs/search": caReaders,
	"GET CA/crl": caReaders, "GET CA/acme": caReaders, "GET CA/est": caReaders, "GET CA/rotation": caReaders,
	"POST CA/policy/try": caReaders, "POST CA/revoke/try": caReaders, "GET CA/certs/{id}": caReaders,
	"GET ca/certificates": caReaders, "POST ca/certificates/find": caReaders,

	"POST ca/authorities": caOperator, "POST ca/grants/{id}/revoke": caOperator, "POST ca/grants/{id}/certificates": caOperator,
	"POST credentials/revoke": caOperator, "POST CA/confirm": caOperator,
	"POST CA/accept": caOperator, "POST CA/policy": caOperator, "POST CA/delta": caOperator, "POST CA/end": caOperator,
	"POST CA/sign": caOperator, "POST CA/revoke": caOperator, "POST CA/grants": caOperator, "POST CA/rotation": caOperator,
	"POST CA/acme": caOperator, "POST CA/acme/keys": caOperator, "POST CA/est": caOperator,
	"GET CA/swarm-root": caOperator, "POST CA/swarms/{id}": caOperator,
}

// roleFixture serves all admin routes of one member to the caller in who.
type roleFixture struct {
	who     policy.Principal
	callers map[string]policy.Principal
	api     *API
	mux     http.Handler
	bodies  map[string]string // for routes that validate the body before they check the permission
}

func newRoleFixture(t *testing.T) *roleFixture {
	first, _ := fuzzAPI(t, onemember.Now)
	o, system := first.o, policy.NewSystem("test")
	c, admin := o.Core, o.Principal(t.Context())
	f := &roleFixture{callers: map[string]policy.Principal{"nobody": {}}}
	_, log := onemember.StartAfter(t, nil, onemember.Now)
	o.Principal = func(context.Context) policy.Principal { return f.who }
	o.Backups = backup.New(backup.Options{Core: c, Replica: log, System: system, Secrets: plainSecrets{}, Now: o.Now, Log: o.Log})
	o.ACME = acme.New(acme.Options{Authority: o.Authority, Core: c, System: system, Secrets: plainSecrets{}, Log: o.Log, Env: authn.Env{Now: o.Now, Rand: strings.NewReader(strings.Repeat("r", 1<<16)), Log: o.Log}})
	o.Subjects = subjects.New(subjects.Options{Mode: config.ModeServer, Core: c, Authority: o.Authority, Backups: o.Backups})
	o.Connected = func(context.Context) (*admintypes.Connected, error) { return &admintypes.Connected{}, nil }
	o.Usage = func(context.Context) (admintypes.Usage, error) { return admintypes.Usage{}, nil }
	o.SecretReplaced = func(context.Context) (admintypes.SecretRotation, error) { return admintypes.SecretRotation{}, nil }
	o.ReplaceSecret = func(ctx context.Context, _ policy.Principal) (admintypes.SecretRotation, error) {
		return o.SecretReplaced(ctx)
	}
	o.Seal = func(context.Context, policy.Principal, admintypes.SealRequest) (admintypes.SealState, error) {
		return admintypes.SealState{}, nil
	}
	// Package node authorizes these three routes. The script access.txt in package cli tests that.
	o.Status = func(ctx context.Context, who policy.Principal) (*admintypes.Status, error) {
		return nil, c.Permit(who, policy.StatusRead)
	}
	o.WatchRelative = func(ctx context.Context, who policy.Principal, _ string) error {
		_, err := o.Core.ReadOnly(ctx, who, 0)
		return err
	}
	o.SetReadOnly = func(ctx context.Context, who policy.Principal, _ admintypes.ReadOnlyChange) (admintypes.ReadOnlyAnswer, error) {
		index, err := c.MakeWritable(ctx, who, onemember.Cluster, state.ReadOnly{})
		return admintypes.ReadOnlyAnswer{Index: index}, err
	}
	o.Join = func(_ context.Context, who policy.Principal, _ string, _ func(admintypes.JoinedAnswer)) error {
		return c.Permit(who, policy.JoinManage)
	}
	o.Keys = kmskeys.New(kmskeys.Options{Core: c, System: system, Now: o.Now, Log: o.Log})
	f.api = New(o)
	f.mux = f.api.AdminHandler(api.Server)

	for _, name := range strings.Fields(allSubjects + " kms agent stranger") {
		role := map[string]policy.Role{"kms": policy.RoleKMS, "agent": policy.RoleAgent}[name]
		f.callers[name] = policy.NewHolder(name, policy.Certificate{Issuer: "bb", Serial: "02"}, max(role, policy.RoleClient), false)
		add := admintypes.AccessAdd{Name: name, Roles: []string{name}}
		switch name {
		case "stranger":
			continue
		case "program":
			add.Permissions = admintypes.Permissions{Rules: []admintypes.Rule{{Space: "etcd", Prefix: true, Access: "write"}, {Space: "operator", Access: "write"}}}
		}
		if _, err := o.Subjects.Add(t.Context(), admin, add); err != nil {
			t.Fatal(err)
		}
	}
	chain, err := json.Marshal(admintypes.AcceptBody{Chain: string(certs.EncodeCertificates(o.Authority.ClusterIssuers.Root()))})
	if err != nil {
		t.Fatal(err)
	}
	f.bodies = map[string]string{
		"POST CA/accept": string(chain), "POST CA/rotation": `{"step":"cancel"}`, "POST ca/rotation": `{"step":"stage"}`,
		"POST credentials/revoke": `{"id":"acme-key/web/x"}`,
	}
	return f
}

// denied sends a request as who, and reports whether it is refused for lack of a permission. A
// handler that panics has passed its check and reached a component that the fixture omits.
func (f *roleFixture) denied(t *testing.T, who, method, path, body string) (denied bool) {
	defer func() { denied = recover() == nil && denied }()
	f.who = f.callers[who]
	w := httptest.NewRecorder()
	f.mux.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, admintypes.AdminPrefix+path, strings.NewReader(body)))
	return w.Code == http.StatusForbidden && strings.Contains(w.Body.String(), `"error":"permission denied"`)
}

func TestRolesOnEveryRoute(t *testing.T) {
	t.Parallel()
	f := newRoleFixture(t)
	seen := map[string]bool{}
	for _, spec := range api.Routes() {
		if spec.Modes&api.Server == 0 {
			continue
		}
		method, path, _ := strings.Cut(strings.Replace(spec.Pattern(), admintypes.AdminPrefix, "", 1), " ")
		route := method + " " + strings.Replace(path, "ca/authorities/{name}", "CA", 1)
		seen[route] = true
		for name, who := range f.callers {
			action := spec.Permission.Action(api.Server)
			if slices.Contains(keyRoutes, route) {
				break
			}
			if stated := action == policy.NoAction || f.api.o.Core.Allows(who, action); stated != slices.Contains(strings.Fields(routeCallers[route]), name) {
				t.Errorf("%s as %s: the table states admitted = %v, but routeCallers does not", route, name, stated)
			}
		}
		body, ok := f.bodies[route]
		if !ok {
			body = "{}"
		}
		if route == "GET follow" {
			path += "?cluster=0&after=0&term=0"
		}
		for _, name := range []string{"web", "admin", "client", "member", "agent", "kms", "root", "services", "client.0", "services.0"} {
			allowed := routeCallers[route]
			if name != "web" && allowed == caOperator {
				allowed = "" // only admins use the built-in issuers and roots
			}
			for who := range f.callers {
				target := strings.NewReplacer("{name}", name, "{id}", "0123456789abcdef").Replace(path)
				if want := !slices.Contains(strings.Fields(allowed), who); f.denied(t, who, method, target, body) != want {
					t.Errorf("%s %s as %s: want denied = %v", method, target, who, want)
				}
			}
			if !strings.Contains(path, "{name}") {
				break
			}
		}
	}
	for route := range routeCallers {
		if !seen[route] {
			t.Errorf("the route %s does not exist", route)
		}
	}
}

// TestRolesAndParameters covers the routes whose permission depends on their parameters.
func TestRolesAndParameters(t *testing.T) {
	t.Parallel()
	f := newRoleFixture(t)
	for _, c := range []struct{ who, method, path, body string }{
		{"backup", "GET", "backup?recipient=age1x", ""},
		{"backup", "GET", "backup?recipient=&local=true", ""},
		{caOperator, "POST", "credentials/revoke", `{"id":"join-token/0123456789abcdef"}`},
		{caOperator, "POST", "credentials/revoke", `{"id":"acme-account/admin/x","certificates":true}`},
		{"operator", "POST", "credentials/revoke", `{"id":"acme-account/web/x","certificates":true}`},
		{"operator", "POST", "standbys/forget", `{"standby":"former"}`},
	} {
		if !f.denied(t, c.who, c.method, c.path, c.body) {
			t.Errorf("%s may %s %s %s", c.who, c.method, c.path, c.body)
		}
	}
}
