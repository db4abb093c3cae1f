package certs

import (
	"crypto"
	"crypto/x509"
)

// NewSwarmRoot makes the certificate of an authority that a Docker swarm gets as its root: self-signed, with the authority's name, key and constraints.
// It differs from that for other relying parties in that one CA may stand below it. A swarm that moves away has its next root certified by the one
// before, and its nodes trust that while they change over.
func NewSwarmRoot(src Source, own *x509.Certificate, key crypto.Signer) (*x509.Certificate, error) {
	return newAnchor(src, own, key, 1)
}

// NewSwarmCA certifies the next root of a swarm that moves away, with the name and the key in its request. Only the swarm accepts what that has
// issued: to everybody who trusts by as other relying parties do, the path is too long.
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

// NewNodeRequest makes a signing request as the engines of a swarm do: without any name, signed with the hash of the key's curve.
func NewNodeRequest(src Source, key crypto.Signer) (*x509.CertificateRequest, error) {
	der, err := x509.CreateCertificateRequest(src.Rand, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, err
	}
	return ParseRequest(der)
}
