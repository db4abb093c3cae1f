package adminapi

import (
	"context"
	"fmt"
	"net/http"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// EncryptionStatus describes the encryption configuration in force.
type EncryptionStatus struct {
	Declared bool   `json:"declared"`         // a configuration was declared at some time
	InForce  int64  `json:"inForce"`          // revision of the one in force; 0: none
	Member   string `json:"member,omitempty"` // the member that declared it
	Members  int    `json:"members"`          // number of members that declare a configuration
	Same     int    `json:"same"`             // number of members that declare the one in force
	Prefix   string `json:"prefix,omitempty"` // of the keys that it covers
	Failure  string `json:"failure,omitempty"`
}

// StepRequest is the request for one step of an audit or re-encryption. The step starts at a key (empty: at the first) and reads at a
// revision (0: the newest).
type StepRequest struct {
	From     []byte `json:"from,omitempty"`
	Revision int64  `json:"revision,omitempty"`
}

// Step is the result of one step.
type Step struct {
	InForce  int64   `json:"inForce"`
	Revision int64   `json:"revision"`
	Next     []byte  `json:"next,omitempty"` // empty: this was the last step
	Keys     int64   `json:"keys"`
	Counts   []Count `json:"counts"`
	Written  int64   `json:"written,omitempty"`
	Changed  int64   `json:"changed,omitempty"`
}

// Count counts the keys of one resource that are encrypted with the same key.
type Count struct {
	Resource string `json:"resource,omitempty"`
	Stored   string `json:"stored"`
	Stale    bool   `json:"stale,omitempty"`
	Foreign  bool   `json:"foreign,omitempty"` // encrypted by a client, and stored unchanged
	Failure  string `json:"failure,omitempty"`
	Keys     int64  `json:"keys"`
	Example  []byte `json:"example,omitempty"`
}

// StoredRequest is the request for a key with its value as stored.
type StoredRequest struct {
	Key []byte `json:"key"`
}

// Stored is a key with its value as stored, without decrypting it.
type Stored struct {
	Value    []byte `json:"value"`
	Revision int64  `json:"revision"`
	Version  int64  `json:"version"`
}

// handleEncryption serves, to the admin:
//
//	GET  encryption/status   -> EncryptionStatus
//	POST encryption/audit    StepRequest -> Step
//	POST encryption/rewrite  StepRequest -> Step
//	POST encryption/stored   StoredRequest -> Stored
//	POST encryption/forget   {} -> {}: deletes the record that a configuration was ever declared
//	POST encryption/forget-keys   {} -> {}: forgets the names of keys that are not in force
func (a *KeyAPI) handleEncryption(mux *http.ServeMux) {
	mux.HandleFunc("GET "+EncryptionPrefix+"status", func(w http.ResponseWriter, r *http.Request) {
		answer, err := a.encryptionStatus(r.Context(), a.o.Principal(r.Context()))
		answerJSON(w, answer, err)
	})
	handle(a, mux, EncryptionPrefix+"audit", func(ctx context.Context, who policy.Principal, r StepRequest) (Step, error) {
		step, err := a.o.Core.Encryption.AuditEncryption(ctx, who, r.From, r.Revision)
		return stepOf(step), err
	})
	handle(a, mux, EncryptionPrefix+"rewrite", func(ctx context.Context, who policy.Principal, r StepRequest) (Step, error) {
		if r.Revision != 0 {
			return Step{}, authority.ErrBadRequest.WithHint("re-encryption works on the newest revision: leave revision out")
		}
		step, err := a.o.Core.Encryption.Reencrypt(ctx, who, r.From)
		return stepOf(step), err
	})
	handle(a, mux, EncryptionPrefix+"stored", func(ctx context.Context, who policy.Principal, r StoredRequest) (Stored, error) {
		kv, err := a.o.Core.Encryption.Stored(ctx, who, r.Key)
		if err != nil {
			return Stored{}, err
		}
		if kv == nil {
			return Stored{}, fault.New(fault.NotFound, "no such key")
		}
		return Stored{Value: kv.Value, Revision: kv.ModRevision, Version: kv.Version}, nil
	})
	handle(a, mux, EncryptionPrefix+"forget", func(ctx context.Context, who policy.Principal, _ struct{}) (struct{}, error) {
		return struct{}{}, a.o.Keys.ForgetEncryption(ctx, who)
	})
	handle(a, mux, EncryptionPrefix+"forget-keys", func(ctx context.Context, who policy.Principal, _ struct{}) (struct{}, error) {
		return struct{}{}, a.o.Keys.ForgetEncryptionKeys(ctx, who)
	})
}

func (a *KeyAPI) encryptionStatus(ctx context.Context, who policy.Principal) (EncryptionStatus, error) {
	e, err := a.o.Core.Encryption.Encryption(ctx, who)
	if err != nil || e == nil {
		return EncryptionStatus{}, err
	}
	return DescribeEncryption(e), nil
}

// DescribeEncryption translates e.
func DescribeEncryption(e *state.Encryption) EncryptionStatus {
	out := EncryptionStatus{Declared: true, InForce: e.Epoch, Members: e.Declared, Same: e.Same}
	if e.Epoch != 0 {
		out.Member = fmt.Sprintf("%016x", e.Member)
	}
	if e.Set != nil {
		out.Prefix = string(e.Set.Prefix())
	}
	if e.Err != nil {
		out.Failure = e.Err.Error()
	}
	return out
}

func stepOf(step *core.EncryptionStep) Step {
	if step == nil {
		return Step{}
	}
	out := Step{InForce: step.Epoch, Revision: step.Revision, Next: step.Next, Keys: step.Keys, Counts: []Count{}, Written: step.Written, Changed: step.Changed}
	for _, c := range step.Counts {
		out.Counts = append(out.Counts, Count(c))
	}
	return out
}
