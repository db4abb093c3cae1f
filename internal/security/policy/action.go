package policy

import "fmt"

// Action is a request that concerns the cluster or one member, not keys.
type Action uint8

// The actions. The zero value is invalid and always denied.
const (
	NoAction      Action = iota
	MemberAdd            // add a voter or a learner
	MemberRemove         //
	MemberUpdate         // peer URLs
	MemberPromote        //
	MemberList           //
	Defragment           //
	HashAll              // hash of everything
	HashSpace            // hash of one space (HashKV)
	SnapshotRead         // a copy of the whole etcd space
	MoveLeader           //
	AlarmSet             // raise or lower
	AlarmList            //
	CompactSpace         //
	AuthAdmin            // any change of users and roles, switching authentication on or off, and listing users and roles
	AuthStatus           //
	UserRead             // a user's roles; users may read their own
	RoleRead             // a role's permissions; users may read those of their own roles
	StatusRead           //
	LeaseCreate          //
	LeaseRenew           //
	LeaseRead            // a lease's time to live
	Downgrade            //
	Authenticate         // get a token for a password
	HealthRead           //
	FinishUpgrade        // raise the feature level before it is raised automatically
	MakeReadOnly         // refuse what clients want to change, or accept it again
	AuditRead            // the audit record of a member
	numActions
)

// Class says who may do an Action while user authentication is on. While it is off, etcd's rule applies: clients of a listener where
// "auth off = all" holds may do everything, and others nothing.
type Class uint8

// The classes. The zero value denies.
const (
	ClassNone Class = iota
	ClassRoot       // users with the root role
	ClassSelf       // users with the root role, and the user that the action concerns
	ClassUser       // every user
	ClassOpen       // everybody who could be a user, because the action is needed before authentication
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

// Class returns who may do a. Nobody may do an unknown action.
func (a Action) Class() Class {
	if a >= numActions {
		return ClassNone
	}
	return actions[a].class
}

// String returns the name of a in logs and in the audit record.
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
