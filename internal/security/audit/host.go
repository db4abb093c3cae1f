package audit

import "net/netip"

// Host returns the part of a client's address that the client cannot vary freely: the IPv4 address,
// or the /64 prefix of an IPv6 address. It returns "" for any other address, such as a Unix socket.
func Host(remote string) string {
	at, err := netip.ParseAddrPort(remote)
	if err != nil {
		return ""
	}
	ip := at.Addr().Unmap().WithZone("")
	if ip.Is4() {
		return ip.String()
	}
	return netip.PrefixFrom(ip, 64).Masked().String()
}
