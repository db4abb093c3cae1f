package subjects

import (
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzPermission checks that every accepted question is well formed. policy.Decide denies a
// malformed question even for an admin, which would be reported as a missing permission.
func FuzzPermission(f *testing.F) {
	f.Add("write", "/web/a", false)
	f.Add("read", "etcd:", true)
	f.Add("list", "consul-kv:config/", true)
	f.Add("write", "node:n1", false)
	f.Add("read", "operator:", false)
	f.Add("read", "internal:x", false)
	f.Add("do", "backup-take", false)
	f.Add("do", "nothing", false)
	f.Add("browse", "\xff\xff", true)
	admin := policy.NewHolder("admin", policy.Certificate{}, policy.RoleAdmin, false)
	f.Fuzz(func(t *testing.T, verbText, text string, prefix bool) {
		fuzztest.Limit(t, len(verbText)+len(text))
		verb, r, err := parsePermission(verbText, text, prefix, config.ModeServer)
		if err != nil {
			return
		}
		if r.Space == policy.Internal || !policy.Decide(&policy.View{}, &admin, verb, &r).Allowed {
			t.Errorf("%q %q became the malformed question %v %+v", verbText, text, verb, r)
		}
	})
}
