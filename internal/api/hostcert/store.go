package hostcert

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// File names in a directory written by `holdfast cert issue`.
const (
	KeyFile    = "key.pem"
	CertFile   = "cert.pem"
	CAFile     = "ca.pem"
	OriginFile = "renew.yaml"
)

// ErrNoKey is wrapped by errors about a file that does not contain a usable private key.
var ErrNoKey = errors.New("no usable key")

// Store is the set of files that hold a renewable certificate and its key.
type Store struct {
	Cert, Key string // identical if one file contains both
	CA        string // CA bundle for relying parties; empty if it is not maintained
	Origin    string // YAML file that contains a pkitypes.Origin
	KeyText   string // the PEM key if Key is empty; such a key cannot be replaced
	atomicfile.Attributes
}

// In returns the Store for a directory written by `holdfast cert issue`.
func In(dir string) Store {
	return Store{Cert: filepath.Join(dir, CertFile), Key: filepath.Join(dir, KeyFile), CA: filepath.Join(dir, CAFile), Origin: filepath.Join(dir, OriginFile)}
}

// KeyPair is the certificate chain and key loaded from a Store.
type KeyPair struct {
	Chain   []*x509.Certificate
	Key     crypto.Signer
	KeyText []byte    // PEM
	issued  time.Time // estimated time of issuance

	replaced bool // the issuer was rotated, so peers reject the certificate or soon will
}

// Leaf returns the certificate of the key.
func (h *KeyPair) Leaf() *x509.Certificate { return h.Chain[0] }

// Load reads the certificate and key, after completing any update that a crash interrupted.
func (s Store) Load() (*KeyPair, error) {
	if err := s.finish(); err != nil {
		return nil, err
	}
	text, err := userfile.ReadFile(s.Cert, pemfile.MaxSize)
	if err != nil {
		return nil, err
	}
	keyText := text
	if s.Key == "" {
		keyText = []byte(s.KeyText)
	} else if s.Key != s.Cert {
		if keyText, err = userfile.ReadFile(s.Key, pemfile.MaxSize); err != nil {
			return nil, err
		}
	}
	h, err := parse(text, keyText)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.Cert, err)
	}
	return h, nil
}

// loadDated is like Load, and also estimates when the certificate was issued.
func (s Store) loadDated() (*KeyPair, error) {
	h, err := s.Load()
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(s.Cert)
	if err != nil {
		return nil, err
	}
	h.issued = issuedAt(h.Leaf(), info.ModTime())
	return h, nil
}

// parse reads certificates and their key.
func parse(text, keyText []byte) (*KeyPair, error) {
	chain, err := pemfile.Certificates(text, pemfile.Known)
	if err != nil {
		return nil, err
	}
	block, err := pemfile.FindOne(keyText, pemfile.PrivateKey, pemfile.Known)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoKey, err)
	}
	pair, err := pemfile.KeyPair(certs.EncodeCertificates(chain...), block.Text())
	if err != nil {
		return nil, err
	}
	key, ok := pair.PrivateKey.(crypto.Signer)
	if !ok {
		return nil, errors.New("the key does not support signing")
	}
	return &KeyPair{Chain: chain, Key: key, KeyText: block.Text()}, nil
}

// issuedAt estimates when a certificate was issued. NotBefore is backdated by up to an hour, which
// is significant for short-lived certificates. The file's modification time is used to refine the
// estimate.
func issuedAt(leaf *x509.Certificate, written time.Time) time.Time {
	latest := leaf.NotBefore.Add(time.Hour)
	switch {
	case written.After(latest):
		return latest
	case written.Before(leaf.NotBefore):
		return leaf.NotBefore
	}
	return written
}

// ReadOrigin reads the file that specifies where to renew a certificate.
func ReadOrigin(name string) (pkitypes.Origin, error) {
	var o pkitypes.Origin
	data, err := userfile.ReadConfig(name)
	if errors.Is(err, fs.ErrNotExist) {
		return o, fault.Advise(err, fault.New(fault.NotFound, "cannot determine where to renew the certificate").
			WithHint("%s is missing; ask an admin to generate it with `holdfast ca show AUTHORITY --output renew`", name))
	}
	if err != nil {
		return o, err
	}
	// Ignore unknown keys, so that a file from a newer release does not block renewals.
	if err := userfile.DecodeYAML(data, &o); err != nil && !errors.Is(err, userfile.ErrUnknownKey) {
		return o, fmt.Errorf("%s: %w", name, err)
	}
	if o.Authority == "" || len(o.Members) == 0 || len(o.Roots) == 0 {
		return o, fmt.Errorf("%s: the fields \"authority\", \"members\" and \"roots\" are required", name)
	}
	return o, nil
}

