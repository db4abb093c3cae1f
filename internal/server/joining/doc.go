// Package joining carries out the changes to a member's own membership: its creation, promotion,
// change of address, replacement, move to another cluster and forced recovery.
package joining
