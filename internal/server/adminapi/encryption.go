package adminapi

import (
	"context"
	"fmt"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// handleEncryption registers these admin routes:
//
//	GET  encryption/status   -> EncryptionStatus
//	POST encryption/audit    StepRequest -> Step
//	POST encryption/rewrite  StepRequest -> Step
//	POST encryption/stored   StoredRequest -> Stored
//	POST encryption/forget   {} -> {}: deletes the record that a configuration was ever declared
//	POST encryption/forget-keys   {} -> {}: deletes the names of keys that are not in the active configuration
func (a *KeyAPI) handleEncryption(mux *http.ServeMux) {
	mux.HandleFunc("GET "+admintypes.EncryptionPrefix+"status", func(w http.ResponseWriter, r *http.Request) {
		answer, err := a.encryptionStatus(r.Context(), a.o.Principal(r.Context()))
		answerJSON(w, answer, err)
	})
	handle(a, mux, admintypes.EncryptionPrefix+"audit", func(ctx context.Context, who policy.Principal, r admintypes.StepRequest) (admintypes.Step, error) {
		step, err := a.o.Core.Encryption.AuditEncryption(ctx, who, r.From, r.Revision)
		return stepOf(step), err
	})
	handle(a, mux, admintypes.EncryptionPrefix+"rewrite", func(ctx context.Context, who policy.Principal, r admintypes.StepRequest) (admintypes.Step, error) {
		if r.Revision != 0 {
			return admintypes.Step{}, pkitypes.ErrBadRequest.WithHint("re-encryption always uses the latest revision: omit the revision field")
		}
		step, err := a.o.Core.Encryption.Reencrypt(ctx, who, r.From)
		return stepOf(step), err
	})
	handle(a, mux, admintypes.EncryptionPrefix+"stored", func(ctx context.Context, who policy.Principal, r admintypes.StoredRequest) (admintypes.Stored, error) {
		kv, err := a.o.Core.Encryption.Stored(ctx, who, r.Key)
		if err != nil {
			return admintypes.Stored{}, err
		}
		if kv == nil {
			return admintypes.Stored{}, fault.New(fault.NotFound, "no such key")
		}
		return admintypes.Stored{Value: kv.Value, Revision: kv.ModRevision, Version: kv.Version}, nil
	})
	handle(a, mux, admintypes.EncryptionPrefix+"forget", func(ctx context.Context, who policy.Principal, _ struct{}) (struct{}, error) {
		return struct{}{}, a.o.Keys.ForgetEncryption(ctx, who)
	})
	handle(a, mux, admintypes.EncryptionPrefix+"forget-keys", func(ctx context.Context, who policy.Principal, _ struct{}) (struct{}, error) {
		return struct{}{}, a.o.Keys.ForgetEncryptionKeys(ctx, who)
	})
}

func (a *KeyAPI) encryptionStatus(ctx context.Context, who policy.Principal) (admintypes.EncryptionStatus, error) {
	e, err := a.o.Core.Encryption.Encryption(ctx, who)
	if err != nil || e == nil {
		return admintypes.EncryptionStatus{}, err
	}
	return DescribeEncryption(e), nil
}

// DescribeEncryption converts e to its API representation.
func DescribeEncryption(e *state.Encryption) admintypes.EncryptionStatus {
	out := admintypes.EncryptionStatus{Declared: true, InForce: e.Epoch, Members: e.Declared, Same: e.Same}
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

func stepOf(step *core.EncryptionStep) admintypes.Step {
	if step == nil {
		return admintypes.Step{}
	}
	out := admintypes.Step{InForce: step.Epoch, Revision: step.Revision, Next: step.Next, Keys: step.Keys, Counts: []admintypes.Count{}, Written: step.Written, Changed: step.Changed}
	for _, c := range step.Counts {
		out.Counts = append(out.Counts, admintypes.Count(c))
	}
	return out
}
