package adminapi

import (
	"context"
	"crypto/x509"
	"net"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
)

// handleRenewals registers the routes for certificate holders, whose certificates may no longer be
// valid.
func (a *API) handleRenewals(mux *http.ServeMux) {
	mux.HandleFunc("GET "+admintypes.PathTrust+"{name}", func(w http.ResponseWriter, r *http.Request) {
		t, err := a.o.Authority.Describer.Trust(r.Context(), r.PathValue("name"))
		answerJSON(w, t, err)
	})
	mux.HandleFunc("GET "+admintypes.PathRenew, func(w http.ResponseWriter, _ *http.Request) {
		nonce, err := a.o.Authority.Renewals.RenewalNonce()
		w.Header().Set("Cache-Control", "no-store")
		answerJSON(w, admintypes.NonceAnswer{Nonce: nonce}, err)
	})
	mux.HandleFunc("POST "+admintypes.PathRenew, func(w http.ResponseWriter, r *http.Request) {
		var req pkitypes.RenewRequest
		if !readJSON(w, r, &req) {
			return
		}
		signed, err := a.o.Authority.Renewals.Renew(r.Context(), req)
		if err != nil {
			a.o.Log.Warn("refused to renew a certificate", "remote-addr", r.RemoteAddr, "certificate", serialOf(req.Certificate), "error", err)
			a.o.Authority.AuditPublicRefusal(r.Context(), "certificate renew", r.RemoteAddr, err)
			writeFault(w, err)
			return
		}
		answer, err := a.signAnswer(r.Context(), signed)
		answerJSON(w, answer, err)
	})
	mux.HandleFunc("POST "+admintypes.PathCheckIn, func(w http.ResponseWriter, r *http.Request) {
		var report pkitypes.CheckIn
		if readJSON(w, r, &report) {
			host, _, _ := net.SplitHostPort(r.RemoteAddr) // empty for a Unix socket
			err := a.o.Authority.Hosts.CheckIn(r.Context(), report, host)
			a.o.Authority.AuditPublicRefusal(r.Context(), "host check-in", r.RemoteAddr, err)
			answerJSON(w, struct{}{}, err)
		}
	})
}

// serveOwnTrust serves the same trust bundle as the public port, for hosts that cannot reach that
// port.
func (a *API) serveOwnTrust(w http.ResponseWriter, r *http.Request) {
	t, err := a.o.Authority.Describer.Trust(r.Context(), authority.Roles()[a.o.Principal(r.Context()).Role()])
	answerJSON(w, t, err)
}

// serialOf returns the serial number of a client-supplied certificate, for logging.
func serialOf(der []byte) string {
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return "unreadable"
	}
	return cert.SerialNumber.Text(16)
}

// signAnswer builds the response for an issued certificate.
func (a *API) signAnswer(ctx context.Context, s *authority.Signed) (*admintypes.SignAnswer, error) {
	leaf := s.Chain[0]
	anchors, err := a.o.Authority.Directory.Anchors(ctx, s.Named)
	if err != nil {
		return nil, err
	}
	answer := &admintypes.SignAnswer{
		Certificate: string(certs.EncodeCertificates(s.Chain...)), CA: string(certs.EncodeCertificates(anchors...)), Subject: s.Subject.String(),
		Serial: leaf.SerialNumber.Text(16), NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter, Notes: s.Notes, Repeated: s.Repeated,
	}
	if s.Renewable {
		answer.Renew = a.o.Authority.Describer.Origin(s.Named)
	}
	return answer, nil
}
