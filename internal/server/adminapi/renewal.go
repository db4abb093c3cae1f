package adminapi

import (
	"context"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

// pathRenew and pathTrust are the paths for renewals at PublicHandler.
const (
	pathRenew   = "/v1/renew"
	pathTrust   = "/v1/trust/"
	pathCheckIn = "/v1/check-in"
)

// pathOwnTrust is below AdminPrefix.
const pathOwnTrust = "trust"

var errForeignRoot = fault.New(fault.Unavailable, "a server is there, but it is not of the cluster that the certificate is from")

type nonceAnswer struct {
	Nonce []byte `json:"nonce"`
}

// handleRenewals serves the holders of certificates, who may have none that is valid any more.
func (a *API) handleRenewals(mux *http.ServeMux) {
	mux.HandleFunc("GET "+pathTrust+"{name}", func(w http.ResponseWriter, r *http.Request) {
		t, err := a.o.Authority.Describer.Trust(r.Context(), r.PathValue("name"))
		answerJSON(w, t, err)
	})
	mux.HandleFunc("GET "+pathRenew, func(w http.ResponseWriter, _ *http.Request) {
		nonce, err := a.o.Authority.Renewals.RenewalNonce()
		w.Header().Set("Cache-Control", "no-store")
		answerJSON(w, nonceAnswer{nonce}, err)
	})
	mux.HandleFunc("POST "+pathRenew, func(w http.ResponseWriter, r *http.Request) {
		var req authority.RenewRequest
		if !readJSON(w, r, &req) {
			return
		}
		signed, err := a.o.Authority.Renewals.Renew(r.Context(), req)
		if err != nil {
			a.o.Log.Warn("refused to renew a certificate", "remote-addr", r.RemoteAddr, "certificate", serialOf(req.Certificate), "error", err)
			a.o.Authority.Refuse(r.Context(), "certificate renew", r.RemoteAddr, err)
			writeFault(w, err)
			return
		}
		answer, err := a.signAnswer(r.Context(), signed)
		answerJSON(w, answer, err)
	})
	mux.HandleFunc("POST "+pathCheckIn, func(w http.ResponseWriter, r *http.Request) {
		var report authority.CheckIn
		if readJSON(w, r, &report) {
			host, _, _ := net.SplitHostPort(r.RemoteAddr) // empty for a unix socket
			err := a.o.Authority.Hosts.CheckIn(r.Context(), report, host)
			a.o.Authority.Refuse(r.Context(), "host check-in", r.RemoteAddr, err)
			answerJSON(w, struct{}{}, err)
		}
	})
}

// serveOwnTrust tells a client what the public port tells anybody, for hosts that cannot reach that port.
func (a *API) serveOwnTrust(w http.ResponseWriter, r *http.Request) {
	t, err := a.o.Authority.Describer.Trust(r.Context(), authority.Roles()[a.o.Principal(r.Context()).Role()])
	answerJSON(w, t, err)
}

// serialOf returns the serial number in a certificate that somebody has sent, for the log.
func serialOf(der []byte) string {
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return "unreadable"
	}
	return cert.SerialNumber.Text(16)
}

// signAnswer describes an issued certificate.
func (a *API) signAnswer(ctx context.Context, s *authority.Signed) (*SignAnswer, error) {
	leaf := s.Chain[0]
	anchors, err := a.o.Authority.Directory.Anchors(ctx, s.Named)
	if err != nil {
		return nil, err
	}
	subject, err := certs.SubjectOf(leaf)
	if err != nil {
		return nil, err
	}
	answer := &SignAnswer{
		Certificate: string(certs.EncodeCertificates(s.Chain...)), CA: string(certs.EncodeCertificates(anchors...)), Subject: subject.String(),
		Serial: leaf.SerialNumber.Text(16), NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter, Notes: s.Notes, Repeated: s.Repeated,
	}
	if s.Renewable {
		answer.Renew = a.o.Authority.Describer.Origin(s.Named)
	}
	return answer, nil
}

// Renewer renews certificates at the public ports of a cluster. It needs no other certificate than the one to renew.
type Renewer struct {
	members *Client
	origin  authority.Origin
	foreign atomic.Bool // a server had another root
}

