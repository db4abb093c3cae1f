package core

import "holdfast.dev/holdfast/internal/security/policy"

// Allows reports whether who may perform an action. Unlike Permit, it does not write to the audit
// log and does not check whether this member's revocation data is stale.
func (b *base) Allows(who policy.Principal, right policy.Action) bool {
	return b.authorizeAction(who, right) == nil
}

// Require is like Permit, but records a refusal in the audit log as the given action.
func (b *base) Require(who policy.Principal, right policy.Action, action string) error {
	if err := b.authorizeAction(who, right); err != nil {
		b.refused(who, action, err)
		return err
	}
	return b.CheckTrust(who)
}

func (b *base) authorizeAction(who policy.Principal, right policy.Action) error {
	g := b.acquire()
	defer g.release()
	return g.machine.AuthorizeControl(who, right)
}
