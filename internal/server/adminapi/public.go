package adminapi

import (
	"io"
	"net"
	"net/http"
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/acme"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/est"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/usage"
)

// PublicHandler serves the routes of api.Public, ACME, EST and the cfssl API for grant holders.
func (a *API) PublicHandler() http.Handler {
	m := newMux(api.Public, &a.o)
	m.identify = func(*http.Request) (policy.Principal, error) { return policy.Principal{}, nil }
	servePublic(m)
	serve(m, api.PublicCRL, func(c *call, _ api.CRLQuery) (api.Raw, error) {
		if name, ok := strings.CutSuffix(c.r.PathValue("file"), ".crl"); ok {
			a.SendList(c.w, c.r, name)
		} else {
			http.NotFound(c.w, c.r)
		}
		return nil, nil
	})
	if a.o.ACME != nil {
		m.Handle(acme.Prefix, a.o.ACME)
	}
	m.Handle(est.Prefix, est.New(a.o.Authority, a.o.Log))
	cfsslRemote{a.o.Authority, a.o.Now, a.o.Log}.register(m.ServeMux)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m.ServeHTTP(w, r.WithContext(authority.WithPublicRequest(r.Context())))
	})
}

func servePublic(m *mux) {
	serve(m, api.Live, func(c *call, _ api.None) (api.Raw, error) {
		io.WriteString(c.w, "ok\n")
		return nil, nil
	})
	serve(m, api.Roots, func(c *call, _ api.None) (api.Raw, error) {
		roots := c.Authority.ClusterIssuers.PublicRoots()
		if len(roots) == 0 {
			return nil, pkitypes.ErrNoAuthority
		}
		c.w.Header().Set("Content-Type", api.Roots.MediaType)
		c.w.Write(certs.EncodeCertificates(roots...))
		return nil, nil
	})
	serve(m, api.Trust, func(c *call, _ api.None) (pkitypes.Trust, error) {
		return deref(c.Authority.Describer.Trust(c.ctx, c.name))
	})
	serve(m, api.PublicSPIFFEBundle, (*call).spiffeBundle)
	serve(m, api.ClusterID, func(c *call, _ api.None) (admintypes.ClusterAnswer, error) {
		return admintypes.ClusterAnswer{Cluster: c.Authority.Cluster()}, nil
	})
	serve(m, api.Join, func(c *call, b pkitypes.JoinRequest) (pkitypes.JoinResponse, error) {
		answer, err := c.Authority.Joining.Admit(c.ctx, b)
		if err != nil {
			c.Log.Warn("rejected a join request", "remote-addr", c.r.RemoteAddr, "error", err)
			c.Authority.AuditPublicRefusal(c.ctx, "join token use", c.r.RemoteAddr, err)
		}
		return deref(answer, err)
	})
	serve(m, api.RequestCertificate, func(c *call, b admintypes.RequestBody) (admintypes.SignAnswer, error) {
		answer, err := c.signAnswer(c.requestFrom(b))
		if err != nil {
			c.Log.Warn("rejected a token-based certificate request", "remote-addr", c.r.RemoteAddr, "error", err)
			c.Authority.AuditPublicRefusal(c.ctx, "certificate issue", c.r.RemoteAddr, err)
		}
		return answer, err
	})
	serve(m, api.Nonce, func(c *call, _ api.None) (admintypes.NonceAnswer, error) {
		nonce, err := c.Authority.Renewals.RenewalNonce()
		return admintypes.NonceAnswer{Nonce: nonce}, err
	})
	serve(m, api.Renew, func(c *call, b pkitypes.RenewRequest) (admintypes.SignAnswer, error) {
		signed, err := c.Authority.Renewals.Renew(c.ctx, b)
		if err != nil {
			c.Log.Warn("refused to renew a certificate", "remote-addr", c.r.RemoteAddr, "certificate", serialOf(b.Certificate), "error", err)
			c.Authority.AuditPublicRefusal(c.ctx, "certificate renew", c.r.RemoteAddr, err)
		} else { // only now has the name been verified
			counted := usage.From(c.ctx)
			counted.Identify(usage.Caller{Kind: usage.Certificate, Name: signed.Chain[0].Subject.CommonName})
			counted.Add(usage.Renewals, 1)
		}
		return c.signAnswer(signed, err)
	})
	serve(m, api.CheckIn, func(c *call, b pkitypes.CheckIn) (api.Empty, error) {
		host, _, _ := net.SplitHostPort(c.r.RemoteAddr) // empty for a Unix socket
		err := c.Authority.Hosts.CheckIn(c.ctx, b, host)
		c.Authority.AuditPublicRefusal(c.ctx, "host check-in", c.r.RemoteAddr, err)
		return api.Empty{}, err
	})
}

// serialOf returns the serial number of a client-supplied certificate, for logging.
func serialOf(der []byte) string {
	cert, err := pemfile.ParseCertificate(der)
	if err != nil {
		return "unreadable"
	}
	return cert.SerialNumber.Text(16)
}
