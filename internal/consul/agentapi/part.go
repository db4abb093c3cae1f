package agentapi

import (
	"net/http"

	"holdfast.dev/holdfast/internal/store/catalog"
)

// headerPart asks for a part of a lookup's answer. A server that ignores the header returns the whole
// answer.
const headerPart = "Holdfast-Part"

const partNames = "names"

// encodePart returns the value of headerPart, or "" if the request is sent without the header.
func encodePart(p catalog.Part) string {
	switch {
	case p.Names:
		return partNames
	case p.Address.IsValid():
		return p.Address.String()
	}
	return ""
}

// decodePart is the inverse of encodePart. An unknown value selects the whole answer.
func decodePart(h http.Header) catalog.Part {
	value := h.Get(headerPart)
	address, _ := catalog.ParseAddress(value)
	return catalog.Part{Names: value == partNames, Address: address}
}
