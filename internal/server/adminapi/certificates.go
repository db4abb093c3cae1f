package adminapi

import (
	"cmp"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
)

func serveCertificates(m *mux) {
	serve(m, api.Sign, func(c *call, b admintypes.SignBody) (admintypes.SignAnswer, error) {
		r, err := signRequest(b, c.name)
		if err != nil {
			return admintypes.SignAnswer{}, err
		}
		return c.signAnswer(c.Authority.Signing.Sign(c.ctx, c.who, r))
	})
	serve(m, api.Revoke, (*call).revoke)
	serve(m, api.TryRevoke, func(c *call, b admintypes.TryRevokeBody) (pkitypes.RevocationPreview, error) {
		return deref(c.Authority.Revoker.Preview(c.ctx, c.who, pkitypes.CertificateName{Authority: c.name, Serial: b.Serial}, b.Reason))
	})
	serve(m, api.ListIssued, inTurns(func(c *call, q api.IssuedQuery) (pkitypes.IssuedPage, error) {
		return deref(c.Authority.Describer.Index(c.ctx, c.name, q.From, q.PEM, authority.Search{}))
	}))
	serve(m, api.SearchIssued, inTurns(func(c *call, q api.IssuedSearch) (pkitypes.IssuedPage, error) {
		s := authority.Search{Name: q.Name, By: q.By}
		if q.Within != "" {
			var d certs.Duration
			if err := d.UnmarshalText([]byte(q.Within)); err != nil || d <= 0 {
				return pkitypes.IssuedPage{}, pkitypes.ErrBadRequest.WithHint("the \"within\" parameter must be a duration such as 30d")
			}
			s.Before = c.Now().Add(time.Duration(d))
		}
		return deref(c.Authority.Describer.Index(c.ctx, c.name, q.From, q.PEM, s))
	}))
	serve(m, api.ShowCertificate, func(c *call, _ api.None) (pkitypes.CertificateDetails, error) {
		return deref(c.Authority.Listing.Details(c.ctx, pkitypes.CertificateName{Authority: c.name, Serial: c.id}))
	})
	serve(m, api.ListCertificates, inTurns(func(c *call, q pkitypes.CertificateQuery) (pkitypes.CertificatePage, error) {
		q.Window = cmp.Or(q.Window, pkitypes.WindowValid)
		return deref(c.Authority.Listing.Page(c.ctx, q))
	}))
	serve(m, api.FindCertificates, inTurns(func(c *call, b admintypes.FindCertificatesBody) (pkitypes.CertificatePage, error) {
		return deref(c.Authority.Listing.Find(c.ctx, b.Certificates))
	}))
	serve(m, api.ListConnections, (*call).connections)
}

// signRequest converts b to a signing request for the named CA.
func signRequest(b admintypes.SignBody, name string) (r authority.SignRequest, err error) {
	r = authority.SignRequest{Authority: name, Profile: b.Profile, CSR: []byte(b.CSR), Life: time.Duration(b.Life)}
	if b.Subject != "" {
		if r.Subject, err = certs.ParseDN(b.Subject); err != nil {
			return r, err
		}
	}
	if b.Existing != "" {
		chain, err := certs.ParseCertificates([]byte(b.Existing))
		if err != nil {
			return r, pkitypes.ErrBadRequest.WithHint("invalid certificate: %v", err)
		}
		r.Existing = chain[0]
	}
	if len(b.Hosts) > 0 {
		r.Hosts = b.Hosts
	}
	return r, nil
}

// signAnswer builds the response for an issued certificate, unless err is not nil.
func (c *call) signAnswer(s *authority.Signed, err error) (admintypes.SignAnswer, error) {
	if err != nil {
		return admintypes.SignAnswer{}, err
	}
	leaf := s.Chain[0]
	anchors, err := c.Authority.Directory.Anchors(c.ctx, s.Named)
	if err != nil {
		return admintypes.SignAnswer{}, err
	}
	answer := admintypes.SignAnswer{
		Certificate: string(certs.EncodeCertificates(s.Chain...)), CA: string(certs.EncodeCertificates(anchors...)), Subject: s.Subject.String(),
		Serial: leaf.SerialNumber.Text(16), NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter, Notes: s.Notes, Repeated: s.Repeated,
	}
	if s.Renewable {
		answer.Renew = c.Authority.Describer.Origin(s.Named)
	}
	return answer, nil
}

func (c *call) revoke(b admintypes.RevokeBody) (admintypes.RevokeAnswer, error) {
	r := authority.RevokeRequest{Authority: c.name, Serial: b.Serial, CommonName: b.CommonName, Reason: b.Reason, Force: b.Force}
	if b.Certificate != "" {
		certificates, err := certs.ParseCertificates([]byte(b.Certificate))
		if err != nil {
			return admintypes.RevokeAnswer{}, pkitypes.ErrBadRequest.WithHint("invalid certificate: %v", err)
		}
		r.Certificate = certificates[0]
	}
	done, err := c.Authority.Revoker.Revoke(c.ctx, c.who, r)
	if err != nil {
		return admintypes.RevokeAnswer{}, err
	}
	if done == nil {
		done = []pkitypes.Revoked{}
	}
	return admintypes.RevokeAnswer{Revoked: done}, nil
}

func (c *call) connections(api.None) (admintypes.Connected, error) {
	all, err := c.Authority.Directory.AllApplied(c.ctx)
	if err != nil {
		return admintypes.Connected{}, err
	}
	byKey, err := c.Connected(c.ctx)
	if err != nil {
		return admintypes.Connected{}, err
	}
	byName := admintypes.Connected{Certificates: map[string]map[string][]pkitypes.Connections{}, Missing: byKey.Missing}
	for _, n := range all {
		if n.Certificate() == nil {
			continue
		}
		if serials := byKey.Certificates[certs.KeyDigest(n.Certificate())]; serials != nil {
			byName.Certificates[n.Name] = serials
		}
	}
	return byName, nil
}
