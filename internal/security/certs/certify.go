package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// longBackdate replaces Backdate for certificates used on hosts that do not run Holdfast, whose
// clocks may be further behind.
const longBackdate = time.Hour

// Order describes a certificate that a named CA is asked to issue.
type Order struct {
	Form    Form
	Request *x509.CertificateRequest // from ParseRequest
	Subject DN                       // nil means the CSR's subject
	Hosts   []string                 // nil means the CSR's names
	Life    time.Duration            // 0 means the policy's default
	CRLURLs []string                 // CRL distribution points
	Limits  *Limits                  // limits on the requester; nil means that only the policy applies

	IssuerURLs, OCSPURLs []string // URLs of the CA certificate and of the OCSP responder

	Device string // for renewals, the subject's serialNumber to preserve
}

// Certificate is the result of Certify.
type Certificate struct {
	Leaf    *x509.Certificate
	Subject DN
	Names   []string // subject alternative names, as text
	Notes   []string // parts of the CSR that were omitted from the certificate
}

// Certify issues a leaf certificate from the given CA if the policy allows the order.
func (p *Policy) Certify(src Source, by Authority, o Order) (*Certificate, error) {
	if by.Certificate == nil || !by.Certificate.IsCA {
		return nil, ErrAuthority
	}
	t, out, err := p.template(src, by.Certificate, o)
	if err != nil {
		return nil, err
	}
	above := append([]*x509.Certificate{by.Certificate}, by.Above...)
	if slices.ContainsFunc(above, constrainsNames) {
		if err := allowedBy(above, withSubjectNames(t)); err != nil {
			return nil, err
		}
	}
	if t.SignatureAlgorithm, err = algorithm(by.Signer.Public(), hashNamed(p.MinHash)); err != nil {
		return nil, err
	}
	if out.Leaf, err = sign(src, t, by.Certificate, o.Request.PublicKey, by.Signer); err != nil {
		return nil, err
	}
	// Detect usages that the parent certificates forbid, and name constraints that clients
	// interpret differently.
	if err := by.Paths.check(src.Now, o.Form, out.Leaf, above); err != nil {
		return nil, ErrPolicy.WithHint("clients would reject the certificate, because it violates a constraint of the CA or of a parent CA: %v", err)
	}
	return out, nil
}

// template checks an order against the policy and returns the certificate template.
func (p *Policy) template(src Source, issuer *x509.Certificate, o Order) (*x509.Certificate, *Certificate, error) {
	p = p.For(o.Form.Name)
	if !slices.Contains(p.Profiles, o.Form.Name) {
		return nil, nil, ErrPolicy.WithHint("this CA has no profile %q; its profiles are %s%s", o.Form.Name, strings.Join(p.Profiles, ", "), remedy(listFlag("--profiles", p.Profiles, o.Form.Name)))
	}
	if err := p.checkKey(o.Request.PublicKey); err != nil {
		return nil, nil, err
	}
	if err := p.checkHash(o.Request.SignatureAlgorithm); err != nil {
		return nil, nil, err
	}
	usage, err := o.Form.keyUsage(o.Request.PublicKey)
	if err != nil {
		return nil, nil, err
	}
	out := &Certificate{}
	if out.Notes, err = omittedExtensions(o.Request, o.Form, usage); err != nil {
		return nil, nil, err
	}
	dn, err := p.orderedSubject(issuer, o, out)
	if err != nil {
		return nil, nil, err
	}
	names, err := p.orderedNames(o, out)
	if err != nil {
		return nil, nil, err
	}
	if err := p.allowCommonName(dn, names, o.Form); err != nil {
		return nil, nil, err
	}
	if o.Limits != nil {
		if err := o.Limits.allow(o.Form, dn, names); err != nil {
			return nil, nil, err
		}
	}
	if len(dn) == 0 && len(out.Names) == 0 {
		return nil, nil, ErrPolicy.WithHint("the certificate would have neither a subject nor an alternative name")
	}
	life, err := p.life(src.Now, issuer, o.Life)
	if err == nil && o.Limits != nil {
		life, err = o.Limits.life(o.Life, life)
	}
	if err != nil {
		return nil, nil, err
	}
	raw, err := dn.encode()
	if err != nil {
		return nil, nil, err
	}
	begin, end := p.validity(src.Now, life)
	t := &x509.Certificate{
		RawSubject: raw, NotBefore: begin, NotAfter: end,
		KeyUsage: usage, ExtKeyUsage: o.Form.usages, UnknownExtKeyUsage: o.Form.otherUsages,
		DNSNames: names.dns, IPAddresses: names.ips, EmailAddresses: names.emails, URIs: names.uris,
		CRLDistributionPoints: o.CRLURLs, IssuingCertificateURL: o.IssuerURLs, OCSPServer: o.OCSPURLs,
	}
	t.ExtraExtensions, err = o.Form.extensions()
	return t, out, err
}