// NewRenewer returns a Renewer. A member has to prove that its certificate ends with one of the roots in the origin.
func NewRenewer(env authn.Env, o authority.Origin) *Renewer {
	r := &Renewer{members: NewClient(ClientOptions{Endpoints: o.Members, Env: env}), origin: o}
	r.members.pins = func(root []byte) bool {
		digest := sha256.Sum256(root)
		ours := slices.Contains(o.Roots, hex.EncodeToString(digest[:]))
		r.foreign.Store(!ours)
		return ours
	}
	return r
}

// Trust returns what is trusted now.
func (r *Renewer) Trust(ctx context.Context) (authority.Trust, error) {
	var t authority.Trust
	err := r.members.call(ctx, publicRequest(pathTrust+r.origin.Authority, nil, &t))
	return t, r.advise(err)
}

// Renew gets a certificate that replaces cert, whose key is key. csr is the request for the new one, DER.
func (r *Renewer) Renew(ctx context.Context, cert *x509.Certificate, key crypto.Signer, csr []byte) (*SignAnswer, error) {
	answer := new(SignAnswer)
	var failed unanswered
	for _, member := range r.members.o.Endpoints {
		err := r.renewAt(ctx, member, cert, key, csr, answer)
		if err == nil {
			return answer, nil
		}
		if decided(err) {
			return nil, err
		}
		failed = append(failed, attempt{member, err})
	}
	return nil, r.advise(failed)
}

// renewAt gets the nonce from the member that also gets the request: so the clocks of members need not agree.
func (r *Renewer) renewAt(ctx context.Context, member string, cert *x509.Certificate, key crypto.Signer, csr []byte, answer *SignAnswer) error {
	var n nonceAnswer
	err := r.members.try(ctx, member, publicRequest(pathRenew, nil, &n))
	if err != nil {
		return err
	}
	proof, err := certs.SignRenewal(r.members.o.Env.Rand, key, cert, csr, n.Nonce)
	if err != nil {
		return err
	}
	body := authority.RenewRequest{Certificate: cert.Raw, CSR: csr, Nonce: n.Nonce, Proof: proof}
	return r.members.try(ctx, member, clientRequest{path: pathRenew, body: body, limit: maxBody, take: func(data []byte) error {
		if err := json.Unmarshal(data, answer); err != nil {
			return err
		}
		chain, err := certs.ParseCertificates([]byte(answer.Certificate))
		if err == nil && chain[0].Subject.String() != cert.Subject.String() { // the encodings can differ
			err = authority.ErrBadRequest.WithHint("the member sent a certificate of another name")
		}
		return err
	}})
}

// CheckIn reports what the host of a certificate trusts: Trust.Digest. An earlier release answers with ErrNoRoute.
func (r *Renewer) CheckIn(ctx context.Context, cert *x509.Certificate, key crypto.Signer, trusted []byte) error {
	var n nonceAnswer
	if err := r.members.call(ctx, publicRequest(pathRenew, nil, &n)); err != nil {
		return err
	}
	proof, err := certs.SignRenewal(r.members.o.Env.Rand, key, cert, trusted, n.Nonce)
	if err != nil {
		return err
	}
	body := authority.CheckIn{Certificate: cert.Raw, Trusted: trusted, Nonce: n.Nonce, Proof: proof}
	return r.members.try(ctx, r.members.answered(), publicRequest(pathCheckIn, body, new(struct{})))
}

// advise adds a hint to an error.
func (r *Renewer) advise(err error) error {
	var none unanswered
	if !errors.As(err, &none) {
		return err
	}
	hint := "members are asked at their public ports (2378 by default): does one run, and can this host reach it?"
	switch {
	case r.foreign.Load():
		return fault.Advise(err, errForeignRoot.WithHint("its certificate does not end with a root that renew.yaml names; an admin can print that file anew: holdfast ca show %s --output renew", r.origin.Authority))
	case errors.As(err, new(x509.CertificateInvalidError)):
		hint = "if the certificate of the server is good, the clocks of the two hosts differ: compare them"
	}
	return fault.Advise(err, errNoAnswer.WithHint("%s", hint))
}
