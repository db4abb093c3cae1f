package adminapi

import (
	"context"
	"encoding/json"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
)

const maxKeyBody = 64 << 10

// KeyOptions configure a KeyAPI. All fields are required.
type KeyOptions struct {
	Keys *kmskeys.Keys
	Core *core.Core
	// Principal returns the principal of a request's connection.
	Principal func(context.Context) policy.Principal
}

// KeyAPI serves the key management operations used by `holdfast kms`, and the admin routes for the
// encryption configuration.
type KeyAPI struct{ o KeyOptions }

// NewKeyAPI returns the key management API of a member.
func NewKeyAPI(o KeyOptions) *KeyAPI { return &KeyAPI{o: o} }

// Handler serves these routes on the data listeners:
//
//	GET  kms/status       -> pkitypes.KeyStatus
//	POST kms/encrypt      Plain -> pkitypes.Sealed
//	POST kms/decrypt      pkitypes.Sealed -> Plain
//	POST kms/rotate       {} -> pkitypes.KeyStatus            (admin)
//	GET  kms/keys         -> pkitypes.KeyList                 (admin)
//	POST kms/disable      pkitypes.DisableKeyRequest -> pkitypes.KeyChange   (admin)
//	POST kms/enable       pkitypes.EnableKeyRequest -> pkitypes.KeyEnabling  (admin)
//	POST kms/certificate  pkitypes.EnrolRequest -> pkitypes.EnrolResponse   (admin, or a holder of the role for its own name)
//
// It also serves the routes listed at handleEncryption.
func (a *KeyAPI) Handler() http.Handler {
	mux := a.routes()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "no-store")
		mux.ServeHTTP(w, r)
	})
}

func (a *KeyAPI) routes() *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+admintypes.KeyPrefix+"status", func(w http.ResponseWriter, r *http.Request) {
		answer, err := a.o.Keys.Status(r.Context(), a.o.Principal(r.Context()))
		answerJSON(w, answer, err)
	})
	handle(a, mux, admintypes.KeyPrefix+"encrypt", func(ctx context.Context, who policy.Principal, r admintypes.Plain) (pkitypes.Sealed, error) {
		return a.o.Keys.Encrypt(ctx, who, r.Plaintext)
	})
	handle(a, mux, admintypes.KeyPrefix+"decrypt", func(ctx context.Context, who policy.Principal, r pkitypes.Sealed) (admintypes.Plain, error) {
		plain, err := a.o.Keys.Decrypt(ctx, who, r)
		return admintypes.Plain{Plaintext: plain}, err
	})
	handle(a, mux, admintypes.KeyPrefix+"rotate", func(ctx context.Context, who policy.Principal, _ struct{}) (pkitypes.KeyStatus, error) {
		return a.o.Keys.Rotate(ctx, who)
	})
	mux.HandleFunc("GET "+admintypes.KeyPrefix+"keys", func(w http.ResponseWriter, r *http.Request) {
		answer, err := a.o.Keys.List(r.Context(), a.o.Principal(r.Context()))
		answerJSON(w, answer, err)
	})
	handle(a, mux, admintypes.KeyPrefix+"disable", a.o.Keys.Disable)
	handle(a, mux, admintypes.KeyPrefix+"enable", a.o.Keys.Enable)
	handle(a, mux, admintypes.KeyPrefix+"certificate", a.o.Keys.Enrol)
	a.handleEncryption(mux)
	return mux
}

// handle registers a POST route that takes a JSON body.
func handle[Req, Answer any](a *KeyAPI, mux *http.ServeMux, path string, f func(context.Context, policy.Principal, Req) (Answer, error)) {
	mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
		var req Req
		dec := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxKeyBody))
		dec.DisallowUnknownFields()
		if err := dec.Decode(&req); err != nil {
			answerJSON(w, nil, pkitypes.ErrBadRequest.WithHint("invalid request body: %v", err))
			return
		}
		answer, err := f(r.Context(), a.o.Principal(r.Context()), req)
		answerJSON(w, answer, err)
	})
}
