package policy

import "fmt"

// Action is a request that concerns the cluster or one member, not keys.
type Action uint8

// Actions. The zero value is invalid and always denied.
const (
	NoAction      Action = iota
	MemberAdd            // add a voter or a learner
	MemberRemove         //
	MemberUpdate         // change peer URLs
	MemberPromote        //
	MemberList           //
	Defragment           //
	HashAll              // hash the entire state
	HashSpace            // hash one key space (HashKV)
	SnapshotRead         // read a snapshot of the entire etcd key space
	MoveLeader           //
	AlarmSet             // raise any alarm, or clear a CORRUPT alarm
	AlarmList            //
	DisarmNoSpace        // clear a NOSPACE alarm
	CompactSpace         //
	AuthAdmin            // change or list users and roles; enable or disable authentication
	AuthStatus           //
	UserRead             // read a user's roles; users may read their own
	RoleRead             // read a role's permissions; users may read their own roles
	StatusRead           //
	LeaseCreate          //
	LeaseRenew           //
	LeaseRead            // read a lease's TTL
	Downgrade            //
	Authenticate         // exchange a password for a token
	HealthRead           //
	FinishUpgrade        // raise the feature level without waiting for the automatic raise
	MakeReadOnly         // turn read-only mode on or off
	AuditRead            // read a member's audit log
	UsageRead            // read the names and the usage of callers
	DebugRead            // read a member's metrics, configuration and profiles
	QuotaManage          // set or remove the quota of a prefix

	CARead           // read CAs, certificates, grants, credentials and connections
	CAManage         // create and configure named CAs, and their profiles and grants
	CAIssue          // issue certificates from named CAs
	CARevoke         // revoke certificates and credentials of named CAs
	CATransfer       // export or import the private key of a CA
	ClusterCA        // issue or revoke certificates of the cluster's issuers
	JoinManage       // create or revoke join tokens, and move a member to another cluster
	KeyRotate        // rotate or read the cluster CA, the cluster secret, the gossip key or a recovery code
	KMSUse           // encrypt and decrypt with KMS keys
	EncryptionManage // manage KMS keys and the encryption configuration
	BackupTake       // take a backup for the configured recipients
	BackupManage     // choose the recipients, destination and schedule of backups
	Follow           // stream the state to a standby, and fail over
	AccessRead       // list subjects, and check permissions
	AccessManage     // add and remove subjects
	numActions
)

// Class determines who may perform an Action while user authentication is enabled. While
// authentication is disabled, clients of a listener that follows etcd's "auth off = all" rule have
// all permissions, and other clients have no permissions.
type Class uint8

// Classes. The zero value denies all access.
const (
	ClassNone Class = iota
	ClassRoot       // users with the root role
	ClassSelf       // users with the root role, and the user that the action concerns
	ClassUser       // every user
	ClassOpen       // any potential user, because the action is needed before authentication
	// ClassAdmin actions require a built-in role. Neither etcd's root role nor disabled
	// authentication grants them.
	ClassAdmin
)

var actions = [numActions]struct {
	name  string
	class Class
}{
	NoAction:      {"nothing", ClassNone},
	MemberAdd:     {"member add", ClassRoot},
	MemberRemove:  {"member remove", ClassRoot},
	MemberUpdate:  {"member update", ClassRoot},
	MemberPromote: {"member promote", ClassRoot},
	MemberList:    {"member list", ClassUser},
	Defragment:    {"defragment", ClassRoot},
	HashAll:       {"hash", ClassRoot},
	HashSpace:     {"hash of a space", ClassRoot},
	SnapshotRead:  {"snapshot", ClassRoot},
	MoveLeader:    {"move leader", ClassRoot},
	AlarmSet:      {"alarm change", ClassRoot},
	AlarmList:     {"alarm list", ClassUser},
	DisarmNoSpace: {"nospace disarm", ClassRoot},
	CompactSpace:  {"compact", ClassRoot},
	AuthAdmin:     {"auth change", ClassRoot},
	AuthStatus:    {"auth status", ClassOpen},
	UserRead:      {"user get", ClassSelf},
	RoleRead:      {"role get", ClassSelf},
	StatusRead:    {"status", ClassUser},
	LeaseCreate:   {"lease grant", ClassUser},
	LeaseRenew:    {"lease renew", ClassUser},
	LeaseRead:     {"lease read", ClassUser},
	Downgrade:     {"downgrade", ClassRoot},
	Authenticate:  {"authenticate", ClassOpen},
	HealthRead:    {"health", ClassOpen},
	FinishUpgrade: {"upgrade finish", ClassRoot},
	MakeReadOnly:  {"read-only", ClassRoot},
	AuditRead:     {"audit read", ClassRoot},
	UsageRead:     {"usage read", ClassRoot},
	DebugRead:     {"debug read", ClassRoot},
	QuotaManage:   {"quota manage", ClassRoot},

	CARead:           {"ca read", ClassAdmin},
	CAManage:         {"ca manage", ClassAdmin},
	CAIssue:          {"ca issue", ClassAdmin},
	CARevoke:         {"ca revoke", ClassAdmin},
	CATransfer:       {"ca transfer", ClassAdmin},
	ClusterCA:        {"cluster ca use", ClassAdmin},
	JoinManage:       {"join manage", ClassAdmin},
	KeyRotate:        {"key rotate", ClassAdmin},
	KMSUse:           {"kms use", ClassAdmin},
	EncryptionManage: {"encryption manage", ClassAdmin},
	BackupTake:       {"backup take", ClassAdmin},
	BackupManage:     {"backup manage", ClassAdmin},
	Follow:           {"follow", ClassAdmin},
	AccessRead:       {"access read", ClassAdmin},
	AccessManage:     {"access manage", ClassAdmin},
}

// Class returns the class of principals that may perform a. Unknown actions are always denied.
func (a Action) Class() Class {
	if a >= numActions {
		return ClassNone
	}
	return actions[a].class
}

// EquivalentToAdmin reports whether a caller that may perform a can obtain all permissions.
func (a Action) EquivalentToAdmin() bool {
	switch a {
	case ClusterCA, JoinManage, KeyRotate, BackupManage, Follow, AccessManage:
		return true
	}
	return false
}

// UnderACLs returns the ACL permission that a requires from a Consul token. The space is NoSpace if
// no token may perform a.
func (a Action) UnderACLs() (Verb, Space) {
	switch a {
	case MemberList, StatusRead, AlarmList, UsageRead:
		return Read, Operator
	case MemberAdd, MemberRemove, MemberUpdate, MemberPromote, MoveLeader:
		return Write, Operator
	case AccessRead:
		return Read, ACL
	}
	if c := a.Class(); c == ClassRoot || c == ClassSelf {
		return Write, ACL // such actions expose or replace all data, including every token
	}
	return NoVerb, NoSpace
}

// String returns the name of a as used in logs and audit events.
func (a Action) String() string {
	if a >= numActions {
		return fmt.Sprintf("action(%d)", uint8(a))
	}
	return actions[a].name
}

// Actions returns every action, for tables and tests.
func Actions() []Action {
	all := make([]Action, 0, numActions-1)
	for a := NoAction + 1; a < numActions; a++ {
		all = append(all, a)
	}
	return all
}
