package certificates

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/console/web"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
)

// showPage is the data of the template "certificate".
type showPage struct {
	pkitypes.CertificateDetails
	Encoded encoded
	Open    openConnections
	// MayRevoke reports whether the user may revoke the certificate. Other users may see a preview.
	MayRevoke bool
}

// encoded holds the facts that only the certificate itself contains.
type encoded struct{ Key, Fingerprint, Issuer string }

// firstOf returns the first certificate of a PEM text, or nil if there is none.
func firstOf(pem string) *x509.Certificate {
	if all, err := certs.ParseCertificates([]byte(pem)); err == nil && len(all) > 0 {
		return all[0]
	}
	return nil
}

func encodedOf(pem string) encoded {
	c := firstOf(pem)
	if c == nil {
		return encoded{}
	}
	sum := sha256.Sum256(c.Raw)
	e := encoded{Key: certs.KindOf(c.PublicKey), Fingerprint: hex.EncodeToString(sum[:])}
	if dn, err := certs.SubjectOf(&x509.Certificate{RawSubject: c.RawIssuer}); err == nil {
		e.Issuer = dn.String() // in the notation of subjects
	}
	return e
}

// Advice says how to obtain a successor. It is empty if the certificate needs none.
func (p showPage) Advice() string {
	state := stateOf(p.ListedCertificate)
	switch {
	case p.Renewal != pkitypes.Unrenewed || state.Text == "Valid":
		return ""
	case p.Via == "acme":
		return "Its ACME client must order a new certificate."
	case p.Via == "swarm":
		return "Its swarm renews it."
	case p.Renewable:
		return "If it is still needed, run `holdfast cert renew DIR` on the host that holds it, or issue a new certificate with the same names."
	}
	return "It cannot be renewed. If it is still needed, issue a new certificate with the same names."
}

func show(r *web.Request) (web.View, error) {
	name, err := requested(r)
	if err != nil {
		return web.View{}, err
	}
	ctx, cancel := r.Brief()
	defer cancel()
	var p showPage
	if p.CertificateDetails, err = api.ShowCertificate.At(name.Authority, name.Serial).Call(ctx, r.Cluster, api.None{}); err != nil {
		return web.View{}, err
	}
	p.Encoded, p.Open = encodedOf(p.PEM), connectionsOf(ctx, r, p.ListedCertificate)
	p.MayRevoke = r.MayDo(authority.RevocationRight(p.Authority))
	v := web.View{Template: "certificate", Title: nameOf(p.ListedCertificate), Data: p, Refresh: refreshIdle}
	if p.Indexing != nil {
		v.Refresh = refreshIndex
	}
	return v, nil
}
