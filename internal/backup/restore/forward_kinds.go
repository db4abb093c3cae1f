package restore

import (
	"strings"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/pki/carryover"
)

// rowKind is a carryover.Kind whose merge function has access to the whole restore.
type rowKind struct {
	prefix  string
	merge   func(*carry, carryover.Change) error
	tracked bool
	local   bool // the rows describe one cluster, so a successor differs even if no admin has changed them
}

// rowKinds defines which state is forward-only; forward_users.go has the rules for users and roles.
// Every row of SpaceCA must have an entry, which TestEveryRowIsClassified enforces. The first
// matching entry applies.
var rowKinds = withPKI([]rowKind{
	// Keys are carried over, because the previous keys may be compromised.
	{prefix: "secret/gossip", merge: (*carry).gossipKey, tracked: true},
	{prefix: gossipkeys.PlainRow, merge: (*carry).gossipKey, tracked: true},
	{prefix: recoveryRow, merge: (*carry).recoveryCode, tracked: true},
	{prefix: openSignerRow, merge: (*carry).withRecoveryCode, tracked: true},
	{prefix: sealedSignerRow, merge: (*carry).withRecoveryCode, tracked: true},
	{prefix: successionRow, merge: (*carry).withRecoveryCode, tracked: true},

	{prefix: "backup/root-key"},                             // the member re-encrypts the root key for the current recovery code
	{prefix: "secret/encryption/"}, {prefix: "encryption/"}, // reverted together with the data
	{prefix: backup.DeploymentRow},                                         // the leader updates it from its configuration
	{prefix: "gossip-address/"}, {prefix: "succession"}, {prefix: "drill"}, // describe the original cluster
	{prefix: "backup/lost"}, // describes the restored history, which lacks the same writes

	// The first entry of the new cluster deletes these rows. The report lists the last schedule and
	// all standbys.
	{prefix: "backup/schedule", merge: (*carry).schedule, tracked: true, local: true},
	{prefix: "standby/", merge: (*carry).standby, tracked: true, local: true},
	{prefix: "backup/newest"}, {prefix: "secret/backup/credentials"},
})

func withPKI(kinds []rowKind) []rowKind {
	for _, k := range carryover.Kinds() {
		kind := rowKind{prefix: k.Prefix, tracked: k.Tracked}
		if k.Merge != nil {
			kind.merge = func(c *carry, r carryover.Change) error { return k.Merge(c.Merger, r) }
		}
		kinds = append(kinds, kind)
	}
	return kinds
}

// kindOf returns the kind of a row. An unknown row, written by a newer release, gets a kind that
// only reports it.
func kindOf(key string) rowKind {
	for _, kind := range rowKinds {
		if strings.HasPrefix(key, kind.prefix) {
			return kind
		}
	}
	return rowKind{merge: (*carry).unknownRow}
}
