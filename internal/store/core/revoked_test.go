package core

import (
	"strconv"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// TestImportedRevocationsAreCounted: only many revocations of an import go without an event each, and all cut their connections.
func TestImportedRevocationsAreCounted(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		row     string
		revoked int
		counted bool
	}{{"import/web", 11, true}, {"import/web", 10, false}, {"changed/aa", 11, false}} {
		told := 0
		m := start(t, func(o *Options) { o.OnRevoked = func(certs []policy.Certificate) { told += len(certs) } })
		var ops []state.Op
		for i := range c.revoked {
			ops = append(ops, state.Op{Put: &state.Put{Space: mvcc.SpaceCA, Key: state.RevokedKey(policy.Certificate{Issuer: "aa", Serial: strconv.Itoa(i)})}})
		}
		ops = append(ops, state.Op{Put: &state.Put{Space: mvcc.SpaceCA, Key: []byte(c.row)}})
		_, err := m.Txn(m.ctx, m.system, &state.Txn{Space: mvcc.SpaceCA, Success: ops}, false)
		must(t, err)
		each, counted := m.audit.has("certificate revoked", outcomeDone), m.audit.has("revocations imported", outcomeDone)
		if told != c.revoked || each == c.counted || counted != c.counted {
			t.Errorf("%+v: told %d, an event each %t, counted %t", c, told, each, counted)
		}
	}
}