// Renew replaces the certificate with a new certificate for the same names. If newKey is true,
// Renew generates a new key of the same type. Otherwise the existing key is reused, so that the
// certificate and key files match at all times.
func (s Store) Renew(ctx context.Context, env authn.Env, newKey bool) (*admintypes.SignAnswer, error) {
	h, err := s.loadDated()
	if err != nil {
		return nil, err
	}
	t := NewTracker(env, s.Origin)
	answer, err := s.renew(ctx, t, h, newKey)
	if err == nil || isRefusal(err) {
		return answer, err
	}
	before, _ := t.Origin()
	if _, other := t.poll(ctx); other != nil { // there may have been a failover
		return nil, err
	}
	if now, _ := t.Origin(); sameOrigin(before, now) {
		return nil, err
	}
	return s.renew(ctx, t, h, newKey)
}

// request returns the PEM-encoded key and the CSR for a renewal.
func (s Store) request(env authn.Env, h *KeyPair, newKey bool) (keyText, csr []byte, err error) {
	for _, name := range []string{s.Cert, cmp.Or(s.Key, s.Cert), s.Origin} { // check first, to avoid issuing a certificate that cannot be written
		if err := atomicfile.CheckUpdate(name); err != nil {
			return nil, nil, err
		}
	}
	src := certs.Source{Now: env.Now(), Rand: env.Rand}
	key, keyText := h.Key, h.KeyText
	if newKey {
		if key, err = newKeyLike(src, h.Key); err != nil {
			return nil, nil, err
		}
		if keyText, err = certs.EncodeKey(key); err != nil {
			return nil, nil, err
		}
	}
	csr, err = certs.NewLeafRequest(src, key, nil, nil)
	return keyText, csr, err
}

func (s Store) renew(ctx context.Context, t *Tracker, h *KeyPair, newKey bool) (*admintypes.SignAnswer, error) {
	origin, err := t.Origin()
	if err != nil {
		return nil, err
	}
	keyText, csr, err := s.request(t.env, h, newKey)
	if err != nil {
		return nil, err
	}
	answer, err := adminclient.NewRenewer(t.env, origin).Renew(ctx, h.Leaf(), h.Key, csr)
	if err != nil {
		return nil, err
	}
	// Certificates are backdated by up to an hour.
	if next, err := parse([]byte(answer.Certificate), keyText); err == nil && t.env.Now().After(h.Leaf().NotBefore) && h.Leaf().NotBefore.Sub(next.Leaf().NotBefore) > 2*time.Hour {
		return nil, errClockBehind
	}
	if err := s.accept(t, origin, answer, keyText); err != nil {
		return nil, err
	}
	return answer, nil
}

var errClockBehind = fault.New(fault.Denied, "the renewed certificate is older than the current certificate, which was kept").WithHint("check the clocks of the members")

// accept stores a new certificate, and what the response says about the cluster at origin.
func (s Store) accept(t *Tracker, origin pkitypes.Origin, answer *admintypes.SignAnswer, keyText []byte) error {
	if _, err := parse([]byte(answer.Certificate), keyText); err != nil {
		return fmt.Errorf("invalid response from the member: %w", err)
	}
	if o := answer.Renew; o != nil { // the member list may be incomplete, so no member is removed
		origin.Authority = o.Authority
		if o.Cluster == "" { // older releases report their members only in this response
			origin = *o
		}
		t.keep(adminclient.Learn(origin, &pkitypes.Trust{Roots: o.Roots, Cluster: o.Cluster, Members: o.Members, Standbys: o.Standbys, Partial: true}, ""))
		if err := t.Unsaved(); err != nil {
			return err
		}
	}
	if err := s.keepCA([]byte(answer.CA)); err != nil {
		return err
	}
	return s.install([]byte(answer.Certificate), keyText)
}

// newKeyLike generates a new key of the same type as key.
func newKeyLike(src certs.Source, key crypto.Signer) (crypto.Signer, error) {
	switch k := key.Public().(type) {
	case ed25519.PublicKey:
		_, next, err := ed25519.GenerateKey(src.Rand)
		return next, err
	case *rsa.PublicKey:
		kind := fmt.Sprintf("rsa%d", k.N.BitLen())
		if !slices.Contains(certs.KeyKinds(), kind) {
			kind = "rsa3072"
		}
		return certs.GenerateKeyOf(src, kind)
	case *ecdsa.PublicKey:
		return certs.GenerateKeyOf(src, fmt.Sprintf("p%d", k.Curve.Params().BitSize))
	}
	return nil, errors.New("unsupported key type")
}

