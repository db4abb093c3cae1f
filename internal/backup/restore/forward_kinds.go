package restore

import (
	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// rowKind defines what a restore does with a row of SpaceCA. forward_users.go has the rules for
// users and roles.
type rowKind struct {
	merge          func(*carry, carryover.Change) error // nil if the row is reverted
	tracked, local bool                                 // see caspace.Traits
}

// rules has the merge functions that need access to the whole restore, by prefix. Package carryover
// has the others.
var rules = map[string]func(*carry, carryover.Change) error{
	caspace.SealedGossipKeyRow:  (*carry).gossipKey,
	caspace.PlainGossipKeyRow:   (*carry).gossipKey,
	caspace.RecoveryRow:         (*carry).recoveryCode,
	caspace.WithdrawnCodeRow:    (*carry).recoveryCode,
	caspace.PendingCodeRow:      (*carry).recoveryCode,
	caspace.PlainSignerRow:      (*carry).withRecoveryCode,
	caspace.SealedSignerRow:     (*carry).withRecoveryCode,
	caspace.SignerSuccessionRow: (*carry).withRecoveryCode,
	caspace.ScheduleRow:         (*carry).schedule,
	caspace.StandbyRows:         (*carry).standby,
}

// kindOf returns the kind of a row. An unknown row, written by a newer release, gets a kind that
// only reports it.
func kindOf(key string) rowKind {
	row, ok := caspace.Find(key)
	if !ok {
		return rowKind{merge: (*carry).unknownRow}
	}
	kind := rowKind{merge: rules[row.Prefix], tracked: row.Is(caspace.Tracked), local: row.Is(caspace.Local)}
	if rule := carryover.RuleFor(row.Prefix); rule != nil {
		kind.merge = func(c *carry, r carryover.Change) error { return rule(c.Merger, r) }
	}
	return kind
}
