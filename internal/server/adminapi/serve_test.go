package adminapi

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// request sends an empty request for a route. A handler that panics has reached a component that the
// test omits, which leaves the status 200.
func request(t *testing.T, h http.Handler, s *api.Spec) (w *httptest.ResponseRecorder) {
	defer func() { _ = recover() }()
	w = httptest.NewRecorder()
	path := strings.NewReplacer("{name}", "web", "{id}", "1", "{file}", "web.crl").Replace(s.Path)
	h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), s.Method, path, strings.NewReader("{}")))
	return w
}

func consulHandler(o *Options) http.Handler {
	m := newMux(api.Consul, o)
	return ConsulHandler(m.identify, m.member)
}

type unusedKeyring struct{ keyring }

func (unusedKeyring) Root() string { return "" }

func TestEachModeServesExactlyItsRoutes(t *testing.T) {
	t.Parallel()
	a := newRoleFixture(t).api
	for mode, h := range map[api.Mode]http.Handler{
		api.Server: a.AdminHandler(api.Server), api.Etcd: a.AdminHandler(api.Etcd), api.Consul: consulHandler(&a.o),
		api.Public: a.PublicHandler(), api.HostSocket: WithHost(nil, http.NotFoundHandler()),
		api.SealSocket: SealHandler("", nil, LocalKeyring{Dir: unusedKeyring{}, Principal: a.o.Principal}),
	} {
		for _, s := range api.Routes() {
			w, refusal := request(t, h, s), httptest.NewRecorder()
			writeFault(refusal, s.Unavailable(mode))
			err := admintypes.DecodeFault(w.Code, w.Body.Bytes())
			refused := w.Body.String() == refusal.Body.String() || w.Code == http.StatusMethodNotAllowed ||
				errors.Is(err, admintypes.ErrNoRoute) || errors.Is(err, admintypes.ErrSealOnly)
			if want := s.Modes&mode == 0; refused != want {
				t.Errorf("%s on %s: got %d %s, want unavailable = %v", s.Pattern(), mode, w.Code, w.Body, want)
			}
		}
	}
}

// Released clients choose their fallback by the status and the reason.
func TestOtherModesKeepStatusAndReason(t *testing.T) {
	t.Parallel()
	a := newRoleFixture(t).api
	etcd, consul := a.AdminHandler(api.Etcd), consulHandler(&a.o)
	for _, c := range []struct {
		h      http.Handler
		route  *api.Spec
		status int
		want   string
	}{
		{etcd, api.KMSStatus.Spec, 403, `"permission denied","hint":"GET /holdfast/v1/kms/status is not available`},
		{etcd, api.OwnTrust.Spec, 501, pkitypes.ErrNoAuthority.Reason},
		{etcd, api.Seal.Spec, 501, "--admin-socket"},
		{consul, api.ListCAs.Spec, 404, `"error":"","hint":"GET /holdfast/v1/ca/authorities is not available`},
		{consul, api.ShowSelf.Spec, 501, admintypes.ErrConsulAgent.Reason},
		{consul, api.JoinCluster.Spec, 501, "retry_join"},
	} {
		if w := request(t, c.h, c.route); w.Code != c.status || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s: got %d %s, want %d with %s", c.route.Name, w.Code, w.Body, c.status, c.want)
		}
	}
}

func TestRouteWithoutPermissionCannotBeRegistered(t *testing.T) {
	t.Parallel()
	for name, p := range map[string]api.Permission{
		"no permission":                           {},
		"a check without an action":               {InHandler: true, Note: "Admins are admitted."},
		"a permission that no etcd user can have": api.ListCAs.Permission,
	} {
		t.Run(name, func(t *testing.T) {
			defer func() {
				if recover() == nil {
					t.Error("the route was registered")
				}
			}()
			spec := &api.Spec{Method: http.MethodGet, Path: "/x", Modes: api.Etcd, Permission: p}
			serve(newMux(api.Etcd, nil), api.Route[api.None, api.Empty]{Spec: spec}, nil)
		})
	}
}
