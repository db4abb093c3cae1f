package certs

import (
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// DNField is one field of a distinguished name.
type DNField struct {
	Name  string // OpenSSL's long name (commonName), or a dotted OID
	Value string
}

// DN is a distinguished name, represented as an ordered list of fields.
type DN []DNField

// Fields that a policy can list, in the order in which they appear in certificates.
const (
	fieldCountry = "countryName"
	fieldCommon  = "commonName"
	fieldEmail   = "emailAddress"
)

// fieldSerial identifies a device. A policy cannot list it, but a grant can allow it.
const fieldSerial = "serialNumber"

// dnAttribute describes an attribute type in a distinguished name.
type dnAttribute struct {
	long, short string
	oid         string
	max         int  // maximum length in characters (RFC 5280 appendix A.1)
	policy      bool // whether a policy can list it
}

// dnAttributes returns the known attributes. The policy attributes are in the order in which they
// appear in certificates.
func dnAttributes() []dnAttribute {
	return []dnAttribute{
		{fieldCountry, "C", "2.5.4.6", 2, true},
		{"stateOrProvinceName", "ST", "2.5.4.8", 128, true},
		{"localityName", "L", "2.5.4.7", 128, true},
		{"organizationName", "O", "2.5.4.10", 64, true},
		{"organizationalUnitName", "OU", "2.5.4.11", 64, true},
		{fieldCommon, "CN", "2.5.4.3", 64, true},
		{fieldEmail, "emailAddress", "1.2.840.113549.1.9.1", 255, true},
		{fieldSerial, fieldSerial, "2.5.4.5", 64, false},
		{"streetAddress", "street", "2.5.4.9", 128, false},
		{"postalCode", "postalCode", "2.5.4.17", 40, false},
		{"domainComponent", "DC", "0.9.2342.19200300.100.1.25", 63, false},
		{"userId", "UID", "0.9.2342.19200300.100.1.1", 256, false},
		{"title", "title", "2.5.4.12", 64, false},
		{"surname", "SN", "2.5.4.4", 64, false},
		{"givenName", "GN", "2.5.4.42", 64, false},
	}
}

func attributeOf(match func(dnAttribute) bool) (dnAttribute, bool) {
	for _, a := range dnAttributes() {
		if match(a) {
			return a, true
		}
	}
	return dnAttribute{}, false
}

func attributeNamed(name string) (dnAttribute, bool) {
	return attributeOf(func(a dnAttribute) bool {
		return strings.EqualFold(a.long, name) || a.short == name || len(name) == len(a.short) && a.short == strings.ToUpper(name)
	})
}

// PolicyFields returns the subject fields that a policy can list.
func PolicyFields() (names []string) {
	for _, a := range dnAttributes() {
		if a.policy {
			names = append(names, a.long)
		}
	}
	return names
}

// ParseDN parses a name in the syntax of OpenSSL's -subj option, such as /C=DE/O=Example/CN=db. A +
// before another FIELD=VALUE is equivalent to /, so every field becomes a separate RDN, as in
// certificates issued by `openssl ca`. A backslash escapes the next character.
func ParseDN(text string) (DN, error) {
	if text == "" || text[0] != '/' {
		return nil, ErrBadName.WithHint("specify the subject as /C=DE/O=Example/CN=name")
	}
	var dn DN
	var field []byte
	plus, equals, escaped := -1, false, false // index of the last + in the value, and whether = has been seen
	for i := 1; i < len(text); i++ {
		c := text[i]
		switch {
		case escaped:
			escaped = false
		case c == '\\':
			escaped = true
			continue
		case c == '/':
			if err := dn.add(string(field)); err != nil {
				return nil, err
			}
			field, plus, equals = field[:0], -1, false
			continue
		case c == '+' && equals:
			plus = len(field)
		case c == '=' && plus >= 0:
			if err := dn.add(string(field[:plus])); err != nil {
				return nil, err
			}
			field, plus = field[plus+1:], -1
		case c == '=':
			equals = true
		}
		field = append(field, c)
	}
	if err := dn.add(string(field)); err != nil {
		return nil, err
	}
	return dn, nil
}

// add parses FIELD=VALUE and appends it to dn.
func (dn *DN) add(text string) error {
	name, value, ok := strings.Cut(text, "=")
	a, known := attributeNamed(name)
	switch {
	case !ok || !known:
		return ErrBadName.WithHint("%q is not FIELD=VALUE, where FIELD is one of C, ST, L, O, OU, CN, emailAddress, serialNumber, street, postalCode, DC, UID, title, SN and GN; "+
			`in a value, escape / as \/ and + as \+`, name)
	case value == "":
		return nil // an empty value omits the field, as in openssl
	}
	*dn = append(*dn, DNField{a.long, value})
	return DN{{a.long, value}}.check()
}

// parseRawDN parses a DER-encoded name.
func parseRawDN(raw []byte) (DN, error) {
	var seq pkix.RDNSequence
	if rest, err := asn1.Unmarshal(raw, &seq); err != nil || len(rest) > 0 {
		return nil, ErrBadName.WithHint("the subject is malformed")
	}
	return dnOf(seq)
}

func dnOf(seq pkix.RDNSequence) (DN, error) {
	var dn DN
	for _, set := range seq {
		for _, at := range set {
			value, ok := at.Value.(string)
			if !ok {
				return nil, ErrBadName.WithHint("the field %s is not a string", at.Type)
			}
			if value == "" {
				continue
			}
			name := at.Type.String()
			if a, ok := attributeOf(func(a dnAttribute) bool { return a.oid == name }); ok {
				name = a.long
			}
			dn = append(dn, DNField{name, value})
		}
	}
	return dn, nil
}

// Get returns the values of a field.
func (dn DN) Get(field string) (values []string) {
	for _, f := range dn {
		if f.Name == field {
			values = append(values, f.Value)
		}
	}
	return values
}

// CommonName returns the first common name, or "" if there is none.
func (dn DN) CommonName() string {
	if v := dn.Get(fieldCommon); len(v) > 0 {
		return v[0]
	}
	return ""
}

// String returns dn in the syntax of ParseDN.
func (dn DN) String() string {
	var b strings.Builder
	for _, f := range dn {
		b.WriteByte('/')
		if a, ok := attributeNamed(f.Name); ok {
			b.WriteString(a.short)
		} else {
			b.WriteString(f.Name)
		}
		b.WriteByte('=')
		for _, c := range []byte(f.Value) {
			if c == '\\' || c == '/' || c == '+' {
				b.WriteByte('\\')
			}
			b.WriteByte(c)
		}
	}
	return b.String()
}

// check returns an error if a value is not allowed in certificates.
func (dn DN) check() error {
	for _, f := range dn {
		a, ok := attributeNamed(f.Name)
		if !ok {
			return ErrBadName.WithHint("the field %s is not supported", f.Name)
		}
		n := utf8.RuneCountInString(f.Value)
		switch {
		case !utf8.ValidString(f.Value) || strings.ContainsFunc(f.Value, func(r rune) bool { return unicode.IsControl(r) || r == utf8.RuneError }):
			return ErrBadName.WithHint("%s contains control characters or invalid UTF-8", a.long)
		case n == 0 || n > a.max:
			return ErrBadName.WithHint("%s has %d characters; 1 to %d are allowed", a.long, n, a.max)
		case a.long == fieldCountry && !letters(f.Value):
			return ErrBadName.WithHint("countryName must be two letters, such as DE")
		case (a.long == fieldEmail || a.short == "DC") && strings.ContainsFunc(f.Value, func(r rune) bool { return r > unicode.MaxASCII }):
			return ErrBadName.WithHint("%s contains non-ASCII characters", a.long)
		}
	}
	return nil
}

func letters(s string) bool {
	return len(s) == 2 && !strings.ContainsFunc(s, func(r rune) bool { return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') })
}

// encode returns the DER encoding of dn. Each field is a separate RDN and has the string type that
// OpenSSL uses. The string type matters because `openssl ca` compares types when it matches a CSR's
// subject against the CA's subject.
func (dn DN) encode() ([]byte, error) {
	seq := pkix.RDNSequence{}
	for _, f := range dn {
		a, ok := attributeNamed(f.Name)
		if !ok {
			return nil, ErrBadName.WithHint("the field %s is not supported", f.Name)
		}
		var oid asn1.ObjectIdentifier
		for part := range strings.SplitSeq(a.oid, ".") {
			n, err := strconv.Atoi(part)
			if err != nil {
				return nil, fmt.Errorf("object identifier %s: %w", a.oid, err)
			}
			oid = append(oid, n)
		}
		var value any = asn1.RawValue{Tag: asn1.TagUTF8String, Bytes: []byte(f.Value)}
		switch {
		case a.long == fieldCountry:
			value = asn1.RawValue{Tag: asn1.TagPrintableString, Bytes: []byte(f.Value)}
		case a.long == fieldSerial:
			value = f.Value // encoded as PrintableString if possible
		case a.long == fieldEmail || a.short == "DC":
			value = asn1.RawValue{Tag: asn1.TagIA5String, Bytes: []byte(f.Value)}
		}
		seq = append(seq, pkix.RelativeDistinguishedNameSET{{Type: oid, Value: value}})
	}
	return asn1.Marshal(seq)
}
