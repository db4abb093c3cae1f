package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"slices"
	"strings"
)

// Form is a profile of named authorities. It says for what a certificate may be used.
type Form struct {
	Name  string
	About string
	Hosts bool // it is for servers: a host name or address is required

	usages  []x509.ExtKeyUsage
	special bool // a policy has to name it: it is not among those of a new authority

	otherUsages []asn1.ObjectIdentifier // extended key usages without a word
	keyUsages   x509.KeyUsage           // 0: those that the extended ones need
}

// Forms lists the profiles of named authorities.
func Forms() []Form {
	server, client := []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}, []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	both := []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	return []Form{
		{Name: "server", About: "a TLS server", Hosts: true, usages: server},
		{Name: "client", About: "a TLS client", usages: client},
		{Name: "peer", About: "one of several servers that also dial each other", Hosts: true, usages: both},
		{Name: "agent", About: "a TLS client that runs unattended", usages: client},
		{Name: "docker-engine", About: "dockerd --tlsverify", Hosts: true, usages: server},
		{Name: "docker-client", About: "docker --tlsverify", usages: client},
		{Name: "etcd-server", About: "etcd's --cert-file; clientAuth too, since etcd's gateway dials etcd with it", Hosts: true, usages: both},
		{Name: "etcd-peer", About: "etcd's --peer-cert-file", Hosts: true, usages: both},
		{Name: "etcd-client", About: "a client of etcd; the common name can be its user", usages: client},
		{Name: "swarm-node", About: "a node of a Docker swarm", Hosts: true, usages: both},
		{Name: "consul-server", About: "a Consul server", Hosts: true, usages: both},
		{Name: "consul-agent", About: "a Consul client agent", usages: both},
		{Name: "ocsp", About: "signs OCSP answers for the authority; keep its life short, since clients do not ask whether it is revoked", usages: []x509.ExtKeyUsage{x509.ExtKeyUsageOCSPSigning}, special: true},
		{Name: "code", About: "signs programs and packages", usages: []x509.ExtKeyUsage{x509.ExtKeyUsageCodeSigning}, special: true},
		{Name: "mail", About: "S/MIME: signs mail, and with an RSA key receives encrypted mail", usages: []x509.ExtKeyUsage{x509.ExtKeyUsageEmailProtection}, special: true},
		{Name: spiffeForm, About: "a workload with one SPIFFE id (X509-SVID): --host spiffe://DOMAIN/PATH", usages: both, special: true},
	}
}

// FormOf finds a profile by its name.
func FormOf(name string) (Form, bool) {
	for _, f := range Forms() {
		if f.Name == name {
			return f, true
		}
	}
	return Form{}, false
}

// usualForms lists the names of the profiles of a new authority.
func usualForms() (names []string) {
	for _, f := range Forms() {
		if !f.special {
			names = append(names, f.Name)
		}
	}
	return names
}

// FormNames lists the names of all profiles.
func FormNames() (names []string) {
	for _, f := range Forms() {
		names = append(names, f.Name)
	}
	return names
}

// encrypts reports whether others encrypt keys for the holder: for a server in TLS 1.2 without Diffie-Hellman, and in mail. For other usages RFC 5280
// (section 4.2.1.12) does not provide it.
func (f Form) encrypts() bool {
	return slices.Contains(f.usages, x509.ExtKeyUsageServerAuth) || slices.Contains(f.usages, x509.ExtKeyUsageEmailProtection)
}

// keyUsageWords returns openssl's words, in the order of the bits.
func keyUsageWords() []string {
	return []string{"digitalSignature", "nonRepudiation", "keyEncipherment", "dataEncipherment", "keyAgreement", "keyCertSign", "cRLSign", "encipherOnly", "decipherOnly"}
}

// keyUsage returns those key usages of the profile that a key of this kind can have.
func (f Form) keyUsage(key crypto.PublicKey) (x509.KeyUsage, error) {
	usage := f.keyUsages
	if usage == 0 {
		usage = x509.KeyUsageDigitalSignature
		if f.encrypts() {
			usage |= x509.KeyUsageKeyEncipherment
		}
	}
	if _, ok := key.(*rsa.PublicKey); !ok {
		usage &^= x509.KeyUsageKeyEncipherment | x509.KeyUsageDataEncipherment
	}
	if _, ok := key.(*ecdsa.PublicKey); !ok {
		usage &^= x509.KeyUsageKeyAgreement
	}
	if usage == 0 { // clients would take that for all
		return 0, ErrPolicy.WithHint("this key can have none of the key usages of the profile %s: encipherment needs RSA, keyAgreement needs ECDSA", f.Name)
	}
	return usage, nil
}

// extensions returns those that the extended key usages need.
func (f Form) extensions() ([]pkix.Extension, error) {
	switch {
	case slices.Contains(f.usages, x509.ExtKeyUsageOCSPSigning): // id-pkix-ocsp-nocheck: else a client would ask the responder about itself
		return []pkix.Extension{{Id: asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 48, 1, 5}, Value: []byte{5, 0}}}, nil
	case slices.Contains(f.usages, x509.ExtKeyUsageTimeStamping): // RFC 3161 section 2.3 wants it critical, which crypto/x509 does not write
		value, err := asn1.Marshal([]asn1.ObjectIdentifier{{1, 3, 6, 1, 5, 5, 7, 3, 8}})
		return []pkix.Extension{{Id: extensionID(37), Critical: true, Value: value}}, err
	}
	return nil, nil
}

// Usages returns the extended key usages of the profile, in openssl's words.
func (f Form) Usages() string {
	var words []string
	for _, u := range f.usages {
		words = append(words, usageWord(u))
	}
	for _, id := range f.otherUsages {
		words = append(words, id.String())
	}
	return strings.Join(words, ", ")
}

func usageWord(u x509.ExtKeyUsage) string {
	switch u {
	case x509.ExtKeyUsageServerAuth:
		return "serverAuth"
	case x509.ExtKeyUsageClientAuth:
		return "clientAuth"
	case x509.ExtKeyUsageCodeSigning:
		return "codeSigning"
	case x509.ExtKeyUsageEmailProtection:
		return "emailProtection"
	case x509.ExtKeyUsageTimeStamping:
		return "timeStamping"
	case x509.ExtKeyUsageOCSPSigning:
		return "OCSPSigning"
	case x509.ExtKeyUsageAny:
		return "anyExtendedKeyUsage"
	}
	return "another usage"
}
