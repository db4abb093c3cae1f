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
	AlarmSet             // raise or clear an alarm
	AlarmList            //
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
}

// Class returns the class of principals that may perform a. Unknown actions are always denied.
func (a Action) Class() Class {
	if a >= numActions {
		return ClassNone
	}
	return actions[a].class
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
