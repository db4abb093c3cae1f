package authority

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// The default lifetimes of named CAs in earlier releases.
const (
	earlierInternalLifetime   = 5 * 365 * 24 * time.Hour
	earlierSelfSignedLifetime = 10 * 365 * 24 * time.Hour
)

const (
	actionCreate = "authority create"
	actionAccept = "authority accept certificate"
)

// CreateRequest describes a CA to create.
type CreateRequest struct {
	Name    string
	Mode    pkitypes.Mode
	Subject certs.DN      // default: /CN=NAME
	KeyKind string        // one of certs.KeyKinds; default: p256
	Life    time.Duration // certificate lifetime; default: rootLifetime, within that of the services root; 0 for ModeExternal
	Policy  *certs.Policy // default: certs.DefaultPolicy
	CRLURLs []string      // URLs from which clients fetch the CRL
	CRLLife time.Duration // default: 7 days

	IssuerURLs, OCSPURLs []string // URLs of the CA certificate and of the OCSP responder

	Names certs.Constraints // name constraints in the CA certificate

	Existing bool // see admintypes.CreateBody
}

// Check returns an error if the name, the mode, a lifetime, a constraint or a URL is invalid.
func (r *CreateRequest) Check() error {
	switch {
	case !validName(r.Name):
		return pkitypes.ErrBadRequest.WithHint("use a name of 1 to 63 characters (a-z, 0-9 and -) that does not start or end with -")
	case r.Name == rootName || r.Name == servicesName || r.Name == "kms":
		return pkitypes.ErrBadRequest.WithHint("the name %s is reserved for a built-in CA; choose another name", r.Name)
	case r.Mode != pkitypes.ModeInternal && r.Mode != pkitypes.ModeSelfSigned && r.Mode != pkitypes.ModeExternal:
		return pkitypes.ErrBadRequest.WithHint("unknown mode %q; use internal, self-signed or external", r.Mode)
	case r.Mode == pkitypes.ModeExternal && r.Life != 0:
		return pkitypes.ErrBadRequest.WithHint("omit the lifetime: the parent CA sets the lifetime of an external CA's certificate")
	case r.Life < 0 || r.CRLLife < 0 || r.CRLLife != 0 && r.CRLLife < time.Hour:
		return pkitypes.ErrBadRequest.WithHint("lifetimes must be positive, and the CRL lifetime must be at least 1h")
	}
	for _, word := range Roles() {
		if r.Name == word {
			return pkitypes.ErrAuthorityExists.WithHint("%s is a built-in issuer; choose another name", r.Name)
		}
	}
	return errors.Join(r.Names.Check(), checkURLs("CRL", r.CRLURLs), checkURLs("issuer", r.IssuerURLs), checkURLs("OCSP", r.OCSPURLs))
}

// checkURLs validates URLs that will be included in every issued certificate.
func checkURLs(kind string, urls []string) error {
	for _, text := range urls {
		if u, err := url.Parse(text); err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || strings.ContainsAny(text, " \t\n") {
			return pkitypes.ErrBadRequest.WithHint("the %s URL %q must be a valid http:// or https:// URL", kind, text)
		}
	}
	if len(urls) > 4 {
		return pkitypes.ErrBadRequest.WithHint("specify at most 4 %s URLs", kind)
	}
	return nil
}

// Lifecycle creates named CAs, changes their policies and disables them.
type Lifecycle struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	signers   *signers
	records   *records
	crls      *CRLs
}

// Create creates a named CA. It generates the key and encrypts it with the cluster secret. The key
// leaves the cluster only in encrypted form, for example in a backup.
func (l *Lifecycle) Create(ctx context.Context, who policy.Principal, r CreateRequest) (*CA, error) {
	if err := l.own.ready(); err != nil {
		return nil, err
	}
	ctx, err := l.permit(ctx, who, policy.CAManage, actionCreate)
	if err != nil {
		return nil, err
	}
	if err := r.Check(); err != nil {
		return nil, err
	}
	if r.Policy == nil {
		r.Policy = new(certs.DefaultPolicy())
	}
	if err := l.checkPolicy(ctx, r.Policy); err != nil {
		return nil, err
	}
	if r.Subject == nil {
		r.Subject = certs.DN{{Name: "commonName", Value: r.Name}}
	}
	r.KeyKind, r.CRLLife = cmp.Or(r.KeyKind, "p256"), cmp.Or(r.CRLLife, defaultCRLLife)
	if r.Existing {
		return l.existing(ctx, r)
	}
	if existing, err := l.row(ctx, authorityKey(r.Name)); err != nil || existing != nil {
		return nil, cmp.Or[error](err, pkitypes.ErrAuthorityExists.WithHint("see: holdfast ca show %s", r.Name))
	}
	if err := l.o.Core.RecordControl(who, actionCreate, fmt.Sprintf("%s, %s, %v", r.Name, r.Mode, r.Subject)); err != nil {
		return nil, err
	}
	return l.create(ctx, who, r)
}

