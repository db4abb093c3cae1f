package certagent

import (
	"crypto"
	"crypto/x509"
	"fmt"
	"path/filepath"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
)

// The methods in this file are for programs that manage their own certificate, such as a standby.

// Pair returns the certificate and its key.
func (s Store) Pair() (*x509.Certificate, crypto.Signer, error) {
	h, err := s.loadPair()
	if err != nil {
		return nil, nil, err
	}
	return h.leaf(), h.key, nil
}

// CheckWritable returns an error if the files cannot be updated for a renewal or a root rotation.
func (s Store) CheckWritable() error {
	for _, name := range []string{s.Cert, s.CA, s.Origin} {
		if name == "" {
			continue
		}
		if err := checkDirWritable(filepath.Dir(name)); err != nil {
			return err
		}
	}
	return nil
}

// Adopt stores the public ports and roots that a member has reported for the certificate's CA.
func (s Store) Adopt(o pkitypes.Origin, bundle string) error {
	if err := writeOrigin(s.Origin, o); err != nil {
		return err
	}
	return s.keepCA([]byte(bundle))
}

// adopt stores the CA bundle from a response, and records in h whether the certificate's issuer has
// been rotated.
func (s Store) adopt(t *pkitypes.Trust, h *keyPair) error {
	if t.Replaced != "" {
		former, err := certs.ParseCertificates([]byte(t.Replaced))
		if err != nil {
			return fmt.Errorf("invalid previous CA certificates in the member's response: %w", err)
		}
		h.replaced = slices.ContainsFunc(former, func(c *x509.Certificate) bool { return h.leaf().CheckSignatureFrom(c) == nil })
	}
	return s.keepCA([]byte(t.CA))
}
