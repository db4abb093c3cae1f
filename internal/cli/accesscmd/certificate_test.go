package accesscmd

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

func TestLifetimeFitsTheIssuer(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	rules, _, _ := certs.RolePolicy(policy.RoleClient, "client")

	for left, want := range map[time.Duration]time.Duration{5000 * day: 397 * day, 200*day + time.Hour: 199 * day, 30 * day: 0, -day: 0} {
		issuer := pkitypes.Info{Policy: rules, NotAfter: new(now.Add(left))}
		if got := longestLifetime(&issuer, now); got != want {
			t.Errorf("with %s left, the lifetime is %s, want %s", left, got, want)
		}
	}
}