func (l *Lifecycle) create(ctx context.Context, who policy.Principal, r CreateRequest) (*CA, error) {
	src := l.source()
	key, err := certs.GenerateKeyOf(src, r.KeyKind)
	if err != nil {
		return nil, err
	}
	record := authorityRecord{Mode: r.Mode, Created: src.Now, By: who.String(), Policy: *r.Policy, CRLURLs: r.CRLURLs, CRLLife: certs.Duration(r.CRLLife), IssuerURLs: r.IssuerURLs, OCSPURLs: r.OCSPURLs}
	record.Life, r.Life = certs.Duration(r.Life), cmp.Or(r.Life, rootLifetime)
	var chain []*x509.Certificate
	if r.Mode == pkitypes.ModeExternal {
		record.Request, err = certs.NewRequest(src, key, r.Subject, r.Names)
	} else {
		chain, err = l.signers.newChain(ctx, who, src, key, r)
	}
	if err != nil {
		return nil, err
	}
	record.Chain = ders(chain)
	secret, err := l.signers.sealKey("authority/"+r.Name, key)
	if err != nil {
		return nil, err
	}
	done, err := l.update(ctx, who, authorityKey(r.Name), 0, record, secret)
	if err != nil {
		return nil, err
	}
	if !done {
		return nil, pkitypes.ErrAuthorityExists
	}
	l.o.Log.Info("created a CA", "name", r.Name, "mode", string(r.Mode), "by", who.String())
	n, err := l.activate(ctx, r.Name)
	if err != nil {
		return nil, err
	}
	if r.Mode == pkitypes.ModeInternal {
		l.crls.tryRenewCRL(ctx, rootCA(servicesName, chain[1]))
	}
	return n, nil
}

// Accept installs the certificate that a parent CA has issued for an external CA. chain starts with
// that certificate, followed by its issuers. A later call can replace the certificate with another
// certificate for the same key and subject.
func (l *Lifecycle) Accept(ctx context.Context, who policy.Principal, name string, chain []*x509.Certificate) (*CA, error) {
	if err := l.own.ready(); err != nil {
		return nil, err
	}
	ctx, err := l.permitOn(ctx, who, policy.CAManage, name, actionAccept)
	if err != nil {
		return nil, err
	}
	n, err := l.directory.Lookup(ctx, name)
	if err != nil {
		return nil, err
	}
	if n.Mode != pkitypes.ModeExternal {
		return nil, certs.ErrBadChain.WithHint("%s is not an external CA (its mode is %s)", name, n.Mode)
	}
	request, err := x509.ParseCertificateRequest(n.Request)
	if err != nil {
		return nil, fmt.Errorf("failed to parse the CSR of CA %s: %w", name, err)
	}
	if err := certs.CheckChain(l.o.Now(), chain, request.PublicKey); err != nil {
		return nil, err
	}
	if err := checkConstraintsKept(request, chain); err != nil {
		return nil, err
	}
	if own := n.Certificate(); own != nil && string(own.RawSubject) != string(chain[0].RawSubject) {
		return nil, certs.ErrBadChain.WithHint("the new certificate's subject %q differs from the current subject %q, so existing certificates would no longer verify", chain[0].Subject, own.Subject)
	}
	if err := l.checkIssuedStayValid(ctx, n, chain); err != nil {
		return nil, err
	}
	if err := l.o.Core.RecordControl(who, actionAccept, fmt.Sprintf("%s, issued by %v, until %s", name, chain[0].Issuer, chain[0].NotAfter.UTC().Format(time.RFC3339))); err != nil {
		return nil, err
	}
	record := n.withChain(chain)
	record.By = who.String()
	// The current CRL may contain a different authority key identifier, so mark it as stale.
	stale := caspace.Put(changedKey(certs.KeyDigest(chain[0])), nil)
	if err := committed(l.update(ctx, who, authorityKey(name), n.revision, record, stale)); err != nil {
		return nil, err
	}
	l.o.Log.Info("installed a CA certificate", "name", name, "issuer", chain[0].Issuer.String(), "by", who.String())
	return l.activate(ctx, name)
}

// checkConstraintsKept returns an error if the CSR of a CA requests name constraints but no
// certificate in the chain has any.
func checkConstraintsKept(request *x509.CertificateRequest, chain []*x509.Certificate) error {
	requested, err := certs.RequestedConstraints(request)
	if err != nil || requested.Empty() {
		return err
	}
	for _, c := range chain {
		if has, err := certs.ConstraintsOf(c); err != nil || !has.Empty() {
			return err
		}
	}
	return certs.ErrBadChain.WithHint("the CSR requests name constraints, but the certificate has none; sign the CSR again with nameConstraints=critical,%s", requested.OpenSSL())
}

// checkIssuedStayValid returns an error if a currently valid certificate would not verify against
// the new chain.
func (l *Lifecycle) checkIssuedStayValid(ctx context.Context, n *CA, chain []*x509.Certificate) error {
	if n.Certificate() == nil {
		return nil
	}
	issuer, now := certs.KeyDigest(n.Certificate()), l.o.Now()
	return l.records.eachIssued(ctx, issuer, func(serial string, r *issuedRecord) (bool, error) {
		if now.After(r.NotAfter) || r.DER == nil {
			return true, nil
		}
		leaf, err := pemfile.ParseCertificate(r.DER)
		if err != nil {
			return false, fmt.Errorf("failed to decode the record of certificate %s: %w", serial, err)
		}
		pathErr := certs.CheckPath(now, leaf, chain)
		if pathErr == nil || certs.CheckPath(now, leaf, n.Chain) != nil {
			return true, nil
		}
		if old, err := l.records.revocation(ctx, issuer, serial); err != nil || old != nil {
			return true, err
		}
		remedy := "sign the CSR with the same settings as before, or revoke the certificates that are no longer needed"
		if id := n.Certificate().SubjectKeyId; !bytes.Equal(id, chain[0].SubjectKeyId) {
			remedy = fmt.Sprintf("sign the CSR with the key identifier of the current certificate (openssl: subjectKeyIdentifier=%X)", id)
		}
		return false, certs.ErrBadChain.WithHint("clients would reject existing certificates, such as %s with serial number %s (%v); %s", r.DN, serial, pathErr, remedy)
	})
}
