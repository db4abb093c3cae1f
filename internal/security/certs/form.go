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

// Form is a certificate profile for named CAs. It determines what a certificate may be used for.
type Form struct {
	Name  string
	About string
	Hosts bool // server profile; requires a host name or address

	usages []x509.ExtKeyUsage
	optIn  bool // not enabled by default; a policy must list it explicitly

	otherUsages []asn1.ObjectIdentifier // extended key usages known only by OID
	keyUsages   x509.KeyUsage           // 0 means derive them from the extended key usages
}

// Forms returns the built-in profiles for named CAs.
func Forms() []Form {
	server, client := []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}, []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	both := []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	return []Form{
		{Name: "server", About: "a TLS server", Hosts: true, usages: server},
		{Name: "client", About: "a TLS client", usages: client},
		{Name: "peer", About: "a server that also connects to its peers", Hosts: true, usages: both},
		{Name: "agent", About: "a TLS client that runs unattended", usages: client},
		{Name: "docker-engine", About: "dockerd --tlsverify", Hosts: true, usages: server},
		{Name: "docker-client", About: "docker --tlsverify", usages: client},
		{Name: "etcd-server", About: "etcd's --cert-file; includes clientAuth, because etcd's gateway connects to etcd with it", Hosts: true, usages: both},
		{Name: "etcd-peer", About: "etcd's --peer-cert-file", Hosts: true, usages: both},
		{Name: "etcd-client", About: "an etcd client; the common name can be its user name", usages: client},
		{Name: "swarm-node", About: "a Docker Swarm node", Hosts: true, usages: both},
		{Name: "consul-server", About: "a Consul server", Hosts: true, usages: both},
		{Name: "consul-agent", About: "a Consul client agent", usages: both},
		{Name: "ocsp", About: "signs OCSP responses for the CA; keep its lifetime short, because clients do not check it for revocation", usages: []x509.ExtKeyUsage{x509.ExtKeyUsageOCSPSigning}, optIn: true},
		{Name: "code", About: "signs programs and packages", usages: []x509.ExtKeyUsage{x509.ExtKeyUsageCodeSigning}, optIn: true},
		{Name: "mail", About: "S/MIME: signs mail, and with an RSA key receives encrypted mail", usages: []x509.ExtKeyUsage{x509.ExtKeyUsageEmailProtection}, optIn: true},
		{Name: spiffeForm, About: "a workload with one SPIFFE ID (X509-SVID): --host spiffe://DOMAIN/PATH", usages: both, optIn: true},
	}
}

// FormOf returns the built-in profile with the given name.
func FormOf(name string) (Form, bool) {
	for _, f := range Forms() {
		if f.Name == name {
			return f, true
		}
	}
	return Form{}, false
}

// defaultForms returns the names of the profiles that a new CA has by default.
func defaultForms() (names []string) {
	for _, f := range Forms() {
		if !f.optIn {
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

// encrypts reports whether the profile needs key encipherment. Key encipherment is used by TLS 1.2
// servers without Diffie-Hellman and for email. RFC 5280 section 4.2.1.12 does not associate key
// encipherment with any other usage.
func (f Form) encrypts() bool {
	return slices.Contains(f.usages, x509.ExtKeyUsageServerAuth) || slices.Contains(f.usages, x509.ExtKeyUsageEmailProtection)
}

// keyUsageNames returns OpenSSL's names for the key usages, in bit order.
func keyUsageNames() []string {
	return []string{"digitalSignature", "nonRepudiation", "keyEncipherment", "dataEncipherment", "keyAgreement", "keyCertSign", "cRLSign", "encipherOnly", "decipherOnly"}
}

// keyUsage returns the profile's key usages that are valid for the type of key.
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
	if usage == 0 { // clients would treat an absent keyUsage as allowing everything
		return 0, ErrPolicy.WithHint("the key supports none of the key usages of the profile %s: encipherment requires RSA, and keyAgreement requires ECDSA", f.Name)
	}
	return usage, nil
}

// extensions returns the additional extensions that the profile's extended key usages require.
func (f Form) extensions() ([]pkix.Extension, error) {
	switch {
	case slices.Contains(f.usages, x509.ExtKeyUsageOCSPSigning): // id-pkix-ocsp-nocheck keeps clients from querying the responder about itself
		return []pkix.Extension{{Id: asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 48, 1, 5}, Value: []byte{5, 0}}}, nil
	case slices.Contains(f.usages, x509.ExtKeyUsageTimeStamping): // RFC 3161 section 2.3 requires a critical extension, which crypto/x509 does not write
		value, err := asn1.Marshal([]asn1.ObjectIdentifier{{1, 3, 6, 1, 5, 5, 7, 3, 8}})
		return []pkix.Extension{{Id: extensionID(37), Critical: true, Value: value}}, err
	}
	return nil, nil
}

// Usages returns the profile's extended key usages, using OpenSSL's names.
func (f Form) Usages() string {
	var words []string
	for _, u := range f.usages {
		words = append(words, usageName(u))
	}
	for _, id := range f.otherUsages {
		words = append(words, id.String())
	}
	return strings.Join(words, ", ")
}

func usageName(u x509.ExtKeyUsage) string {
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
