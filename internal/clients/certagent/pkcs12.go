package certagent

import (
	"bytes"
	"crypto/sha256"
	"crypto/sha3"
	"errors"
	"fmt"
	"strings"

	"software.sslmate.com/src/go-pkcs12"

	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// PKCS12 describes the PKCS #12 files to write. Either path may be empty.
type PKCS12 struct {
	KeyStore   string // the key and its certificates
	TrustStore string // CA certificates, marked as trusted for Java
	Password   string
	Legacy     bool // use 3DES and SHA-1, for programs that support nothing newer
}

// Password returns the first line of text, like the openssl option "-passin file:".
func Password(text []byte) (string, error) {
	const limit = 1024
	line, _, _ := strings.Cut(string(text), "\n")
	if len(line) >= limit {
		return "", fmt.Errorf("the password must be a single line of UTF-8 shorter than %d bytes", limit)
	}
	return line, nil
}

// Write writes the contents of the store in PKCS #12 format. Each file is replaced
// atomically.
func (p PKCS12) Write(s hostcert.Store) error {
	h, err := s.Load()
	if err != nil {
		return err
	}
	return p.write(h, s.CA, atomicfile.Attributes{})
}

func (p PKCS12) write(h *hostcert.KeyPair, caFile string, a atomicfile.Attributes) error {
	if p.Password == "" {
		return errors.New("the PKCS #12 password must not be empty, because applications handle empty passwords inconsistently")
	}
	if p.TrustStore != "" {
		data, err := p.trusted(h, caFile)
		if err == nil {
			err = atomicfile.Update(p.TrustStore, data, a, 0o600) // not world-readable, because the file could be used to brute-force the key's password
		}
		if err != nil {
			return err
		}
	}
	if p.KeyStore == "" {
		return nil
	}
	data, err := p.keyStore(h)
	if err == nil {
		err = atomicfile.Update(p.KeyStore, data, a, 0o600)
	}
	return err
}

// Written reports whether the files already hold what Write would write.
func (p PKCS12) Written(s hostcert.Store) bool {
	h, err := s.Load()
	if err != nil {
		return false
	}
	holds := func(name string, want []byte, err error) bool {
		have, readErr := userfile.ReadFile(name, pemfile.MaxSize)
		return name == "" || err == nil && readErr == nil && bytes.Equal(have, want)
	}
	keys, keysErr := p.keyStore(h)
	trusted, trustedErr := p.trusted(h, s.CA)
	return holds(p.KeyStore, keys, keysErr) && holds(p.TrustStore, trusted, trustedErr)
}

func (p PKCS12) keyStore(h *hostcert.KeyPair) ([]byte, error) {
	return p.encoder(h, certs.EncodeCertificates(h.Chain...)).Encode(h.Key, h.Leaf(), h.Chain[1:], p.Password)
}

func (p PKCS12) trusted(h *hostcert.KeyPair, caFile string) ([]byte, error) {
	text, err := userfile.ReadFile(caFile, pemfile.MaxSize)
	if err != nil {
		return nil, err
	}
	certificates, err := certs.ParseCertificates(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", caFile, err)
	}
	var entries []pkcs12.TrustStoreEntry
	for _, c := range certificates { // Java keeps one entry per alias, but a CA has two certificates with the same subject during a rotation
		sum := sha256.Sum256(c.Raw)
		entries = append(entries, pkcs12.TrustStoreEntry{Cert: c, FriendlyName: fmt.Sprintf("ca-%x", sum[:8])})
	}
	return p.encoder(h, text).EncodeTrustStoreEntries(entries, p.Password)
}

// encoder returns an encoder whose salts are derived from the private key and the file's contents.
// The salts are unpredictable but deterministic, so the file is rewritten and the application is
// reloaded only when the contents change.
func (p PKCS12) encoder(h *hostcert.KeyPair, content []byte) *pkcs12.Encoder {
	salts := sha3.NewSHAKE256()
	fmt.Fprintf(salts, "holdfast pkcs12 salts %t %q %q %q", p.Legacy, h.KeyText, p.Password, content)
	if p.Legacy {
		return pkcs12.LegacyDES.WithRand(salts)
	}
	return pkcs12.Modern2023.WithRand(salts)
}

// copyPKCS12 writes the PKCS #12 copies.
func (k *keeper) copyPKCS12(h *hostcert.KeyPair) error {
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
