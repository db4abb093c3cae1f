package adminapi

import (
	"context"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/subjects"
	"holdfast.dev/holdfast/internal/store/core"
)

// serveAccess registers these admin routes:
//
//	GET  access?name=NAME   AccessList; without a name, all identities
//	GET  access/self        AccessSelf; needs no permission
//	POST access/add         AccessAdd -> AccessAdded
//	POST access/remove      AccessRemove -> AccessRemoved
//	POST access/check       AccessCheck -> AccessDecision
func serveAccess(mux *http.ServeMux, principal func(context.Context) policy.Principal, s *subjects.Service) {
	mux.HandleFunc("GET "+admintypes.AdminPrefix+admintypes.PathAccess, func(w http.ResponseWriter, r *http.Request) {
		list, err := s.List(r.Context(), principal(r.Context()), r.URL.Query().Get("name"))
		answerJSON(w, list, err)
	})
	mux.HandleFunc("GET "+admintypes.AdminPrefix+admintypes.PathAccessSelf, func(w http.ResponseWriter, r *http.Request) {
		self, err := s.Self(r.Context(), principal(r.Context()))
		answerJSON(w, self, err)
	})
	servePost(mux, admintypes.PathAccessAdd, principal, s.Add)
	servePost(mux, admintypes.PathAccessRemove, principal, s.Remove)
	servePost(mux, admintypes.PathAccessCheck, principal, s.Check)
}

// serveConsulAccess registers the routes of serveAccess on a Consul agent, which serves only checks.
func serveConsulAccess(mux *http.ServeMux, principal func(context.Context) policy.Principal, member func() (*core.Core, error), listPolicy func() bool) {
	refuse := func(w http.ResponseWriter, _ *http.Request) { writeFault(w, admintypes.ErrConsulAgent) }
	mux.HandleFunc(admintypes.AdminPrefix+admintypes.PathAccess, refuse)
	mux.HandleFunc(admintypes.AdminPrefix+admintypes.PathAccess+"/", refuse)
	servePost(mux, admintypes.PathAccessCheck, principal, func(ctx context.Context, who policy.Principal, r admintypes.AccessCheck) (*admintypes.AccessDecision, error) {
		c, err := member()
		if err != nil {
			return nil, err
		}
		return subjects.New(subjects.Options{Mode: config.ModeConsul, Core: c, ListPolicy: listPolicy()}).Check(ctx, who, r)
	})
}

// servePost registers an admin route that takes and returns JSON.
func servePost[Body, Answer any](mux *http.ServeMux, path string, principal func(context.Context) policy.Principal, f func(context.Context, policy.Principal, Body) (Answer, error)) {
	mux.HandleFunc("POST "+admintypes.AdminPrefix+path, func(w http.ResponseWriter, r *http.Request) {
		var body Body
		if readJSON(w, r, &body) {
			answer, err := f(r.Context(), principal(r.Context()), body)
			answerJSON(w, answer, err)
		}
	})
}