func (p *Policy) orderedSubject(issuer *x509.Certificate, o Order, out *Certificate) (DN, error) {
	requested := o.Subject
	var err error
	if requested == nil {
		if requested, err = parseRawDN(o.Request.RawSubject); err != nil {
			return nil, err
		}
	}
	own, err := parseRawDN(issuer.RawSubject)
	if err != nil {
		return nil, err
	}
	hosts := o.Hosts
	if hosts == nil {
		hosts = o.Request.DNSNames
	}
	serial := o.Device
	if o.Limits != nil {
		if serial, err = o.Limits.serialNumber(requested); err != nil {
			return nil, err
		}
		if requested, err = o.Limits.subject(p, requested, own, hosts); err != nil {
			return nil, err
		}
	}
	if p.Subject[fieldCommon] == RuleSupplied && len(hosts) > 0 && !slices.ContainsFunc(hosts, fitsCommonName) {
		lenient := *p // every name is too long for a common name, and clients check only the SANs
		lenient.Subject = maps.Clone(p.Subject)
		lenient.Subject[fieldCommon] = RuleOptional
		p = &lenient
	}
	dn, dropped, err := p.subject(requested, own)
	if err != nil {
		return nil, err
	}
	if serial != "" {
		dn = append(dn, DNField{fieldSerial, serial})
		dropped = slices.DeleteFunc(dropped, func(field string) bool { return field == fieldSerial })
		if err := dn.check(); err != nil {
			return nil, err
		}
	}
	for _, d := range dropped {
		out.Notes = append(out.Notes, "omitted from the subject because the policy does not list it: "+d)
	}
	out.Subject = dn
	return dn, nil
}

func (p *Policy) orderedNames(o Order, out *Certificate) (altNames, error) {
	names := altNames{dns: o.Request.DNSNames, ips: o.Request.IPAddresses, emails: o.Request.EmailAddresses, uris: o.Request.URIs}
	if o.Hosts != nil {
		given, err := parseNames(o.Hosts)
		if err != nil {
			return names, err
		}
		for _, requested := range names.all() {
			if !slices.Contains(given.all(), requested) {
				out.Notes = append(out.Notes, "replaced by the specified names: "+requested)
			}
		}
		names = given
	}
	if o.Form.Hosts && len(names.dns) == 0 && len(names.ips) == 0 {
		return names, ErrPolicy.WithHint("the profile %s is for servers, and clients check only the alternative names, not the common name: specify the names and addresses (--host db.example.com,10.0.0.1), or add a subjectAltName to the CSR", o.Form.Name)
	}
	if o.Form.Name == spiffeForm {
		if err := names.checkSVID(); err != nil {
			return names, err
		}
	}
	if err := p.allow(names); err != nil {
		return names, err
	}
	out.Names = names.all()
	return names, nil
}

// life returns the lifetime of a new certificate. A requested lifetime is either granted or
// rejected, never shortened.
func (p *Policy) life(now time.Time, issuer *x509.Certificate, requested time.Duration) (time.Duration, error) {
	left := issuer.NotAfter.Sub(now)
	switch {
	case left <= 0:
		return 0, ErrPolicy.WithHint("the CA's certificate expired at %s", issuer.NotAfter.UTC().Format(time.RFC3339))
	case requested < 0:
		return 0, ErrPolicy.WithHint("%s is not a valid certificate lifetime", requested)
	case requested > time.Duration(p.MaxLife):
		return 0, ErrPolicy.WithHint("the requested lifetime is %s, but this CA's certificates are valid for %s at most%s", Duration(requested), p.MaxLife, remedy("--max-ttl "+Duration(requested).String()))
	case requested > left:
		return 0, ErrPolicy.WithHint("the requested lifetime is %s, but the CA's certificate expires at %s", Duration(requested), issuer.NotAfter.UTC().Format(time.RFC3339))
	case requested > 0:
		return requested, nil
	}
	return min(time.Duration(p.Life), left), nil
}

