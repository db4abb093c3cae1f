package catalog

import (
	"net/netip"
	"strings"
)

// Part names the part of an answer that a caller needs. The zero value names the whole answer. At
// most one field may be set.
type Part struct {
	Names   bool       // for QueryServiceNames: only Names
	Address netip.Addr // for QueryNodes and QueryServiceNames: only the nodes, or the services, with this address
}

// Of returns the part p of an answer to a query of the given kind. It does not modify a's elements.
func (p Part) Of(kind Kind, a Answer) Answer {
	part := Answer{Index: a.Index}
	switch {
	case kind == QueryServiceNames && p.Names:
		part.Names = a.Names
	case kind == QueryServiceNames && p.Address.IsValid():
		// Names stays empty. It needs no permission on nodes, so it would reveal a hidden instance.
		for i := range a.Services {
			if s := &a.Services[i]; s.Address != "" && p.matches(s.Address) {
				part.Services = append(part.Services, *s)
			}
		}
	case kind == QueryNodes && p.Address.IsValid():
		for i := range a.Nodes {
			if p.matches(a.Nodes[i].Address) {
				part.Nodes = append(part.Nodes, a.Nodes[i])
			}
		}
	default:
		return a
	}
	return part
}

func (p Part) matches(address string) bool {
	ip, ok := ParseAddress(address)
	return ok && ip == p.Address
}

// ParseAddress returns the address of a node or service in its canonical form, if it is an IP address.
func ParseAddress(text string) (netip.Addr, bool) {
	if text == "" { // a common case, for which ParseAddr would allocate an error
		return netip.Addr{}, false
	}
	ip, err := netip.ParseAddr(strings.Trim(text, "[]"))
	return ip.Unmap().WithZone(""), err == nil
}
