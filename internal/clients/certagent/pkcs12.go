package certagent

import (
	"crypto/sha256"
	"crypto/sha3"
	"errors"
	"fmt"
	"strings"

	"software.sslmate.com/src/go-pkcs12"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// PKCS12 names files in PKCS #12. Either may be empty.
type PKCS12 struct {
	KeyStore   string // the key and its certificates
	TrustStore string // what relying parties trust, marked so for Java
	Password   string
	Legacy     bool // 3DES and SHA-1, for programs that know nothing newer
}

// Password returns the first line of text, as openssl's -passin file: does.
func Password(text []byte) (string, error) {
	const limit = 1024
	line, _, _ := strings.Cut(string(text), "\n")
	if len(line) >= limit {
		return "", fmt.Errorf("a password is a line of UTF-8 with less than %d bytes", limit)
	}
	return line, nil
}

// WritePKCS12 writes what the store has, each file in one step.
func (s Store) WritePKCS12(p PKCS12) error {
	h, err := s.loadPair()
	if err != nil {
		return err
	}
	return p.write(h, s.CA, Attributes{})
}

func (p PKCS12) write(h *held, caFile string, a Attributes) error {
	if p.Password == "" {
		return errors.New("the password for PKCS #12 is empty: programs differ in how they read such a file")
	}
	if p.TrustStore != "" {
		data, err := p.trusted(h, caFile)
		if err == nil {
			_, err = replace(p.TrustStore, data, a, 0o600) // not for everybody: the password of the key could be guessed from it
		}
		if err != nil {
			return err
		}
	}
	if p.KeyStore == "" {
		return nil
	}
	data, err := p.encoder(h, certs.EncodeCertificates(h.chain...)).Encode(h.key, h.leaf(), h.chain[1:], p.Password)
	if err == nil {
		_, err = replace(p.KeyStore, data, a, 0o600)
	}
	return err
}

func (p PKCS12) trusted(h *held, caFile string) ([]byte, error) {
	text, err := userfile.ReadFile(caFile, pemfile.MaxSize)
	if err != nil {
		return nil, err
	}
	certificates, err := certs.ParseCertificates(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", caFile, err)
	}
	var entries []pkcs12.TrustStoreEntry
	for _, c := range certificates { // Java keeps one entry of a name, and an authority that is being replaced has two certificates with one subject
		sum := sha256.Sum256(c.Raw)
		entries = append(entries, pkcs12.TrustStoreEntry{Cert: c, FriendlyName: fmt.Sprintf("ca-%x", sum[:8])})
	}
	return p.encoder(h, text).EncodeTrustStoreEntries(entries, p.Password)
}

// encoder derives salts from the private key and all that goes into the file. Nobody can foresee them, and the same content gives the same bytes:
// so a file is written, and its program reloaded, only when something has changed.
func (p PKCS12) encoder(h *held, content []byte) *pkcs12.Encoder {
	salts := sha3.NewSHAKE256()
	fmt.Fprintf(salts, "holdfast pkcs12 salts %t %q %q %q", p.Legacy, h.keyText, p.Password, content)
	if p.Legacy {
		return pkcs12.LegacyDES.WithRand(salts)
	}
	return pkcs12.Modern2023.WithRand(salts)
}

// copyPKCS12 writes the copies in PKCS #12.
func (k *keeper) copyPKCS12(h *held) error {
	if k.PasswordFile == "" {
		return nil
	}
	text, err := userfile.ReadText(k.PasswordFile, userfile.MaxSecret)
	if err != nil {
		return err
	}
	word, err := Password(text)
	if err != nil {
		return fmt.Errorf("%s: %w", k.PasswordFile, err)
	}
	return PKCS12{k.Copy.PKCS12, k.Copy.TrustStore, word, k.Legacy}.write(h, k.store.CA, k.attributes)
}
