package policy

import (
	"fmt"
	"slices"
)

// BuiltinRole is a fixed set of permissions. The values are stored and must never
// change. Apply depends on what each role permits, so a change that concerns a log command requires a
// feature level.
type BuiltinRole uint8

// Built-in roles. The zero value is no role.
const (
	NoRole BuiltinRole = iota
	AdminRole
	OperatorRole
	AuditorRole
	BackupRole
	CAOperatorRole
	KMSRole
	AgentRole
	StandbyRole
	KubeAPIServerRole
	MaintainerRole
	numRoles
)

var builtinRoles = [numRoles]struct {
	name    string
	issuer  Role
	actions []Action
	summary string
}{
	AdminRole:      {"admin", RoleAdmin, nil, "has all permissions"},
	OperatorRole:   {"operator", RoleClient, []Action{CARead, AccessRead, UsageRead}, "reads the status, members, usage, certificates and permissions, but no keys or values"},
	AuditorRole:    {"auditor", RoleClient, []Action{CARead, AccessRead, UsageRead, AuditRead}, "reads the audit log and everything that an operator reads"},
	BackupRole:     {"backup", RoleClient, []Action{BackupTake}, "takes backups for the configured recipients, and cannot choose other recipients"},
	CAOperatorRole: {"ca-operator", RoleClient, []Action{CARead, CAManage, CAIssue, CARevoke}, "manages named CAs and their certificates, and cannot use the cluster's issuers"},
	KMSRole:        {"kms", RoleKMS, []Action{KMSUse}, "encrypts and decrypts data with the cluster's KMS keys"},
	AgentRole:      {"agent", RoleAgent, nil, "reads the catalog, and writes the node with the same name"},
	StandbyRole:    {"standby", RoleAdmin, nil, "follows the cluster and holds all of its keys, which is equivalent to admin"},

	KubeAPIServerRole: {"kube-apiserver", RoleClient, []Action{CompactSpace, LeaseCreate, LeaseRenew, LeaseRead}, "reads, writes and compacts all etcd keys"},
	MaintainerRole:    {"maintainer", RoleClient, []Action{CompactSpace, Defragment, DisarmNoSpace, MoveLeader}, "compacts, defragments, disarms NOSPACE and moves the leader, but reads no keys"},
}

// BuiltinRoles returns all built-in roles.
func BuiltinRoles() []BuiltinRole {
	all := make([]BuiltinRole, 0, numRoles-1)
	for r := NoRole + 1; r < numRoles; r++ {
		all = append(all, r)
	}
	return all
}

// Valid reports whether r is a built-in role.
func (r BuiltinRole) Valid() bool { return r > NoRole && r < numRoles }

// String returns the name of r.
func (r BuiltinRole) String() string {
	if !r.Valid() {
		return fmt.Sprintf("role(%d)", uint8(r))
	}
	return builtinRoles[r].name
}

// Summary describes what r permits, as a phrase that follows the role's name.
func (r BuiltinRole) Summary() string {
	if !r.Valid() {
		return ""
	}
	return builtinRoles[r].summary
}

// Issuer returns the cluster issuer whose certificates carry r. A certificate from the admin, KMS
// or agent issuer has its role by itself. A client certificate has the roles of its subject.
func (r BuiltinRole) Issuer() Role {
	if !r.Valid() {
		return RoleNone
	}
	return builtinRoles[r].issuer
}

// EquivalentToAdmin reports whether r has, or can obtain, all permissions.
func (r BuiltinRole) EquivalentToAdmin() bool { return r.Issuer() == RoleAdmin }

func (r BuiltinRole) permits(a Action) bool {
	return r.Valid() && slices.Contains(builtinRoles[r].actions, a)
}
