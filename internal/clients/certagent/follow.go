package certagent

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/authn"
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

// Adopt stores the roots and public ports that a member has reported for the certificate's CA.
func (s Store) Adopt(i *pkitypes.Info) error {
	if i.Renew != nil {
		if err := writeOrigin(s.Origin, *i.Renew); err != nil {
			return err
		}
	}
	return s.keepCA([]byte(i.CA))
}

// Put stores a new certificate chain for the current key.
func (s Store) Put(chain []byte) error {
	h, err := s.loadPair()
	if err != nil {
		return err
	}
	if _, err := parse(chain, h.keyText); err != nil {
		return fmt.Errorf("invalid response from the member: %w", err)
	}
	return s.install(chain, h.keyText)
}

// Refresh stores the members and roots that the cluster's public ports report. It also reports
// whether the certificate's issuer has been rotated.
func (s Store) Refresh(ctx context.Context, env authn.Env) (replaced bool, err error) {
	h, err := s.load()
	if err != nil {
		return false, err
	}
	tracker := NewTracker(env, s.Origin)
	t, err := tracker.Poll(ctx)
	if err == nil {
		err = errors.Join(s.adopt(&t, h), tracker.Unsaved())
	}
	return h.replaced, err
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
