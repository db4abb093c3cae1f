package adminclient

import (
	"context"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"slices"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

var errForeignRoot = fault.New(fault.Unavailable, "the server does not belong to the cluster that issued the certificate")

// Renewer renews certificates through the public ports of a cluster. The only credential required
// is the certificate being renewed.
type Renewer struct {
	members *Client
	origin  pkitypes.Origin
	foreign atomic.Bool // set if a server presented an unknown root
}

// NewRenewer returns a Renewer. Members must present a certificate that chains to one of the
// origin's roots.
func NewRenewer(env authn.Env, o pkitypes.Origin) *Renewer {
	r := &Renewer{members: New(Options{Endpoints: o.Members, Env: env}), origin: o}
	r.members.pins = func(root []byte) bool {
		digest := sha256.Sum256(root)
		ours := slices.Contains(o.Roots, hex.EncodeToString(digest[:]))
		r.foreign.Store(!ours)
		return ours
	}
	return r
}

// Trust returns the current trust bundle.
func (r *Renewer) Trust(ctx context.Context) (pkitypes.Trust, error) {
	t, err := api.Trust.At(r.origin.Authority).Call(ctx, r.members, api.None{})
	return t, r.advise(err)
}

// Renew obtains a certificate to replace cert. key is the private key of cert, and csr is the
// DER-encoded CSR for the new certificate.
func (r *Renewer) Renew(ctx context.Context, cert *x509.Certificate, key crypto.Signer, csr []byte) (*admintypes.SignAnswer, error) {
	answer := new(admintypes.SignAnswer)
	var failed endpointErrors
	for _, member := range r.members.o.Endpoints {
		err := r.renewAt(ctx, member, cert, key, csr, answer)
		if err == nil {
			return answer, nil
		}
		if isFinal(err) {
			return nil, err
		}
		failed = append(failed, attempt{member, err})
	}
	return nil, r.advise(failed)
}

// renewAt gets the nonce from the same member that receives the request, so the members' clocks do
// not need to be synchronized.
func (r *Renewer) renewAt(ctx context.Context, member string, cert *x509.Certificate, key crypto.Signer, csr []byte, answer *admintypes.SignAnswer) error {
	n, err := api.Nonce.Call(ctx, r.members.only(member), api.None{})
	if err != nil {
		return err
	}
	proof, err := certs.SignRenewal(r.members.o.Env.Rand, key, cert, csr, n.Nonce)
	if err != nil {
		return err
	}
	body := pkitypes.RenewRequest{Certificate: cert.Raw, CSR: csr, Nonce: n.Nonce, Proof: proof}
	return r.members.try(ctx, member, clientRequest{path: api.Renew.Path, body: body, limit: admintypes.MaxBody, decode: func(data []byte) error {
		if err := json.Unmarshal(data, answer); err != nil {
			return err
		}
		chain, err := certs.ParseCertificates([]byte(answer.Certificate))
		if err == nil && chain[0].Subject.String() != cert.Subject.String() { // compare as strings, because the encodings can differ
			err = pkitypes.ErrBadRequest.WithHint("the member returned a certificate with a different subject")
		}
		return err
	}})
}

// CheckIn reports the digest (Trust.Digest) of the trust bundle installed on a certificate's host.
// It returns ErrNoRoute if the member runs an earlier release.
func (r *Renewer) CheckIn(ctx context.Context, cert *x509.Certificate, key crypto.Signer, trusted []byte) error {
	n, err := api.Nonce.Call(ctx, r.members, api.None{})
	if err != nil {
		return err
	}
	proof, err := certs.SignRenewal(r.members.o.Env.Rand, key, cert, trusted, n.Nonce)
	if err != nil {
		return err
	}
	body := pkitypes.CheckIn{Certificate: cert.Raw, Trusted: trusted, Nonce: n.Nonce, Proof: proof}
	_, err = api.CheckIn.Call(ctx, r.members.only(r.members.Endpoint()), body)
	return err
}

// advise adds a hint to an error.
func (r *Renewer) advise(err error) error {
	if _, ok := errors.AsType[endpointErrors](err); !ok {
		return err
	}
	hint := "check that a member is running and that this host can reach its public port (2378 by default)"
	switch {
	case r.foreign.Load():
		return fault.Advise(err, errForeignRoot.WithHint("the server's certificate does not chain to a root in renew.yaml; ask an admin to generate a new file: holdfast ca show %s --output renew", r.origin.Authority))
	case errors.As(err, new(x509.CertificateInvalidError)):
		hint = "if the server's certificate is valid, check for clock skew between the two hosts"
	}
	return fault.Advise(err, errNoAnswer.WithHint("%s", hint))
}
