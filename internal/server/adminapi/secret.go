package adminapi

import (
	"context"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/policy"
)

// serveReplaceSecret rotates the cluster secret.
func (a *API) serveReplaceSecret(w http.ResponseWriter, r *http.Request) {
	var body struct{}
	if !readJSON(w, r, &body) {
		return
	}
	a.answerSecret(w, r, func(ctx context.Context) (admintypes.SecretRotation, error) {
		who := a.o.Principal(ctx)
		if err := a.o.Authority.Administer(who, policy.KeyRotate, "cluster secret replace", ""); err != nil {
			return admintypes.SecretRotation{}, err
		}
		return a.o.ReplaceSecret(ctx, who)
	})
}

func (a *API) serveSecretReplaced(w http.ResponseWriter, r *http.Request) {
	a.answerSecret(w, r, func(ctx context.Context) (admintypes.SecretRotation, error) {
		if err := a.o.Authority.MayRead(a.o.Principal(ctx)); err != nil {
			return admintypes.SecretRotation{}, err
		}
		return a.o.SecretReplaced(ctx)
	})
}

func (a *API) answerSecret(w http.ResponseWriter, r *http.Request, f func(context.Context) (admintypes.SecretRotation, error)) {
	if a.o.ReplaceSecret == nil {
		answerJSON(w, nil, pkitypes.ErrNoAuthority)
		return
	}
	answer, err := f(r.Context())
	answerJSON(w, answer, err)
}
