package authn

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// loadSelfSigned returns the auto-tls certificate. The stored certificate is reused if it is within
// the first two thirds of its lifetime and covers every host. Otherwise, loadSelfSigned generates
// and stores a new certificate. On error, a running Identity keeps its current certificate.
func (i *Identity) loadSelfSigned(now time.Time) (pair tls.Certificate, changed bool, err error) {
	store, name := i.config.AutoTLSStore, i.config.Side.String()+"-auto-tls.pem"
	data, stored, err := store.Load(name)
	if err == nil && stored {
		pair, err = pemfile.KeyPair(data, data)
	}
	if err != nil {
		return tls.Certificate{}, false, fmt.Errorf("failed to read the auto-tls certificate: %w", err)
	}
	if stored && now.Before(RenewAt(pair.Leaf)) && !now.Before(pair.Leaf.NotBefore) && coversHosts(pair.Leaf, i.config.AutoTLSHosts) {
		return pair, i.current.Load() == nil || !bytes.Equal(pair.Leaf.Raw, i.current.Load().server[0].Leaf.Raw), nil
	}
	data, err = i.selfSign(now)
	if err == nil {
		if err = store.Store(name, data); err == nil {
			pair, err = pemfile.KeyPair(data, data)
		}
	}
	if err != nil {
		return tls.Certificate{}, false, fmt.Errorf("failed to generate the auto-tls certificate: %w", err)
	}
	i.env.Log.Warn("automatically generate certificates", "side", i.config.Side.String(),
		"certificate-validity-bound-not-after", pair.Leaf.NotAfter)
	return pair, true, nil
}

// RenewAt returns the time to renew c, which is after two thirds of its lifetime.
func RenewAt(c *x509.Certificate) time.Time {
	return c.NotBefore.Add(c.NotAfter.Sub(c.NotBefore) / 3 * 2)
}

// coversHosts reports whether c lists all of hosts.
func coversHosts(c *x509.Certificate, hosts []string) bool {
	return !slices.ContainsFunc(hosts, func(h string) bool {
		if ip := net.ParseIP(h); ip != nil {
			return !slices.ContainsFunc(c.IPAddresses, ip.Equal)
		}
		return !slices.Contains(c.DNSNames, h)
	})
}

// selfSign generates a self-signed, non-CA certificate for server and client use. It returns the
// certificate and its key as PEM.
func (i *Identity) selfSign(now time.Time) ([]byte, error) {
	key, err := certs.GenerateKey(i.env.Rand)
	if err != nil {
		return nil, err
	}
	serial, err := certs.NewSerial(i.env.Rand)
	if err != nil {
		return nil, err
	}
	life := i.config.AutoTLSValidity
	if life == 0 {
		life = defaultAutoTLSValidity
	}
	t := &x509.Certificate{
		SerialNumber:          serial,
		Subject:               pkix.Name{Organization: []string{"Holdfast auto-tls"}, CommonName: fmt.Sprintf("%x", serial.Bytes()[:4])},
		NotBefore:             now.Add(-certs.Backdate),
		NotAfter:              now.Add(life),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}
	for _, h := range i.config.AutoTLSHosts {
		if ip := net.ParseIP(h); ip != nil {
			t.IPAddresses = append(t.IPAddresses, ip)
		} else {
			t.DNSNames = append(t.DNSNames, h)
		}
	}
	der, err := x509.CreateCertificate(i.env.Rand, t, t, key.Public(), key)
	if err != nil {
		return nil, err
	}
	keyPEM, err := certs.EncodeKey(key)
	if err != nil {
		return nil, err
	}
	return append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), keyPEM...), nil
}

// NewThrowaway returns an identity for the public port of a host that has no certificate yet. Its
// self-signed certificate is not stored, and only DialUnverified accepts it.
func NewThrowaway(env Env) (*Identity, error) {
	env.Log = slog.New(slog.DiscardHandler) // the warnings are about auto-tls on ports that serve data
	return New(Config{Side: PublicSide, AutoTLS: true, AutoTLSStore: new(lastSaved)}, env)
}

// lastSaved is a Store for one certificate in memory.
type lastSaved struct{ pem []byte }

func (s *lastSaved) Load(string) ([]byte, bool, error) { return s.pem, s.pem != nil, nil }

func (s *lastSaved) Store(_ string, pem []byte) error {
	s.pem = pem
	return nil
}