// validity returns the validity period of a certificate issued now. Some clients reject
// certificates that are valid for more than a certain number of days, counting both the first and
// the last second. A MaxLife of one day or more therefore includes the backdated hour.
func (p *Policy) validity(now time.Time, life time.Duration) (begin, end time.Time) {
	begin, end = now.Add(-longBackdate), now.Add(life)
	if last := begin.Add(time.Duration(p.MaxLife) - time.Second); time.Duration(p.MaxLife) >= day && end.After(last) {
		end = last
	}
	return begin, end
}

func extensionID(last int) asn1.ObjectIdentifier { return asn1.ObjectIdentifier{2, 5, 29, last} }

// omittedExtensions returns notes on the CSR extensions that the profile does not allow. Disallowed
// extensions are ignored rather than rejected, because tools copy their whole configuration into a
// CSR. Only the names are taken from the extensions. A request for a CA certificate is rejected,
// however, because a leaf certificate would be useless to the requester.
func omittedExtensions(csr *x509.CertificateRequest, f Form, usage x509.KeyUsage) (notes []string, err error) {
	var beyond []string
	for _, e := range csr.Extensions {
		var words []string
		switch {
		case e.Id.Equal(extensionID(14)): // the subject key identifier is always computed
		case e.Id.Equal(extensionID(17)):
			words, err = otherNames(e.Value)
		case e.Id.Equal(extensionID(19)):
			err = checkConstraints(e.Value)
		case e.Id.Equal(extensionID(15)):
			words, err = extraKeyUsages(e.Value, usage)
		case e.Id.Equal(extensionID(37)):
			words, err = extraExtKeyUsages(e.Value, f)
		default:
			words = []string{"the extension " + extensionName(e.Id)}
		}
		if err != nil {
			return nil, err
		}
		beyond = append(beyond, words...)
	}
	slices.Sort(beyond)
	for _, what := range slices.Compact(beyond) {
		notes = append(notes, fmt.Sprintf("omitted because the profile %s does not include it: %s", f.Name, what))
	}
	return notes, nil
}

// extensionName returns the OID of an extension, together with its OpenSSL name if it is commonly
// requested.
func extensionName(id asn1.ObjectIdentifier) string {
	number := id.String()
	if name := map[string]string{
		"1.3.6.1.5.5.7.1.24": "tlsfeature (OCSP must-staple)", "2.16.840.1.113730.1.1": "nsCertType", "2.16.840.1.113730.1.13": "nsComment",
		"2.5.29.30": "nameConstraints", "2.5.29.31": "crlDistributionPoints", "2.5.29.32": "certificatePolicies", "2.5.29.35": "authorityKeyIdentifier",
		"1.3.6.1.5.5.7.1.1": "authorityInfoAccess",
	}[number]; name != "" {
		return name + " (" + number + ")"
	}
	return number
}

// otherNames describes the requested alternative names whose types are never included in
// certificates.
func otherNames(value []byte) (words []string, err error) {
	var names []asn1.RawValue
	if rest, err := asn1.Unmarshal(value, &names); err != nil || len(rest) > 0 {
		return nil, ErrRequest.WithHint("subjectAltName is malformed")
	}
	for _, n := range names {
		switch n.Tag {
		case 1, 2, 6, 7: // email, DNS, URI, IP: the policy decides
		case 0:
			words = append(words, "an alternative name of type otherName")
		case 4:
			words = append(words, "an alternative name of type dirName")
		default:
			words = append(words, "an alternative name of a type other than DNS, IP, email and URI")
		}
	}
	return words, nil
}

func checkConstraints(value []byte) error {
	var c struct {
		IsCA       bool `asn1:"optional"`
		MaxPathLen int  `asn1:"optional,default:-1"`
	}
	if rest, err := asn1.Unmarshal(value, &c); err != nil || len(rest) > 0 {
		return ErrRequest.WithHint("basicConstraints is malformed")
	}
	if c.IsCA {
		return ErrPolicy.WithHint("the CSR requests a CA certificate (basicConstraints CA:TRUE), but this CA issues only leaf certificates: use `holdfast ca create` to create another CA")
	}
	return nil
}

