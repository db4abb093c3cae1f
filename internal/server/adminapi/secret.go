package adminapi

import (
	"context"
	"net/http"
	"time"

	"holdfast.dev/holdfast/internal/pki/authority"
)

// SecretRotation tells how far the replacement of the cluster secret is.
type SecretRotation struct {
	Since *time.Time `json:"since,omitempty"` // nil: it has never been replaced
	By    string     `json:"by,omitempty"`
	Done  bool       `json:"done"`           // nothing in the present state is sealed under a former one
	Away  []string   `json:"away,omitempty"` // members that do not answer: they get the new one when they are back
}

// serveReplaceSecret gives the members a new cluster secret.
func (a *API) serveReplaceSecret(w http.ResponseWriter, r *http.Request) {
	var body struct{}
	if !readJSON(w, r, &body) {
		return
	}
	a.answerSecret(w, r, func(ctx context.Context) (SecretRotation, error) {
		who := a.o.Principal(ctx)
		if err := a.o.Authority.Administer(who, "cluster secret replace", ""); err != nil {
			return SecretRotation{}, err
		}
		return a.o.ReplaceSecret(ctx, who)
	})
}

func (a *API) serveSecretReplaced(w http.ResponseWriter, r *http.Request) {
	a.answerSecret(w, r, func(ctx context.Context) (SecretRotation, error) {
		if err := a.o.Authority.MayRead(a.o.Principal(ctx)); err != nil {
			return SecretRotation{}, err
		}
		return a.o.SecretReplaced(ctx)
	})
}

func (a *API) answerSecret(w http.ResponseWriter, r *http.Request, f func(context.Context) (SecretRotation, error)) {
	if a.o.ReplaceSecret == nil {
		answerJSON(w, nil, authority.ErrNoAuthority)
		return
	}
	answer, err := f(r.Context())
	answerJSON(w, answer, err)
}
