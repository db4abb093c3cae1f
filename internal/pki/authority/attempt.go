package authority

import (
	"context"
	"crypto/x509"
	"fmt"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// This file tracks which credential a request presents on the public port, where callers have no
// principal.

// PublicRefusal describes a rejected request on the public port for the audit log.
type PublicRefusal struct {
	Action, Remote, Reason string
	Credential             string // description of the presented credential, without its secret
	Certificate            string // ISSUER/SERIAL, if the credential is a certificate of this cluster
	// Proven is true if the caller holds a credential that an admin issued. If Proven is false, any
	// anonymous client could have caused the rejection.
	Proven bool
}

type attemptKey struct{}

// WithPublicRequest returns the context for a single request on the public port. The context is not
// safe for concurrent use.
func WithPublicRequest(ctx context.Context) context.Context {
	return context.WithValue(ctx, attemptKey{}, new(PublicRefusal))
}

func attemptOf(ctx context.Context) *PublicRefusal {
	r, _ := ctx.Value(attemptKey{}).(*PublicRefusal)
	return r
}

// NoteCredential records the credential presented by a request on the public port. A later call
// overrides an earlier call.
func NoteCredential(ctx context.Context, credential string, proven bool) {
	if r := attemptOf(ctx); r != nil {
		*r = PublicRefusal{Credential: credential, Proven: proven}
	}
}

// noteCertificate is like NoteCredential for a certificate. name is zero until the certificate's
// issuer and the caller's possession of the key have been verified.
func noteCertificate(ctx context.Context, cert *x509.Certificate, name policy.Certificate) {
	NoteCredential(ctx, fmt.Sprintf("certificate %.40s of %.64q", cert.SerialNumber.Text(16), cert.Subject.CommonName), name.Serial != "")
	if r := attemptOf(ctx); r != nil && r.Proven {
		r.Certificate = nameText(name)
	}
}

func noteGrant(ctx context.Context, g *pkitypes.Grant) {
	NoteCredential(ctx, fmt.Sprintf("grant %s to %q", g.ID, g.To), true)
}

// AuditPublicRefusal writes a rejected request on the public port to the audit log, if the request
// presented a credential. Internal, availability and corruption errors are not logged as
// rejections.
func (b *base) AuditPublicRefusal(ctx context.Context, action, remote string, err error) {
	r, f := attemptOf(ctx), fault.From(err)
	if r == nil || r.Credential == "" || f == nil || b.o.Refused == nil || f.Kind == fault.Internal || f.Kind == fault.Unavailable || f.Kind == fault.Corrupt {
		return
	}
	r.Action, r.Remote, r.Reason = action, remote, f.Reason
	b.o.Refused(*r)
}

// auditRefusal writes a rejection to the audit log, unless the request came from the public port,
// whose handler calls AuditPublicRefusal instead.
func (b *base) auditRefusal(ctx context.Context, who policy.Principal, action string, err error) {
	if attemptOf(ctx) == nil {
		b.o.Core.RecordRefusal(who, action, err)
	}
}

// checkNotFailedOver returns an error for a request on the public port after a failover. This
// cluster does not receive revocations from its successor, and the successor would have no record
// of certificates issued here.
func (b *base) checkNotFailedOver(ctx context.Context) error {
	if attemptOf(ctx) != nil && b.o.Core.FailedOver() {
		return pkitypes.ErrTakenOver.WithHint("send the request to the cluster that has taken over")
	}
	return nil
}
