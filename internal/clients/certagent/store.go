package certagent

import (
	"bytes"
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
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// The names of the files in a directory of `holdfast ca issue`.
const (
	KeyFile    = "key.pem"
	CertFile   = "cert.pem"
	CAFile     = "ca.pem"
	OriginFile = "renew.yaml"
)

// ErrNoKey is in the chain of errors about a file that should have a private key.
var ErrNoKey = errors.New("no usable key")

// Store is a certificate with its key, in files that it is renewed in.
type Store struct {
	Cert, Key string // Key is the same as Cert, if that file has both
	CA        string // what relying parties trust; empty: not kept
	Origin    string // an pkitypes.Origin, as YAML
	Attributes
}

// In returns the store in a directory that `holdfast ca issue` has written.
func In(dir string) Store {
	return Store{Cert: filepath.Join(dir, CertFile), Key: filepath.Join(dir, KeyFile), CA: filepath.Join(dir, CAFile), Origin: filepath.Join(dir, OriginFile)}
}

// held is what a store has.
type held struct {
	chain   []*x509.Certificate
	key     crypto.Signer
	keyText []byte    // PEM
	issued  time.Time // when the certificate was issued, as far as one can tell

	replaced bool // another authority has replaced its issuer: others will soon refuse it, or do already
}

func (h *held) leaf() *x509.Certificate { return h.chain[0] }

// loadPair reads certificate and key. It first finishes what a crash has interrupted.
func (s Store) loadPair() (*held, error) {
	if err := s.finish(); err != nil {
		return nil, err
	}
	text, err := userfile.ReadFile(s.Cert, pemfile.MaxSize)
	if err != nil {
		return nil, err
	}
	keyText := text
	if s.Key != s.Cert {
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

// load reads a store.
func (s Store) load() (*held, error) {
	h, err := s.loadPair()
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(s.Cert)
	if err != nil {
		return nil, err
	}
	h.issued = issuedAt(h.leaf(), info.ModTime())
	return h, nil
}

// parse reads certificates and their key.
func parse(text, keyText []byte) (*held, error) {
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
		return nil, errors.New("the key cannot sign")
	}
	return &held{chain: chain, key: key, keyText: block.Text()}, nil
}

// issuedAt estimates when a certificate was issued. It begins up to an hour earlier, which counts if it lives for hours only: so the time of its
// file decides within that hour.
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

// ReadOrigin reads a file that says where a certificate is renewed.
func ReadOrigin(name string) (pkitypes.Origin, error) {
	var o pkitypes.Origin
	data, err := userfile.ReadConfig(name)
	if errors.Is(err, fs.ErrNotExist) {
		return o, fault.Advise(err, fault.New(fault.NotFound, "it is not known where the certificate is renewed").
			WithHint("%s is missing: an admin prints it with `holdfast ca show AUTHORITY --output renew`", name))
	}
	if err != nil {
		return o, err
	}
	// A later release may write more keys, and they must not stop renewals.
	if err := userfile.DecodeYAML(data, &o); err != nil && !errors.Is(err, userfile.ErrUnknownKey) {
		return o, fmt.Errorf("%s: %w", name, err)
	}
	if o.Authority == "" || len(o.Members) == 0 || len(o.Roots) == 0 {
		return o, fmt.Errorf("%s: authority, members and roots are needed", name)
	}
	return o, nil
}

// Renew replaces the certificate by a new one with the same names. With newKey it gets a new key of the same kind; otherwise the key stays, so
// that certificate and key belong together at every moment.
func (s Store) Renew(ctx context.Context, env authn.Env, newKey bool) (*admintypes.SignAnswer, error) {
	h, err := s.load()
	if err != nil {
		return nil, err
	}
	t := NewTracker(env, s.Origin)
	answer, err := s.renew(ctx, t, h, newKey)
	if err == nil || final(err) {
		return answer, err
	}
	before, _ := t.Origin()
	if _, other := t.Look(ctx); other != nil { // there may have been a failover
		return nil, err
	}
	if now, _ := t.Origin(); sameOrigin(before, now) {
		return nil, err
	}
	return s.renew(ctx, t, h, newKey)
}

// request returns the key of a renewal, as PEM, and its CSR.
func (s Store) request(env authn.Env, h *held, newKey bool) (keyText, csr []byte, err error) {
	for _, name := range []string{s.Cert, s.Key, s.Origin} { // before a certificate is issued that cannot be written
		if err := mustTake(filepath.Dir(name)); err != nil {
			return nil, nil, err
		}
	}
	src := certs.Source{Now: env.Now(), Rand: env.Rand}
	key, keyText := h.key, h.keyText
	if newKey {
		if key, err = another(src, h.key); err != nil {
			return nil, nil, err
		}
		if keyText, err = certs.EncodeKey(key); err != nil {
			return nil, nil, err
		}
	}
	csr, err = certs.NewLeafRequest(src, key, nil, nil)
	return keyText, csr, err
}

func (s Store) renew(ctx context.Context, t *Tracker, h *held, newKey bool) (*admintypes.SignAnswer, error) {
	origin, err := t.Origin()
	if err != nil {
		return nil, err
	}
	keyText, csr, err := s.request(t.env, h, newKey)
	if err != nil {
		return nil, err
	}
	answer, err := adminclient.NewRenewer(t.env, origin).Renew(ctx, h.leaf(), h.key, csr)
	if err != nil {
		return nil, err
	}
	if _, err := parse([]byte(answer.Certificate), keyText); err != nil {
		return nil, fmt.Errorf("the member's answer: %w", err)
	}
	if o := answer.Renew; o != nil { // it does not say whether it names all members, so none is dropped
		origin.Authority = o.Authority
		if o.Cluster == "" { // an earlier release tells of its members only here
			origin = *o
		}
		t.keep(adminclient.Learn(origin, &pkitypes.Trust{Roots: o.Roots, Cluster: o.Cluster, Members: o.Members, Standbys: o.Standbys, Partial: true}, ""))
		if err := t.Unsaved(); err != nil {
			return nil, err
		}
	}
	if err := s.keepCA([]byte(answer.CA)); err != nil {
		return nil, err
	}
	return answer, s.keep([]byte(answer.Certificate), keyText)
}

// another makes a new key of the same kind.
func another(src certs.Source, key crypto.Signer) (crypto.Signer, error) {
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
	return nil, errors.New("a key of an unknown kind")
}

func (s Store) keepCA(text []byte) error {
	if s.CA == "" {
		return nil
	}
	if _, err := certs.ParseCertificates(text); err != nil {
		return fmt.Errorf("the member's answer: the CA: %w", err)
	}
	_, err := replace(s.CA, text, s.Attributes, 0o644)
	return err
}

// pending is the file that has both a new certificate and its new key, until they are in their places.
func (s Store) pending() string { return s.Cert + ".renewed" }

// keep puts certificate and key in their places. If the key is another one, a crash in between is mended by finish.
func (s Store) keep(chain, key []byte) error {
	if s.Key == s.Cert {
		_, err := replace(s.Cert, slices.Concat(chain, key), s.Attributes, 0o600)
		return err
	}
	if old, err := userfile.ReadFile(s.Key, pemfile.MaxSize); err == nil {
		if block, err := pemfile.FindOne(old, pemfile.PrivateKey, pemfile.Known); err == nil && bytes.Equal(block.Text(), key) {
			_, err := replace(s.Cert, chain, s.Attributes, 0o644)
			return err
		}
	}
	if err := write(s.pending(), slices.Concat(chain, key), Attributes{}, 0o600); err != nil {
		return err
	}
	return s.finish()
}

// finish puts a pending certificate and its key in their places.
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
	if _, err := replace(s.Key, h.keyText, s.Attributes, 0o600); err != nil {
		return err
	}
	if _, err := replace(s.Cert, certs.EncodeCertificates(h.chain...), s.Attributes, 0o644); err != nil {
		return err
	}
	return os.Remove(s.pending())
}
