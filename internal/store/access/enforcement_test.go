package access

import (
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
)

func TestPolicyChangesOnlyWhenAllVotersAgree(t *testing.T) {
	t.Parallel()
	off, allow, deny := ACLSettings{}, ACLSettings{Mode: policy.ACLAllow}, ACLSettings{Mode: policy.ACLDeny, KeyList: true}
	two, three := []uint64{1, 2}, []uint64{1, 2, 3}
	v := Empty()
	for _, step := range []struct {
		what           string
		cluster, epoch uint64
		voters         []uint64
		report         ServerReport
		want           ACLSettings
	}{
		{"one voter has not reported", 1, 0, two, ServerReport{"a", 1, allow, true}, off},
		{"one voter has no ACLs", 1, 0, two, ServerReport{"b", 2, off, false}, off},
		{"both voters have ACLs", 1, 0, two, ServerReport{"b", 2, deny, true}, allow},
		{"both voters deny", 1, 0, two, ServerReport{"a", 1, deny, true}, deny},
		{"a server without the block joins", 1, 0, three, ServerReport{"c", 3, off, false}, deny},
		{"that server is the only voter", 1, 0, []uint64{3}, ServerReport{"c", 3, off, false}, deny},
		{"the first server drops the block", 1, 0, three, ServerReport{"a", 1, off, false}, deny},
		{"the last server allows", 1, 0, three, ServerReport{"b", 2, allow, true}, allow},
		{"it rejoins without the block", 1, 0, []uint64{3, 4}, ServerReport{"b", 4, off, false}, off},
		{"ACLs are enabled again", 1, 0, []uint64{4}, ServerReport{"b", 4, deny, true}, deny},
		{"a forced recovery without the block", 1, 1, []uint64{4}, ServerReport{"b", 4, off, false}, deny},
		{"the block returns", 1, 1, []uint64{4}, ServerReport{"b", 4, deny, true}, deny},
		{"a restore without the block", 2, 1, []uint64{5}, ServerReport{"b", 5, off, false}, deny},
		{"ACLs are disabled explicitly", 2, 1, []uint64{5}, ServerReport{"b", 5, off, true}, off},
	} {
		record := v.Enforcement()
		if op, ok := record.Report(step.cluster, step.epoch, step.voters, step.report); ok {
			result, f := v.Apply(&Change{Ops: []Op{op, {Verb: Clear}}}, 1) // a Consul snapshot must keep the record
			if f != nil {
				t.Fatalf("%s: %v", step.what, f)
			}
			v = result.View
		}
		record = v.Enforcement()
		if _, again := record.Report(step.cluster, step.epoch, step.voters, step.report); again || record.Policy != step.want {
			t.Fatalf("%s: the policy is %v, want %v; reports again: %t", step.what, record.Policy, step.want, again)
		}
	}
}
