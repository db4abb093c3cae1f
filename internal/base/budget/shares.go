package budget

import (
	"cmp"

	"holdfast.dev/holdfast/internal/base/turns"
)

// This file decides whether a response gets memory, and where that memory is counted.

// A part is where a reservation is counted.
type part uint8

const (
	large   part = iota // Options.Bytes
	medium              // Options.MediumBytes
	outside             // the one response that did not fit
	parts
)

// largestMedium is the largest reservation of a medium response. It suffices for one piece as JSON.
const largestMedium = 6 * PieceBytes

// usage is the number of reserved bytes in each part.
type usage [parts]int64

func (u usage) total() int64 { return u[large] + u[medium] + u[outside] }

// owners has the keys of Budget.held for one response. A key is nil if that owner is unknown.
type owners struct{ caller, host, connection any }

// The types of keys, which keep a client's name apart from an address.
type (
	clientKey string
	hostKey   struct{ client, host string }
)

func ownersOf(c turns.Caller) owners {
	host := hostKey{c.Client, c.Host}
	if c.Client == "" {
		return owners{caller: host, connection: c.Connection}
	}
	return owners{caller: clientKey(c.Client), host: host, connection: c.Connection}
}

func (o owners) all() [3]any { return [...]any{o.caller, o.host, o.connection} }

// source returns the narrowest owner that stays the same when a program reconnects: the caller on its
// host. A stall of one host then does not count against the other hosts of a fleet.
func (o owners) source() any { return cmp.Or(o.host, o.caller) }

// placeLocked returns the part in which a can have bytes more, and whether it may have them now.
func (a *Answer) placeLocked(bytes int64) (p part, ok bool) {
	b, total := a.b, a.reserved+bytes
	switch {
	case b.outside == a, bytes == 0:
		return a.part, true
	case a.fitsMediumLocked(total):
		return medium, true
	case a.fitsLargeLocked(total):
		return large, a.reserved > 0 || a.sized || a.mayBuildLocked()
	}
	return outside, a.outsideIsFreeLocked() && !a.givesWayLocked()
}

// isMediumLocked reports whether a is a medium response if it reserves total bytes.
func (a *Answer) isMediumLocked(total int64) bool {
	return a.sized && total <= largestMedium && (a.reserved == 0 || a.part == medium)
}

// fitsMediumLocked reports whether a can have total bytes in the part for medium responses. A caller
// that holds other responses can fill only two thirds of that part, and such a connection one third.
func (a *Answer) fitsMediumLocked(total int64) bool {
	if !a.isMediumLocked(total) {
		return false
	}

	b, thirds := a.b, int64(3)
	for _, owner := range [...]any{a.owners.caller, a.owners.connection} {
		if b.held[owner].total() > a.reserved {
			thirds--
		}
	}
	return b.used[medium]-a.reserved+total <= b.o.MediumBytes*thirds/3
}

// fitsLargeLocked reports whether a can have total bytes in the part for large responses.
func (a *Answer) fitsLargeLocked(total int64) bool {
	if a.exceededLocked(total) != nil {
		return false
	}
	// Together, the callers that give way leave room for the whole share of another caller.
	return !a.givesWayLocked() || a.othersLocked(a.b.used)+total <= a.b.o.Bytes/3
}

// exceededLocked returns the widest limit that a would exceed with total bytes in the part for large
// responses: that part, or one of the owners of a. It returns nil if a exceeds no limit.
func (a *Answer) exceededLocked(total int64) any {
	b, o := a.b, a.owners
	padded := a.padded(total)
	if a.othersLocked(b.used)+padded > b.o.Bytes {
		return large
	}
	if a.othersLocked(b.held[o.caller])+padded > a.callerShare() {
		return o.caller
	}

	// The only response of a host or a connection may use the whole share of its caller.
	if others := a.othersLocked(b.held[o.host]); others > 0 && others+total > b.o.Bytes/2 {
		return o.host
	}
	if others := a.othersLocked(b.held[o.connection]); others > 0 && others+total > b.o.Bytes/3 {
		return o.connection
	}
	return nil
}

// callerShare returns the most that the caller of a may hold in the part for large responses.
func (a *Answer) callerShare() int64 {
	if a.owners.caller == nil {
		return a.b.o.Bytes
	}
	return a.b.o.Bytes * 2 / 3
}

// padded returns total plus the room that a response of that size must leave free. The room lets
// smaller responses pass stalled programs, even if they count as the same caller.
func (a *Answer) padded(total int64) int64 {
	if a.owners.caller == nil {
		return total
	}
	return total + min(total, a.b.o.Bytes/6)
}

// othersLocked returns the bytes that other responses than a have in the large part of u.
func (a *Answer) othersLocked(u usage) int64 {
	if a.part == large {
		return max(u[large]-a.reserved, 0) // u is empty for an unknown owner
	}
	return u[large]
}

// outsideIsFreeLocked reports whether a could be the response outside the budget. While the budget is
// completely full, only a response that has begun may go there, so that it can finish.
func (a *Answer) outsideIsFreeLocked() bool {
	b := a.b
	return b.outside == nil && (a.reserved > 0 || b.used[large] < b.o.Bytes)
}

// mayBuildLocked reports whether MaxBuilding lets a begin. A response that waits for memory counts
// only for its own caller, which could otherwise keep all other callers from beginning.
func (a *Answer) mayBuildLocked() bool {
	building := 0
	for _, other := range a.b.growing {
		if other.waits == 0 || other.owners.caller == a.owners.caller {
			building++
		}
	}
	return building < a.b.o.MaxBuilding
}

// setLocked sets the reservation of a, and the part in which it is counted.
func (a *Answer) setLocked(p part, reserved int64) {
	b := a.b
	move := func(u usage) usage {
		u[a.part] -= a.reserved
		u[p] += reserved
		return u
	}

	b.used = move(b.used)
	for _, owner := range a.owners.all() {
		if owner == nil {
			continue
		}
		if u := move(b.held[owner]); u.total() > 0 {
			b.held[owner] = u
		} else {
			delete(b.held, owner)
		}
	}

	if p == outside && reserved > 0 {
		b.outside = a
	} else if b.outside == a {
		b.outside = nil
	}
	a.part, a.reserved = p, reserved
}
