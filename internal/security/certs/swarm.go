package certs

import (
	"crypto"
	"crypto/x509"
)

// NewSwarmRoot creates the root certificate that a Docker swarm uses for a CA. The root is
// self-signed and has the CA's name, key and constraints. Unlike the anchor for other relying
// parties, the swarm root allows one subordinate CA. When a swarm migrates to another CA, its new
// root is cross-signed by the previous root, and the nodes rely on the cross-signed certificate
// during the transition.
func NewSwarmRoot(src Source, own *x509.Certificate, key crypto.Signer) (*x509.Certificate, error) {
	return newAnchor(src, own, key, 1)
}

// NewSwarmCA cross-signs the new root of a swarm that is migrating to another CA, using the name
// and key in the CSR. Only the swarm accepts certificates issued under the cross-signed root. Other
// relying parties reject the chain because it violates the path length constraint of the signing
// CA.
func NewSwarmCA(src Source, by Authority, request *x509.CertificateRequest) (*x509.Certificate, error) {
	if by.Certificate == nil || !by.Certificate.IsCA {
		return nil, ErrAuthority
	}
	t := &x509.Certificate{
		RawSubject: request.RawSubject, NotBefore: src.Now.Add(-longBackdate), NotAfter: by.Certificate.NotAfter,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign, IsCA: true, MaxPathLenZero: true,
	}
	var err error
	if t.SignatureAlgorithm, err = algorithm(by.Signer.Public(), 0); err != nil {
		return nil, err
	}
	return sign(src, t, by.Certificate, request.PublicKey, by.Signer)
}

// NewNodeRequest creates a CSR as Docker Swarm nodes do: it has no names and is signed with the
// hash that matches the key's curve.
func NewNodeRequest(src Source, key crypto.Signer) (*x509.CertificateRequest, error) {
	der, err := x509.CreateCertificateRequest(src.Rand, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, err
	}
	return ParseRequest(der)
}
