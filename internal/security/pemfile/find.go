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

// Kind says what a block is; kinds can be combined with |.
type Kind uint8

// The kinds.
const (
	Certificate Kind = 1 << iota
	RevocationList
	Request
	PrivateKey
	PublicKey
	Parameters // parameters of a key, which the key itself contains too

	unknown Kind = 0
	// Known is all kinds, for files that may contain any of them besides the wanted blocks.
	Known = Certificate | RevocationList | Request | PrivateKey | PublicKey | Parameters
)

// String names the kinds for a message.
func (k Kind) String() string {
	var words []string
	for i, w := range []string{"certificate", "CRL", "signing request", "private key", "public key", "parameter"} {
		if k&(1<<i) != 0 {
			words = append(words, w)
		}
	}
	return strings.Join(words, " or ")
}

// Find returns the blocks of the kinds want, at least one. Blocks of the kinds beside are ignored. Any other block is an error, because it is
// probably a mistake. Data in DER is taken for one block of the kind want.
func Find(data []byte, want, beside Kind) ([]Block, error) {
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
		case b.Kind&beside == 0:
			return nil, at(b.Line, "a %s where %ss are expected%s", b.Label, want, wayOut(b.Label, want))
		}
	}
	switch {
	case len(found) > 0:
		return found, nil
	case len(all) > 0:
		return nil, fmt.Errorf("no %s in it: a %s where %ss are expected (line %d)%s", want, all[0].Label, want, all[0].Line, wayOut(all[0].Label, want))
	}
	if bytes.HasPrefix(bytes.TrimSpace(data), []byte("MII")) { // DER of more than 255 bytes
		return nil, fmt.Errorf("no %s in it: base64 without its lines -----BEGIN %s----- and -----END %[2]s-----", want, labelOf(want))
	}
	return nil, fmt.Errorf("no %s in it: neither DER nor PEM (failed to find any PEM data)", want)
}

// FindOne does the same if there must be exactly one block.
func FindOne(data []byte, want, beside Kind) (Block, error) {
	found, err := Find(data, want, beside)
	if err != nil {
		return Block{}, err
	}
	if len(found) > 1 {
		return Block{}, at(found[1].Line, "a second %s; the first is in line %d: keep only the right one", want, found[0].Line)
	}
	return found[0], nil
}

// wayOut returns advice how to get a wanted block from a file with a block of that label; empty if there is none.
func wayOut(label string, want Kind) string {
	switch kindOf(label) {
	case RevocationList:
		return ": revocation lists go into a file of their own"
	case PrivateKey:
		if want == Request {
			return ": openssl req -new -key FILE makes a request for it"
		}
	case Request:
		return ": a CA makes a certificate of it (holdfast ca sign)"
	case unknown:
		switch label {
		case "PKCS7", "PKCS #7 SIGNED DATA", "CMS":
			if want == Certificate {
				return ": openssl pkcs7 -print_certs -in FILE -out NEW takes the certificates out of it"
			}
		case "TRUSTED CERTIFICATE":
			return ": openssl x509 -in FILE -out NEW makes a plain certificate of it"
		default:
			return fmt.Sprintf(": if it is one, the label has to be %q", labelOf(want))
		}
	}
	return ""
}

// ErrEncrypted is returned for a private key that is encrypted with a passphrase.
var ErrEncrypted = errors.New("the private key is under a passphrase, and nobody is there to type it: openssl pkey -in KEY -out NEW takes it off")

// Text returns b alone as PEM.
func (b Block) Text() []byte {
	label := b.Label
	if label == "" {
		label = labelOf(b.Kind)
	}
	return pem.EncodeToMemory(&pem.Block{Type: label, Bytes: b.Bytes})
}

// labelOf returns the label of blocks of that kind. If k has several kinds, it uses the first.
func labelOf(k Kind) string {
	for i, label := range []string{"CERTIFICATE", "X509 CRL", "CERTIFICATE REQUEST", "PRIVATE KEY", "PUBLIC KEY"} {
		if k&(1<<i) != 0 {
			return label
		}
	}
	return ""
}

// Certificates returns the certificates in data, at least one. Blocks of the kinds beside are ignored; any other block is an error.
func Certificates(data []byte, beside Kind) ([]*x509.Certificate, error) {
	blocks, err := Find(data, Certificate, beside)
	if err != nil {
		return nil, err
	}
	certs := make([]*x509.Certificate, len(blocks))
	for i, b := range blocks {
		certs[i], err = x509.ParseCertificate(b.Bytes)
		if err != nil && b.Line == 0 {
			return nil, fmt.Errorf("no certificate in DER: %w (openssl pkcs12 -nodes -in FILE, or openssl pkcs7 -inform DER -print_certs -in FILE, takes certificates out of other files)", err)
		}
		if err != nil {
			return nil, at(b.Line, "certificate %d: %w", i+1, err)
		}
	}
	return certs, nil
}

// maxKeys is how many private keys a file may have. Each is tried with up to as many certificates.
const maxKeys = 16

// KeyPair returns the chain in cert with the private key in key that belongs to it. Both may be the same text, and it may have other keys
// too.
func KeyPair(cert, key []byte) (tls.Certificate, error) {
	chain, err := Certificates(cert, Known)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("the certificate: %w", err)
	}
	keys, err := Find(key, PrivateKey, Known)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("the key: %w", err)
	}
	if len(keys) > maxKeys {
		return tls.Certificate{}, fmt.Errorf("%d private keys; %d are tried at most", len(keys), maxKeys)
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
					err = fmt.Errorf("%w, but that of certificate %d, which has to be the first of its file", err, i+2)
				}
			}
		}
		errs = append(errs, fmt.Errorf("%w (the key in line %d)", err, k.Line))
	}
	return tls.Certificate{}, errors.Join(errs...)
}

func pairOf(cert *x509.Certificate, key Block) (tls.Certificate, error) {
	return tls.X509KeyPair(Block{Kind: Certificate, Bytes: cert.Raw}.Text(), key.Text())
}
