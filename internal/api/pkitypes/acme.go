package pkitypes

import "net/netip"

// ACMESettings holds the ACME settings of a CA. The zero value disables ACME.
type ACMESettings struct {
	On       bool           `json:"on"`
	External bool           `json:"external,omitempty"` // require external account binding
	Networks []netip.Prefix `json:"networks,omitempty"` // networks that validation may connect to; empty allows all that are not blocked
	Resolver string         `json:"resolver,omitempty"` // IP:PORT of a DNS server; empty uses the member's resolver
	Profiles []string       `json:"profiles,omitempty"` // selectable profiles, default first; empty means "server"
}

// Offered returns the profiles that clients can choose, the default first.
func (s *ACMESettings) Offered() []string {
	if len(s.Profiles) == 0 {
		return []string{"server"}
	}
	return s.Profiles
}

// ACMEKey holds the external account binding (EAB) credentials that an ACME client needs to
// register. It must be kept secret until it has been used.
type ACMEKey struct {
	ID  string `json:"id"`  // certbot: --eab-kid
	Key string `json:"key"` // certbot: --eab-hmac-key
}

// ACMEAnswer describes the ACME settings and endpoints of a CA.
type ACMEAnswer struct {
	ACMESettings
	Directories []string `json:"directories,omitempty"` // directory URLs, one per member
	Roots       string   `json:"roots,omitempty"`       // PEM roots that clients must trust to reach the directories
}