func (s Store) keepCA(text []byte) error {
	if s.CA == "" {
		return nil
	}
	if _, err := certs.ParseCertificates(text); err != nil {
		return fmt.Errorf("invalid CA bundle in the member's response: %w", err)
	}
	return atomicfile.Update(s.CA, text, s.Attributes, 0o644)
}

// pending returns the path of the file that holds a new certificate and its new key until both are
// installed.
func (s Store) pending() string { return s.Cert + ".renewed" }

// install installs a certificate and key. If the key changes and a crash occurs between the two
// writes, finish completes the update.
func (s Store) install(chain, key []byte) error {
	if s.Key == s.Cert {
		return atomicfile.Update(s.Cert, slices.Concat(chain, key), s.Attributes, 0o600)
	}
	if s.Key == "" {
		if _, err := parse(chain, []byte(s.KeyText)); err != nil {
			return fmt.Errorf("%s: %w", s.Cert, err)
		}
		return atomicfile.Update(s.Cert, chain, s.Attributes, 0o644)
	}
	if old, err := userfile.ReadFile(s.Key, pemfile.MaxSize); err == nil {
		if block, err := pemfile.FindOne(old, pemfile.PrivateKey, pemfile.Known); err == nil && bytes.Equal(block.Text(), key) {
			return atomicfile.Update(s.Cert, chain, s.Attributes, 0o644)
		}
	}
	if err := atomicfile.WritePrivate(s.pending(), slices.Concat(chain, key)); err != nil {
		return err
	}
	return s.finish()
}

// finish installs a pending certificate and its key.
func (s Store) finish() error {
	text, err := userfile.ReadFile(s.pending(), pemfile.MaxSize)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	h, err := parse(text, text)
	if err != nil {
		return fmt.Errorf("%s: %w", s.pending(), err)
	}
	if err := atomicfile.Update(s.Key, h.KeyText, s.Attributes, 0o600); err != nil {
		return err
	}
	if err := atomicfile.Update(s.Cert, certs.EncodeCertificates(h.Chain...), s.Attributes, 0o644); err != nil {
		return err
	}
	return os.Remove(s.pending())
}

// Pair returns the certificate and its key.
func (s Store) Pair() (*x509.Certificate, crypto.Signer, error) {
	h, err := s.Load()
	if err != nil {
		return nil, nil, err
	}
	return h.Leaf(), h.Key, nil
}

// CheckWritable returns an error if the files cannot be updated for a renewal or a root rotation.
func (s Store) CheckWritable() error {
	for _, name := range []string{s.Cert, s.CA, s.Origin} {
		if name == "" {
			continue
		}
		if err := atomicfile.CheckUpdate(name); err != nil {
			return err
		}
	}
	return nil
}

// adopt stores the CA bundle from a response, and records in h whether the certificate's issuer has
// been rotated.
func (s Store) adopt(t *pkitypes.Trust, h *KeyPair) error {
	if t.Replaced != "" {
		former, err := certs.ParseCertificates([]byte(t.Replaced))
		if err != nil {
			return fmt.Errorf("invalid previous CA certificates in the member's response: %w", err)
		}
		h.replaced = slices.ContainsFunc(former, func(c *x509.Certificate) bool { return h.Leaf().CheckSignatureFrom(c) == nil })
	}
	if t.Extended && s.trustsKeysOf(t.CA, h.Leaf().NotAfter) {
		return nil
	}
	return s.keepCA([]byte(t.CA))
}

// trustsKeysOf reports whether the CA file has the keys of bundle, and is valid until at least until.
func (s Store) trustsKeysOf(bundle string, until time.Time) bool {
	text, readErr := userfile.ReadFile(s.CA, pemfile.MaxSize)
	have, haveErr := certs.ParseCertificates(text)
	want, wantErr := certs.ParseCertificates([]byte(bundle))
	return cmp.Or(readErr, haveErr, wantErr) == nil && slices.EqualFunc(have, want, func(a, b *x509.Certificate) bool {
		return bytes.Equal(a.RawSubjectPublicKeyInfo, b.RawSubjectPublicKeyInfo) && !a.NotAfter.Before(until)
	})
}

// Adopt stores the public ports and roots that a member has reported for the certificate's CA.
func (s Store) Adopt(o pkitypes.Origin, bundle string) error {
	if err := writeOrigin(s.Origin, o); err != nil {
		return err
	}
	return s.keepCA([]byte(bundle))
}
