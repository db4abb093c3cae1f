package core

import (
	"context"

	"holdfast.dev/holdfast/internal/security/policy"
)

// CountKMSObjects returns, for each of the given KMS keys, the number of current values that
// kube-apiserver encrypted with the key. The counts include all writes that completed before the
// call.
func (e *Encryption) CountKMSObjects(ctx context.Context, who policy.Principal, ids []string) (map[string]int64, error) {
	if err := e.mayManage(ctx, who, "encryption audit"); err != nil {
		return nil, err
	}
	if err := e.checkRead(ctx, false); err != nil {
		return nil, err
	}
	counts := map[string]int64{}
	for _, id := range ids {
		counts[id] = 0
	}
	for from := []byte(nil); ; {
		g := e.acquire()
		next, err := g.machine.CountKMSObjects(from, counts)
		g.release()
		if err != nil || next == nil {
			return counts, err
		}
		if err := e.checkRunning(ctx); err != nil {
			return nil, err
		}
		from = next
	}
}
