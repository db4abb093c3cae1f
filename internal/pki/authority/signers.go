package authority

import (
	"bytes"
	"context"
	"crypto"
	"crypto/x509"
	"fmt"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// signers encrypts and decrypts the private keys of CAs, and caches the decrypted keys.
type signers struct {
	*base
	own *ClusterIssuers

	mu     sync.Mutex
	opened map[string]cachedKey // indexed by CA name
}

// cachedKey is the decrypted key of a named CA.
type cachedKey struct {
	publicKey []byte // DER
	signer    crypto.Signer
}

// signer returns the private key of a CA.
func (s *signers) signer(ctx context.Context, n *CA) (crypto.Signer, error) {
	cert := n.Certificate()
	if cert == nil {
		return nil, pkitypes.ErrAwaitingCertificate.WithHint("get the CA's CSR signed (holdfast ca show %s --output csr), then run: holdfast ca accept %s --cert chain.pem", n.Name, n.Name)
	}
	if n.Mode == pkitypes.ModeRole {
		return s.own.roleSigner(n)
	}
	s.mu.Lock()
	held, ok := s.opened[n.Name]
	s.mu.Unlock()
	if ok && bytes.Equal(held.publicKey, cert.RawSubjectPublicKeyInfo) {
		return held.signer, nil
	}
	place := "authority/" + n.Name
	if n.Mode == pkitypes.ModeRoot {
		place = "root/" + n.Name
	}
	key, err := s.openKey(ctx, place)
	if err != nil {
		return nil, err
	}
	if !certs.KeyMatches(key, cert) {
		return nil, pkitypes.ErrConcurrentChange // the CA was rotated after n was looked up
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opened[n.Name] = cachedKey{cert.RawSubjectPublicKeyInfo, key}
	return key, nil
}

// openKey decrypts a key that is stored under secret/.
func (s *signers) openKey(ctx context.Context, place string) (crypto.Signer, error) {
	wrapped, err := s.row(ctx, secretKey(place))
	if err != nil {
		return nil, err
	}
	return s.decryptKey(place, wrapped)
}

func (s *signers) decryptKey(place string, wrapped []byte) (crypto.Signer, error) {
	pem, err := s.o.Secrets.Open(authorityKeyPurpose, place, wrapped)
	if err != nil {
		return nil, fmt.Errorf("failed to decrypt the key of %s: %w", place, err)
	}
	return certs.ParseKey(pem)
}

// sealKey encrypts a key and returns the row that openKey reads.
func (s *signers) sealKey(place string, key crypto.Signer) (*state.Put, error) {
	return s.sealedKeyRow(authorityKeyPurpose, place, key)
}

func (b *base) sealedKeyRow(purpose, place string, key crypto.Signer) (*state.Put, error) {
	pem, err := certs.EncodeKey(key)
	if err != nil {
		return nil, err
	}
	wrapped, err := b.o.Secrets.Seal(purpose, place, pem)
	return caspace.Put(secretKey(place), wrapped), err
}

// newChain signs the certificate of a CA with the given key, and returns its chain. The services
// root signs an internal CA, and any other CA signs itself. r.Life has no default here.
func (s *signers) newChain(ctx context.Context, who policy.Principal, src certs.Source, key crypto.Signer, r CreateRequest) ([]*x509.Certificate, error) {
	if r.Mode != pkitypes.ModeInternal {
		cert, err := certs.NewSelfSigned(src, key, r.Subject, r.Life, r.Names)
		return []*x509.Certificate{cert}, err
	}
	root, err := s.servicesRoot(ctx, who)
	if err != nil {
		return nil, err
	}
	if c := root.Certificate; src.Now.Before(c.NotBefore) || !src.Now.Before(c.NotAfter) {
		return nil, pkitypes.ErrServicesRootInvalid.WithHint("it is valid from %s until %s. If the members' clocks are correct, run `holdfast rotate ca services` first",
			c.NotBefore.UTC().Format(time.RFC3339), c.NotAfter.UTC().Format(time.RFC3339))
	}
	cert, err := certs.NewInternal(src, root, key.Public(), r.Subject, r.Life, r.Names)
	return []*x509.Certificate{cert, root.Certificate}, err
}

// servicesRoot returns the root that signs the internal CAs. It creates the root on first use.
func (s *signers) servicesRoot(ctx context.Context, who policy.Principal) (certs.Authority, error) {
	place := "root/" + servicesName
	for {
		der, err := s.row(ctx, rootKey(servicesName))
		if err != nil {
			return certs.Authority{}, err
		}
		if der != nil {
			cert, err := pemfile.ParseCertificate(der)
			if err != nil {
				return certs.Authority{}, fmt.Errorf("failed to parse the stored services root: %w", err)
			}
			key, err := s.openKey(ctx, place)
			return certs.Authority{Certificate: cert, Signer: key}, err
		}
		root, err := s.newServicesRoot()
		if err != nil {
			return certs.Authority{}, err
		}
		secret, err := s.sealKey(place, root.Signer)
		if err != nil {
			return certs.Authority{}, err
		}
		if _, err := s.commit(ctx, who, []state.Compare{caspace.Absent(rootKey(servicesName))}, caspace.Put(rootKey(servicesName), root.Certificate.Raw), secret); err != nil {
			return certs.Authority{}, err
		}
	}
}

func (s *signers) newServicesRoot() (root certs.Authority, err error) {
	if root.Signer, err = certs.GenerateKeyOf(s.source(), "p256"); err == nil {
		root.Certificate, err = certs.NewServicesRoot(s.source(), root.Signer, s.o.Cluster, rootLifetime)
	}
	return root, err
}
