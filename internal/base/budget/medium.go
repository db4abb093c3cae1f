package budget

// largestMedium is the largest reservation of a medium response. It suffices for one piece as JSON.
const largestMedium = 6 * PieceBytes

// takeMediumLocked reserves bytes from the share for medium responses, if a may use that share.
func (a *Answer) takeMediumLocked(bytes int64) bool {
	b, thirds := a.b, int64(3)
	if !a.sized || a.reserved > 0 && !a.medium || a.reserved+bytes > largestMedium {
		return false
	}
	for _, owner := range a.owners {
		if b.held[owner] > a.reserved {
			thirds--
		}
	}
	if b.mediumUsed+bytes > b.o.MediumBytes*thirds/3 {
		return false
	}
	a.medium = true
	a.addLocked(bytes)
	return true
}

// addLocked changes the reservation of a.
func (a *Answer) addLocked(bytes int64) {
	b := a.b
	if a.reserved += bytes; a.medium {
		b.mediumUsed += bytes
	} else {
		b.used += bytes
	}
	for _, owner := range a.owners {
		if b.held[owner] += bytes; b.held[owner] == 0 {
			delete(b.held, owner)
		}
	}
}
