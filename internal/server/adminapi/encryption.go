package adminapi

import (
	"fmt"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

func serveEncryption(m *mux) {
	serve(m, api.EncryptionStatus, func(c *call, _ api.None) (admintypes.EncryptionStatus, error) {
		e, err := c.Core.Encryption.Encryption(c.ctx, c.who)
		if err != nil || e == nil {
			return admintypes.EncryptionStatus{}, err
		}
		return DescribeEncryption(e), nil
	})
	serve(m, api.AuditEncryption, func(c *call, b admintypes.StepRequest) (admintypes.Step, error) {
		step, err := c.Core.Encryption.AuditEncryption(c.ctx, c.who, b.From, b.Revision)
		return stepOf(step), err
	})
	serve(m, api.Reencrypt, func(c *call, b admintypes.StepRequest) (admintypes.Step, error) {
		if b.Revision != 0 {
			return admintypes.Step{}, pkitypes.ErrBadRequest.WithHint("re-encryption always uses the latest revision: omit the revision field")
		}
		step, err := c.Core.Encryption.Reencrypt(c.ctx, c.who, b.From)
		return stepOf(step), err
	})
	serve(m, api.StoredValue, func(c *call, b admintypes.StoredRequest) (admintypes.Stored, error) {
		kv, err := c.Core.Encryption.Stored(c.ctx, c.who, b.Key)
		if err != nil {
			return admintypes.Stored{}, err
		}
		if kv == nil {
			return admintypes.Stored{}, fault.New(fault.NotFound, "no such key")
		}
		return admintypes.Stored{Value: kv.Value, Revision: kv.ModRevision, Version: kv.Version}, nil
	})
	serve(m, api.ForgetEncryption, func(c *call, _ api.Empty) (api.Empty, error) {
		return api.Empty{}, c.Keys.ForgetEncryption(c.ctx, c.who)
	})
	serve(m, api.ForgetEncryptionKeys, func(c *call, _ api.Empty) (api.Empty, error) {
		return api.Empty{}, c.Keys.ForgetEncryptionKeys(c.ctx, c.who)
	})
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
