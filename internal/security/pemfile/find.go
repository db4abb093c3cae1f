package pemfile

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
)

// Kind is the type of a PEM block. Kinds can be combined with |.
type Kind uint8

// Block kinds.
const (
	Certificate Kind = 1 << iota
	RevocationList
	Request
	PrivateKey
	PublicKey
	Parameters // key parameters, which are also encoded in the key

	unknown Kind = 0
	// Known is the set of all kinds. Use Known for files that may contain any known block in
	// addition to the wanted blocks.
	Known = Certificate | RevocationList | Request | PrivateKey | PublicKey | Parameters
)

// String returns the names of the kinds in k, for use in messages.
func (k Kind) String() string {
	var words []string
	for i, w := range []string{"certificate", "CRL", "signing request", "private key", "public key", "parameter"} {
		if k&(1<<i) != 0 {
			words = append(words, w)
		}
	}
	return strings.Join(words, " or ")
}

// Find returns the blocks whose kind is in want, or an error if there are none. Blocks whose kind
// is in ignore are skipped. Any other block is probably a mistake and causes an error. DER input is
// treated as a single block of kind want.
func Find(data []byte, want, ignore Kind) ([]Block, error) {
	if isDER(data) && len(data) <= MaxSize {
		return []Block{{Kind: want, Bytes: data}}, nil
	}
	all, err := Parse(data)
	if err != nil {
		return nil, err
	}
	var found []Block
	for _, b := range all {
		switch {
		case b.Kind&want != 0:
			found = append(found, b)
		case b.Kind&ignore == 0:
			return nil, lineError(b.Line, "found a %s where %ss are expected%s", b.Label, want, conversionHint(b.Label, want))
		}
	}
	switch {
	case len(found) > 0:
		return found, nil
	case len(all) > 0:
		return nil, fmt.Errorf("no %s found: the input has a %s where %ss are expected (line %d)%s", want, all[0].Label, want, all[0].Line, conversionHint(all[0].Label, want))
	}
	if bytes.HasPrefix(bytes.TrimSpace(data), []byte("MII")) { // DER of more than 255 bytes
		return nil, fmt.Errorf("no %s found: the input is base64 without the -----BEGIN %s----- and -----END %[2]s----- lines", want, labelOf(want))
	}
	return nil, fmt.Errorf("no %s found: the input is neither DER nor PEM (failed to find any PEM data)", want)
}

// FindOne is like Find, but requires exactly one matching block.
func FindOne(data []byte, want, ignore Kind) (Block, error) {
	found, err := Find(data, want, ignore)
	if err != nil {
		return Block{}, err
	}
	if len(found) > 1 {
		return Block{}, lineError(found[1].Line, "found a second %s (the first is on line %d): keep only the correct one", want, found[0].Line)
	}
	return found[0], nil
}

// conversionHint returns advice on how to obtain the wanted kind from a block with the given label,
// or "" if there is no advice.
func conversionHint(label string, want Kind) string {
	switch kindOf(label) {
	case RevocationList:
		return ": put CRLs in a separate file"
	case PrivateKey:
		if want == Request {
			return ": run openssl req -new -key FILE to create a CSR for the key"
		}
	case Request:
		return ": have a CA sign the CSR to get a certificate (holdfast ca sign)"
	case unknown:
		switch label {
		case "PKCS7", "PKCS #7 SIGNED DATA", "CMS":
			if want == Certificate {
				return ": run openssl pkcs7 -print_certs -in FILE -out NEW to extract the certificates"
			}
		case "TRUSTED CERTIFICATE":
			return ": run openssl x509 -in FILE -out NEW to convert it to a plain certificate"
		default:
			return fmt.Sprintf(": if only the label is wrong, change it to %q", labelOf(want))
		}
	}
	return ""
}

// ErrEncrypted is returned for a private key that is encrypted with a passphrase.
var ErrEncrypted = errors.New("the private key is encrypted with a passphrase, which cannot be entered here: run openssl pkey -in KEY -out NEW to decrypt it")

// Text returns the PEM encoding of b.
func (b Block) Text() []byte {
	label := b.Label
	if label == "" {
		label = labelOf(b.Kind)
	}
	return pem.EncodeToMemory(&pem.Block{Type: label, Bytes: b.Bytes})
}

// labelOf returns the PEM label for k. If k combines several kinds, labelOf uses the first kind.
func labelOf(k Kind) string {
	for i, label := range []string{"CERTIFICATE", "X509 CRL", "CERTIFICATE REQUEST", "PRIVATE KEY", "PUBLIC KEY"} {
		if k&(1<<i) != 0 {
			return label
		}
	}
	return ""
}

// Certificates parses the certificates in data, and returns an error if there are none. Blocks
// whose kind is in ignore are skipped; any other block is an error.
func Certificates(data []byte, ignore Kind) ([]*x509.Certificate, error) {
	blocks, err := Find(data, Certificate, ignore)
	if err != nil {
		return nil, err
	}
	certs := make([]*x509.Certificate, len(blocks))
	for i, b := range blocks {
		certs[i], err = ParseCertificate(b.Bytes)
		if err != nil && b.Line == 0 {
			return nil, fmt.Errorf("the input is not a DER certificate: %w (to extract certificates from other formats, run openssl pkcs12 -nodes -in FILE or openssl pkcs7 -inform DER -print_certs -in FILE)", err)
		}
		if err != nil {
			return nil, lineError(b.Line, "certificate %d: %w", i+1, err)
		}
	}
	return certs, nil
}

// maxKeys limits both the number of private keys in a file and the number of certificates that each
// key is tried against.
const maxKeys = 16

// KeyPair returns the chain in cert together with the matching private key from key. cert and key
// may be the same data, and key may contain other keys as well.
func KeyPair(cert, key []byte) (tls.Certificate, error) {
	chain, err := Certificates(cert, Known)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("invalid certificate: %w", err)
	}
	keys, err := Find(key, PrivateKey, Known)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("invalid key: %w", err)
	}
	if len(keys) > maxKeys {
		return tls.Certificate{}, fmt.Errorf("found %d private keys; the limit is %d", len(keys), maxKeys)
	}
	var errs []error
	for _, k := range keys {
		err := ErrEncrypted
		if !k.Encrypted {
			var pair tls.Certificate
			if pair, err = pairOf(chain[0], k); err == nil {
				for _, c := range chain[1:] {
					pair.Certificate = append(pair.Certificate, c.Raw)
				}
				return pair, nil
			}
			for i, c := range chain[1:min(len(chain), maxKeys)] {
				if _, other := pairOf(c, k); other == nil {
					err = fmt.Errorf("%w; the key matches certificate %d, which must come first in its file", err, i+2)
				}
			}
		}
		errs = append(errs, fmt.Errorf("%w (key on line %d)", err, k.Line))
	}
	return tls.Certificate{}, errors.Join(errs...)
}

func pairOf(cert *x509.Certificate, key Block) (tls.Certificate, error) {
	return tls.X509KeyPair(Block{Kind: Certificate, Bytes: cert.Raw}.Text(), key.Text())
}
