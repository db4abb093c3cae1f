package core

import (
	"fmt"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
)

// programRules returns the rules of a program that may use its own keys and find its own service,
// among 60 rules for other names. Its health queries are filtered instance by instance.
func programRules() []policy.Rule {
	rules := []policy.Rule{
		prefixRule(policy.Key, "web/", policy.AllowWrite), prefixRule(policy.Node, "", policy.AllowRead),
		{Space: policy.Service, Name: "web", Access: policy.AllowRead},
	}
	for i := range 20 {
		name := fmt.Sprint("other-", i)
		rules = append(rules, prefixRule(policy.Key, name+"/", policy.AllowRead), prefixRule(policy.Key, name+"/private/", policy.Deny),
			policy.Rule{Space: policy.Service, Name: name, Access: policy.AllowRead})
	}
	return rules
}

func subjectCaller() permissionCaller {
	return permissionCaller{"subject", adminCaller().requests, func(m *member) policy.Principal {
		m.changeAccess(access.Create, &access.Subject{Name: "web", Rules: append(programRules(), prefixRule(policy.EtcdKey, "web/", policy.AllowWrite))})
		return certified("web", policy.RoleClient)
	}}
}

func tokenCaller() permissionCaller {
	return permissionCaller{"token", openCaller().requests, func(m *member) policy.Principal {
		return m.tokenWith("3f0c1d7e-6b1a-4c52-9a35-7d20e4b8c901", programRules()...)
	}}
}

// BenchmarkPermissionsByRules is BenchmarkPermissions for a subject and an ACL token.
func BenchmarkPermissionsByRules(b *testing.B) { benchmarkCallers(b, subjectCaller(), tokenCaller()) }

// TestRulesDoNotAllocate checks that a caller with rules causes no more allocations than a caller
// that connects in the same way and has all permissions. It is not parallel, because AllocsPerRun
// counts the allocations of all goroutines.
func TestRulesDoNotAllocate(t *testing.T) {
	for _, pair := range [][2]permissionCaller{{userCaller(), adminCaller()}, {subjectCaller(), adminCaller()}, {tokenCaller(), openCaller()}} {
		for _, request := range pair[0].requests {
			t.Run(pair[0].name+"/"+request, func(t *testing.T) {
				limited := testing.AllocsPerRun(200, permissionRequest(t, pair[0], request))
				unlimited := testing.AllocsPerRun(200, permissionRequest(t, pair[1], request))
				if limited > unlimited {
					t.Errorf("%v allocations per request, but only %v for the caller %s", limited, unlimited, pair[1].name)
				}
			})
		}
	}
}
