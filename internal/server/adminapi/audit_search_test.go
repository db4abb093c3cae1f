package adminapi

import (
	"errors"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
)

func TestAuditSearchIsRecordedPerCaller(t *testing.T) {
	t.Parallel()
	holder := func(name, serial string) policy.Principal {
		return policy.NewHolder(name, policy.Certificate{Issuer: "aa", Serial: serial}, policy.RoleClient, false)
	}
	ann, full := holder("ann", "01"), errors.New("the disk is full")
	var s auditSearch
	for i, c := range []struct {
		who      policy.Principal
		after    time.Duration
		err      error
		recorded bool
	}{
		{ann, 0, full, true}, // a failure does not count
		{ann, 0, nil, true},
		{ann, auditSearchInterval - 1, nil, false},
		{holder("bob", "02"), auditSearchInterval - 1, nil, true},
		{holder("ann", "03"), auditSearchInterval - 1, nil, true},
		{ann, auditSearchInterval, nil, true},
	} {
		recorded := false
		err := s.once(c.who, time.Unix(0, 0).Add(c.after), func() error { recorded = true; return c.err })
		if recorded != c.recorded || err != c.err {
			t.Errorf("search %d: recorded = %v, %v", i, recorded, err)
		}
	}
}
