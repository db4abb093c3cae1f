package health

import (
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/store/state"
)

// ACLMismatchRemedy tells an operator what to do if the ACL settings of Consul servers differ.
const ACLMismatchRemedy = "give every server the same acl block, and restart the servers one at a time; to disable ACLs, set acl.enabled = false on every server"

// aclMismatch reports the Consul servers whose ACL settings differ from the cluster's policy.
func (o *Monitor) aclMismatch(members []state.Member) []admintypes.StatusNeed {
	record := o.Core.Access.Enforcement()
	var differing []string
	for _, m := range members {
		if r, ok := record.ReportOf(m.ID); ok && r.Settings != record.Policy {
			differing = append(differing, fmt.Sprintf("%s is configured with %s", m.Name, r.Settings))
		}
	}
	if len(differing) == 0 {
		return nil
	}
	return []admintypes.StatusNeed{{
		Reason: needACLs, Remedy: ACLMismatchRemedy,
		What: fmt.Sprintf("the cluster's ACL policy is %q, but %s", record.Policy, strings.Join(differing, ", and ")),
	}}
}
