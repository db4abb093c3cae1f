package adminapi

import (
	"context"
	"encoding/json"
	"net/http"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
)

// Prefixes of the paths that KeyAPI serves.
const (
	KeyPrefix        = AdminPrefix + "kms/"
	EncryptionPrefix = AdminPrefix + "encryption/"
)

const maxKeyBody = 64 << 10

// KeyOptions are the options of a KeyAPI; all are required.
type KeyOptions struct {
	Keys *authority.Keys
	Core *core.Core
	// Principal returns the principal of a request's connection.
	Principal func(context.Context) policy.Principal
}

// KeyAPI is the key management behind `holdfast kms`, and the administration of the encryption configuration.
type KeyAPI struct{ o KeyOptions }

// NewKeyAPI returns the key management of a member.
func NewKeyAPI(o KeyOptions) *KeyAPI { return &KeyAPI{o: o} }

// Plain contains a plaintext, which is a secret.
type Plain struct {
	Plaintext []byte `json:"plaintext"`
}

// Handler serves, on the data listeners:
//
//	GET  kms/status       -> authority.KeyStatus
//	POST kms/encrypt      Plain -> authority.Sealed
//	POST kms/decrypt      authority.Sealed -> Plain
//	POST kms/rotate       {} -> authority.KeyStatus            (admin)
//	POST kms/certificate  authority.EnrolRequest -> authority.EnrolAnswer   (admin; a holder of the role for its own name)
//
// and the paths in handleEncryption.
func (a *KeyAPI) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+KeyPrefix+"status", func(w http.ResponseWriter, r *http.Request) {
		answer, err := a.o.Keys.Status(r.Context(), a.o.Principal(r.Context()))
		answerJSON(w, answer, err)
	})
	handle(a, mux, KeyPrefix+"encrypt", func(ctx context.Context, who policy.Principal, r Plain) (authority.Sealed, error) {
		return a.o.Keys.Encrypt(ctx, who, r.Plaintext)
	})
	handle(a, mux, KeyPrefix+"decrypt", func(ctx context.Context, who policy.Principal, r authority.Sealed) (Plain, error) {
		plain, err := a.o.Keys.Decrypt(ctx, who, r)
		return Plain{plain}, err
	})
	handle(a, mux, KeyPrefix+"rotate", func(ctx context.Context, who policy.Principal, _ struct{}) (authority.KeyStatus, error) {
		return a.o.Keys.Rotate(ctx, who)
	})
	handle(a, mux, KeyPrefix+"certificate", a.o.Keys.Enrol)
	a.handleEncryption(mux)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "no-store")
		mux.ServeHTTP(w, r)
	})
}

// handle serves one POST with a JSON body.
func handle[Req, Answer any](a *KeyAPI, mux *http.ServeMux, path string, f func(context.Context, policy.Principal, Req) (Answer, error)) {
	mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
		var req Req
		dec := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxKeyBody))
		dec.DisallowUnknownFields()
		if err := dec.Decode(&req); err != nil {
			answerJSON(w, nil, authority.ErrBadRequest.WithHint("the body: %v", err))
			return
		}
		answer, err := f(r.Context(), a.o.Principal(r.Context()), req)
		answerJSON(w, answer, err)
	})
}