func extraKeyUsages(value []byte, given x509.KeyUsage) (words []string, err error) {
	var bits asn1.BitString
	if rest, err := asn1.Unmarshal(value, &bits); err != nil || len(rest) > 0 {
		return nil, ErrRequest.WithHint("keyUsage is malformed")
	}
	names := keyUsageNames()
	for i := range min(bits.BitLength, len(names)) {
		if bits.At(i) != 0 && given&(1<<i) == 0 {
			words = append(words, "the key usage "+names[i])
		}
	}
	return words, nil
}

func extraExtKeyUsages(value []byte, f Form) (words []string, err error) {
	var ids []asn1.ObjectIdentifier
	if rest, err := asn1.Unmarshal(value, &ids); err != nil || len(rest) > 0 {
		return nil, ErrRequest.WithHint("extendedKeyUsage is malformed")
	}
	for _, id := range ids {
		u, known := extUsageOf(id)
		switch {
		case slices.ContainsFunc(f.otherUsages, id.Equal):
		case !known:
			words = append(words, "the extended key usage "+id.String())
		case !slices.Contains(f.usages, u):
			words = append(words, "the extended key usage "+usageName(u))
		}
	}
	return words, nil
}

func extUsageOf(id asn1.ObjectIdentifier) (x509.ExtKeyUsage, bool) {
	if id.Equal(asn1.ObjectIdentifier{2, 5, 29, 37, 0}) {
		return x509.ExtKeyUsageAny, true
	}
	for last, u := range map[int]x509.ExtKeyUsage{
		1: x509.ExtKeyUsageServerAuth, 2: x509.ExtKeyUsageClientAuth, 3: x509.ExtKeyUsageCodeSigning, 4: x509.ExtKeyUsageEmailProtection,
		8: x509.ExtKeyUsageTimeStamping, 9: x509.ExtKeyUsageOCSPSigning,
	} {
		if id.Equal(asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 3, last}) {
			return u, true
		}
	}
	return 0, false
}

// SignatureBy returns the signature algorithm that a CA with the given key uses.
func (p *Policy) SignatureBy(key crypto.PublicKey) (x509.SignatureAlgorithm, error) {
	return algorithm(key, hashNamed(p.MinHash))
}

// algorithm returns the signature algorithm for a key, using a hash at least as strong as floor.
func algorithm(pub crypto.PublicKey, floor crypto.Hash) (x509.SignatureAlgorithm, error) {
	hash, ec := crypto.SHA256, false
	switch k := pub.(type) {
	case *rsa.PublicKey:
	case *ecdsa.PublicKey:
		ec = true
		switch k.Curve {
		case elliptic.P384():
			hash = crypto.SHA384
		case elliptic.P521():
			hash = crypto.SHA512
		}
	case ed25519.PublicKey:
		return x509.PureEd25519, nil
	default:
		return 0, ErrAuthority
	}
	if floor != 0 && floor.Size() > hash.Size() {
		hash = floor
	}
	switch {
	case ec && hash == crypto.SHA256:
		return x509.ECDSAWithSHA256, nil
	case ec && hash == crypto.SHA384:
		return x509.ECDSAWithSHA384, nil
	case ec:
		return x509.ECDSAWithSHA512, nil
	case hash == crypto.SHA256:
		return x509.SHA256WithRSA, nil
	case hash == crypto.SHA384:
		return x509.SHA384WithRSA, nil
	}
	return x509.SHA512WithRSA, nil
}

// requestExtensions returns the extensions for the CSR of an externally signed CA.
func requestExtensions() ([]pkix.Extension, error) {
	basic, err := asn1.Marshal(struct {
		IsCA       bool
		MaxPathLen int
	}{true, 0})
	if err != nil {
		return nil, err
	}
	usage, err := asn1.Marshal(asn1.BitString{Bytes: []byte{0x06}, BitLength: 7}) // keyCertSign, cRLSign
	if err != nil {
		return nil, err
	}
	return []pkix.Extension{{Id: extensionID(19), Critical: true, Value: basic}, {Id: extensionID(15), Critical: true, Value: usage}}, nil
}
